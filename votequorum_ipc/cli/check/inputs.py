"""Load the configurations and custom properties to check."""

from __future__ import annotations

import atexit
import gc
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import NoReturn

import click

from ...check import Property
from ...check.checker import validated_rules
from ...check.report import BUILT_IN_NAMES
from ...cluster import ConfigurationError
from ...cluster.corosync_conf import CorosyncConf, parse_corosync_conf
from ...cluster.corosync_conf.files import read_content
from ...cluster.corosync_conf.releases import Release
from ...types import ClusterStatus
from ..common import DEFAULT_TIMEOUT, FAILED, print_error, run_without_loop
from .options import Options
from .running import query_running_cluster


@dataclass(frozen=True)
class Source:
    """A configuration to check. With `--running`, `status` is the cluster's state; otherwise it is None."""

    name: str
    conf: CorosyncConf
    status: ClusterStatus | None = None
    is_device_replaced: bool = False
    """Whether a migration replaces corosync-qdevice. `--device` then only describes the new device."""


def read_file(file: Path, release: Release) -> Source:
    """Read a corosync.conf. Exit with an error if it is unreadable or cannot be checked."""
    try:
        conf = parse_corosync_conf(read_content(file), release)
    except OSError as error:
        _reject(str(file), [error.strerror or str(error)])
    except ConfigurationError as error:
        _reject(str(file), [str(error)])
    return _require_votequorum(Source(str(file), conf))


def read_running_cluster(options: Options) -> Source:
    """Read the configuration of the local corosync. Exit with an error if that fails."""
    query = query_running_cluster(options.address)
    conf, status = run_without_loop(query, as_json=options.as_json, timeout=DEFAULT_TIMEOUT)
    return _require_votequorum(Source("the running cluster", conf, status))


def load_properties(specs: Sequence[str]) -> list[Property]:
    """Import the custom properties, and give each its own name.

    If several functions have the same name, the last one keeps it, and the others are called MODULE:FUNCTION.
    """
    specs_by_name = {spec.partition(":")[2]: spec for spec in specs}
    names = {spec: name for name, spec in specs_by_name.items() if name not in BUILT_IN_NAMES}
    return [_load_property(spec, names.get(spec, spec)) for spec in dict.fromkeys(specs)]


def _load_property(spec: str, name: str) -> Property:
    """Import a custom property given as MODULE:FUNCTION. The current directory is searched first."""
    module_name, _, function_name = spec.partition(":")
    atexit.unregister(gc.freeze)  # only the final garbage collection flushes the module's open files
    sys.path.insert(0, "")
    try:
        function = getattr(import_module(module_name), function_name)
    except (ImportError, AttributeError, ValueError) as error:
        raise click.UsageError(f"cannot load --property {spec}: {error}") from None
    finally:
        sys.path.pop(0)
    summary = (function.__doc__ or "").strip().partition("\n")[0]
    return Property(name, summary or spec, function)


def _require_votequorum(source: Source) -> Source:
    if not source.conf.cluster.provider:
        # The parser has already generated a warning about the missing provider, and its other warnings often
        # reveal the cause (an unclosed section, for example). So we print all of them as errors.
        _reject(source.name, source.conf.warnings)
    try:
        validated_rules(source.conf.cluster)
    except ConfigurationError as error:
        _reject(source.name, [str(error)])
    return source


def _reject(name: str, problems: Iterable[str]) -> NoReturn:
    for problem in problems:
        print_error(f"{name}: {problem}", "check")
    sys.exit(FAILED)
