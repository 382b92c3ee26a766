from votequorum_ipc.trace import following, tracer


def test_deprecated_constant_is_still_available():
    """The manual of release 98f369c0 documented this name."""
    assert following.MOST_CONNECTIONS == tracer.MAX_CONNECTIONS
