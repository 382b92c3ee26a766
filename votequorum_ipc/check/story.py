"""The former location of some classes in `scenario`. Old pickles refer to this module."""

from .scenario import SearchDisagreesError as SearchDisagreesError
from .scenario import StoryStep as StoryStep
