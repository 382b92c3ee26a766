from votequorum_ipc.trace import following, tracer


def test_old_name_of_connection_limit_still_works():
    """The manual of release 98f369c0 documented this name."""
    assert following.MOST_CONNECTIONS == tracer.MAX_CONNECTIONS
