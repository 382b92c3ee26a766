"""Errors about other libqb services, such as Pacemaker's, must not blame corosync."""

from __future__ import annotations

import errno
import os
import re
import socket

import pytest

from votequorum_ipc import Library, Security
from votequorum_ipc import _addresses as addresses
from votequorum_ipc._addresses import abstract, locate
from votequorum_ipc.ipc import connect, diagnosis, identity
from votequorum_ipc.ring.sockets import Credentials
from votequorum_ipc.testing import simulated_cluster

REFUSED = ConnectionRefusedError(errno.ECONNREFUSED, "refused")


def test_non_corosync_error_does_not_blame_corosync():
    error = diagnosis.unreachable(f"absent-{os.getpid()}", None, "it", REFUSED)
    assert "nothing is listening on it" in str(error)
    assert "corosync" not in str(error)


async def test_connect_error_for_pacemaker_does_not_say_corosync():
    async with simulated_cluster(1) as cluster:
        with pytest.raises(Library, match="nothing is listening") as caught:
            async with connect("cib_ro", address=cluster.address(1)):
                pass
    assert "corosync" not in str(caught.value)


def test_connect_error_shows_where_server_listens(monkeypatch):
    monkeypatch.setattr(addresses, "FORCE_FILESYSTEM_SOCKETS", __file__)
    service = f"elsewhere-{os.getpid()}"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(abstract(service))
        listener.listen()
        error = diagnosis.unreachable(service, None, "it", REFUSED)
    assert f"the server is listening on @{service}" in str(error)


@pytest.mark.parametrize("template", ["@{service}", "./{service}"])
def test_server_starts_just_after_failed_connect(template, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    if not template.startswith("@"):
        monkeypatch.setattr(addresses, "FORCE_FILESYSTEM_SOCKETS", __file__)
        for module in (addresses, diagnosis):
            monkeypatch.setattr(module, "SOCKET_DIRECTORIES", ("absent", "."))
    service = f"late-{os.getpid()}"
    _, where = locate(service, None)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(locate(service, template)[0])
        listener.listen()
        error = diagnosis.unreachable(service, None, where, REFUSED)
    assert str(error).startswith(f"nothing is listening on {where}")


def test_misspelled_service_gets_suggestion():
    assert "did you mean 'votequorum'?" in str(diagnosis.unreachable("votequorm", None, "it", REFUSED))


@pytest.mark.parametrize("number", [errno.EACCES, errno.EAGAIN, errno.EMFILE])
def test_access_error_for_pacemaker_does_not_say_corosync(number):
    assert "corosync" not in str(diagnosis.refusal("cib_ro", "it", number))


@pytest.mark.parametrize("is_unmapped", [False, True])
def test_wrong_uid_error_explains_how_to_allow_it(monkeypatch, is_unmapped):
    """Pacemaker runs as hacluster, which doesn't make it an impostor."""
    monkeypatch.setattr(identity, "is_unmapped", lambda _: is_unmapped)
    server = Credentials(7, os.geteuid() + 1, 1)
    with pytest.raises(Security, match=re.escape(f"server_uids={{{server.uid}}}")) as caught:
        identity.check_server(server, "it", None, is_default_address=True, is_corosync=False)
    assert "corosync" not in str(caught.value)
    assert "stop" not in str(caught.value)
