"""Records how a release pickles its public values. `test_pickles.py` loads the results.

Run this once per release, with that release on the path:

    PYTHONPATH=CHECKOUT python tests/surface/pickles.py > tests/surface/pickled/REVISION.json
"""

import base64
import dataclasses
import enum
import importlib
import json
import pickle
import pkgutil
import re
from pathlib import Path

import votequorum_ipc
from votequorum_ipc.check import check, events
from votequorum_ipc.cluster import ClusterConfig, Latency
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.wire import votequorum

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
    return {
        "message": notification.construct.parse(raw),
        "config": config,
        "conf": parse_corosync_conf(CONF),
        "latency": Latency(0.001, 0.002, seed=3),
        "report": check(config),
    }


def public_names():
    for line in Path(__file__).with_name("released.txt").read_text().splitlines():
        if match := re.match(r"votequorum_ipc(\.\w+)+", line):
            yield match[0]
    for package in pkgutil.iter_modules(votequorum_ipc.__path__, "votequorum_ipc."):
        if package.ispkg:
            for name in getattr(importlib.import_module(package.name), "__all__", ()):
                yield f"{package.name}.{name}"
    for event in vars(events):  # Stories contain these.
        if not event.startswith("_"):
            yield f"{events.__name__}.{event}"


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


def main():
    classes = {}
    for cls, name in public_classes().items():
        if result := placeholder(cls):
            classes[name] = {"fields": " ".join(result[1]), "pickle": encode(result[0])}
    encoded = {name: encode(value) for name, value in examples().items()}
    print(json.dumps({"classes": classes, "examples": encoded}, indent=1, sort_keys=True))


if __name__ == "__main__":
    main()
