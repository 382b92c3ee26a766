"""The former location of some classes in `membership`. Old pickles refer to this module."""

from .membership import Latency as Latency
