from votequorum_ipc.trace import following, tracer


def test_old_name_for_max_connections_is_still_exported():
    """The manual of release 98f369c0 documented this name."""
    assert following.MOST_CONNECTIONS == tracer.MAX_CONNECTIONS
