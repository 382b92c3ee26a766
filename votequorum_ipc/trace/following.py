"""The former location of the connection limit, kept because the manual once documented this name."""

from .tracer import MAX_CONNECTIONS

MOST_CONNECTIONS = MAX_CONNECTIONS
