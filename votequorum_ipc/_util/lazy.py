"""Lazy imports for names that need trio or an optional dependency.

Everything else is imported normally. Use this module as shown below, so that type checkers and PyInstaller
see a plain import, and type checkers still report a misspelled name:

```python
if TYPE_CHECKING:
    from .server import hostile_server
else:
    __getattr__, __dir__ = lazy_attributes(__name__, {"hostile_server": ".server"})
```
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Mapping


def lazy_attributes(
    package: str, sources: Mapping[str, str]
) -> tuple[Callable[[str], object], Callable[[], list[str]]]:
    """Return `__getattr__` and `__dir__` functions (PEP 562) that import names on first use.

    Args:
        package: The `__name__` of the package that exports the names.
        sources: For each name, the relative name of the module that defines it. "." means that the name is
            itself a submodule of the package.
    """

    def get_attribute(name: str) -> object:
        if name not in sources:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        if sources[name] == ".":
            return importlib.import_module(f".{name}", package)
        module = importlib.import_module(sources[name], package)
        return getattr(module, name)

    def list_attributes() -> list[str]:
        return sorted({*vars(sys.modules[package]), *sources})

    return get_attribute, list_attributes
