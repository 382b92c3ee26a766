"""Helpers that build corosync.conf files and run `votequorum-ipc check` on them."""

from __future__ import annotations

from pathlib import Path

from click.testing import CliRunner, Result

from votequorum_ipc.cli.app import app


def run(*arguments: str | Path) -> Result:
    """Run `votequorum-ipc check` with the given arguments."""
    return CliRunner().invoke(app, ["check", *map(str, arguments)], prog_name="votequorum-ipc")


def conf(nodes: int, *quorum: str) -> str:
    """Return the text of a corosync.conf. Any extra arguments become lines in its quorum section."""
    listed = "".join(
        f"    node {{\n        nodeid: {at}\n        ring0_addr: 10.0.0.{at}\n    }}\n"
        for at in range(1, nodes + 1)
    )
    lines = "\n".join(["    provider: corosync_votequorum", *(f"    {line}" for line in quorum)])
    totem = "totem {\n    version: 2\n    cluster_name: test\n}\n"
    return f"{totem}nodelist {{\n{listed}}}\nquorum {{\n{lines}\n}}\n"


def write(directory: Path, text: str, name: str = "corosync.conf") -> Path:
    file = directory / name
    file.write_text(text)
    return file


def with_totem(text: str, *lines: str) -> str:
    """Add lines to the totem section of a corosync.conf, and return the new text."""
    return text.replace("version: 2", "\n".join(["version: 2", *lines]))


def interface(link: int, *lines: str) -> tuple[str, ...]:
    """Return the lines of an interface section, for use with `with_totem`."""
    return ("interface {", f"linknumber: {link}", *lines, "}")


SPELLED_OUT_DEFAULTS = [
    with_totem(conf(3), "transport: knet"),
    with_totem(conf(3), "ip_version: ipv6-4", "netmtu: 65536", "link_mode: passive"),
    with_totem(conf(3), "ip_version: ipv4"),
    with_totem(conf(3), "token: 3000", "consensus: 4380", "join: 0"),
    with_totem(conf(3), "secauth: off", "crypto_cipher: none", "keyfile: /etc/unused"),
    with_totem(conf(3), *interface(0, "mcastport: 5405", "knet_transport: udp", "bindnetaddr: 10.0.0.0")),
    conf(3, "two_node: 0", "wait_for_all: 0", "auto_tie_breaker: 0", "last_man_standing_window: 5"),
    conf(3) + "system {\nsched_rr: yes\n}\n",
]
"""Files with the same effective settings as `conf(3)`."""
