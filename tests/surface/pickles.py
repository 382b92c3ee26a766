"""Records how a release pickles its public values. `test_pickles.py` loads the results.

Run this once per release, with that release on the path:

    PYTHONPATH=CHECKOUT python tests/surface/pickles.py VERSION

It writes `pickled/VERSION.json`, with only those pickles that no other file there contains.
"""

import base64
import dataclasses
import enum
import importlib
import json
import pickle
import pkgutil
import re
import sys
from pathlib import Path

import construct as c

import votequorum_ipc
from votequorum_ipc.check import check, events
from votequorum_ipc.cluster import ClusterConfig, Latency
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.node.links import Statistics
from votequorum_ipc.strategies import Frame
from votequorum_ipc.strategies.canonical import DecodedList
from votequorum_ipc.strategies.printing import Encoded
from votequorum_ipc.types import SchedulingMiss
from votequorum_ipc.wire import ServiceMessages, votequorum

DIRECTORY = Path(__file__).with_name("pickled")

CONF = """
totem {
    version: 2
    cluster_name: pair
    token: 5000
}
nodelist {
    node {
        nodeid: 1
        ring0_addr: 10.0.0.1
    }
    node {
        nodeid: 2
        ring0_addr: 10.0.0.2
    }
}
quorum {
    provider: corosync_votequorum
    two_node: 1
}
"""


def examples():
    """Return real values, which must still work after they are loaded."""
    config = ClusterConfig.of(2, two_node=True)
    notification = votequorum.QUORUM_NOTIFICATION
    raw = notification.encode(quorate=1, context=0, node_list=[(7, 1)])
    shared_names = ["data" / c.Bytes(c.this.id), "id" / c.Int8un, "size" / c.Int8un, "error" / c.Int8un]
    report = check(config)
    effort = dataclasses.replace(report.effort, seconds=1.0)  # Otherwise, every run gives a new pickle.
    return {
        "message": notification.construct.parse(raw),
        # A new definition has no cached attributes, which would depend on its earlier use.
        "definition": dataclasses.replace(notification).construct,
        "definition with shared names": ServiceMessages("files").response("read", 2, *shared_names).construct,
        "config": config,
        "conf": parse_corosync_conf(CONF),
        "latency": Latency(0.001, 0.002, seed=3),
        "report": dataclasses.replace(report, effort=effort),
        # No `__all__` lists these classes, but generated values and an `Overview` contain them.
        "encoded frame": Encoded.of(Frame("votequorum", "getinfo request", {"nodeid": 7})),
        "decoded list": DecodedList([1, 2]),
        "statistics": Statistics(totem=None, scheduling_misses=(SchedulingMiss(1000, 2.5),)),
    }


def public_names():
    for line in Path(__file__).with_name("released.txt").read_text().splitlines():
        if match := re.match(r"votequorum_ipc(\.\w+)+", line):
            yield match[0]
    for package in pkgutil.iter_modules(votequorum_ipc.__path__, "votequorum_ipc."):
        if package.ispkg:
            for name in getattr(importlib.import_module(package.name), "__all__", ()):
                yield f"{package.name}.{name}"
    for name, value in vars(events).items():  # Stories contain these.
        if isinstance(value, type) and not name.startswith("_"):
            yield f"{events.__name__}.{name}"


def public_classes():
    classes = {}
    for name in public_names():
        try:
            value = pkgutil.resolve_name(name)
        except (ImportError, AttributeError):
            continue  # Added by a later release.
        is_ours = isinstance(value, type) and value.__module__.startswith("votequorum_ipc.")
        # A Layout has no value semantics, and could not be pickled.
        if is_ours and value.__name__ != "Layout":
            classes.setdefault(value, name)
    return classes


def placeholder(cls):
    """Return an instance and its public field names, or None. The value of each field is its name."""
    if issubclass(cls, enum.Enum):
        return list(cls), []
    if hasattr(cls, "_fields"):
        return cls._make(cls._fields), list(cls._fields)
    if not dataclasses.is_dataclass(cls):
        return None
    names = [field.name for field in dataclasses.fields(cls)]
    instance = object.__new__(cls)
    for name in names:
        object.__setattr__(instance, name, name)
    return instance, [name for name in names if not name.startswith("_")]


def encode(value):
    return base64.b64encode(pickle.dumps(value)).decode()


def pickles_in(path):
    """Return the encoded pickles in a release's file."""
    release = json.loads(path.read_text())
    classes = [recorded["pickle"] for recorded in release["classes"].values()]
    return [*classes, *release["examples"].values()]


def record(path):
    """Write the pickles that the other files in the same directory lack."""
    known = set()
    for other in path.parent.glob("*.json"):
        if other != path:
            known.update(pickles_in(other))

    release = {"classes": {}, "examples": {}}
    for cls, name in public_classes().items():
        if result := placeholder(cls):
            instance, fields = result
            encoded = encode(instance)
            if encoded not in known:
                release["classes"][name] = {"fields": " ".join(fields), "pickle": encoded}
    for name, value in examples().items():
        encoded = encode(value)
        if encoded not in known:
            release["examples"][name] = encoded
    path.write_text(json.dumps(release, indent=1, sort_keys=True) + "\n")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    record(DIRECTORY / f"{sys.argv[1]}.json")
