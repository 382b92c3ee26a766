from votequorum_ipc.trace import following, tracer


def test_max_connections_constant_keeps_its_old_alias():
    """The manual of release 98f369c0 documented this name."""
    assert following.MOST_CONNECTIONS == tracer.MAX_CONNECTIONS
