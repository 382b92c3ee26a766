"""The former location of some classes in `cpg` and `votequorum`. Old pickles refer to this module."""

from .cpg import MarCpgAddress as MarCpgAddress
from .votequorum import NodeEntry as NodeEntry
