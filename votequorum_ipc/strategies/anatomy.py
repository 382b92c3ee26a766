"""The former location of some classes in `mutations`. Old pickles refer to this module."""

from .mutations import Lie as Lie
