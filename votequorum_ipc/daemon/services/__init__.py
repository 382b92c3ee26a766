"""The services of a simulated node, one per module."""

from typing import TYPE_CHECKING

from ..._util.lazy import lazy_attributes

# The former location of these names.
if not TYPE_CHECKING:
    __getattr__, __dir__ = lazy_attributes(
        __name__, {"ModelService": ".base", "NodeService": ".base", "SERVICES": "..simulation"}
    )
