"""The previous name of `tracer`."""

from .tracer import Tracer


class Following(Tracer):
    look = Tracer.poll
