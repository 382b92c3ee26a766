"""Importing this module exits with a one-line message if the `test` extra is not installed."""

import importlib.util
import sys

REQUIRED = [
    "click",
    "construct",
    "dpkt",
    "hypothesis",
    "jinja2",
    "prometheus_client",
    "pytest_timeout",
    "pytest_trio",
    "rich",
    "textual",
    "trio",
]

if missing := [name for name in REQUIRED if importlib.util.find_spec(name) is None]:
    sys.exit(f"the tests need the `test` extra ({missing[0]} is missing): pip install -e '.[test]'")
