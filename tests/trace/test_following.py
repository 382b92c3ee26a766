from votequorum_ipc.trace import following, tracer


def test_old_name_for_max_connections_is_still_exported():
    """The manual of version 0.1.0 documented this name."""
    assert following.MOST_CONNECTIONS == tracer.MAX_CONNECTIONS
