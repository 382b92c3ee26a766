"""The pytest plugin that records the lines that each test executes, or runs chosen tests in a given order."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path
from typing import Final

import pytest

PROFILE_FILE: Final = "mutation-profile.json"
SELECTION_FILE: Final = "mutation-selection.json"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--profile-lines", action="append", help=f"a source file to record in {PROFILE_FILE}")
    parser.addoption("--selected", action="store_true", help=f"only run the tests in {SELECTION_FILE}")


def pytest_configure(config: pytest.Config) -> None:
    if files := config.getoption("--profile-lines"):
        config.pluginmanager.register(_Profiler(files))


@pytest.hookimpl(wrapper=True)  # Override the order of tests/conftest.py.
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    yield
    if config.getoption("--selected"):
        collected = {item.nodeid: item for item in items}
        selection = json.loads(Path(SELECTION_FILE).read_text())
        items[:] = [collected[test] for test in selection if test in collected]


class _Profiler:
    def __init__(self, files: list[str]) -> None:
        import coverage  # Only the baseline needs this slow import.

        self._files = files
        self._durations: dict[str, float] = defaultdict(float)
        self._coverage = coverage.Coverage(data_file=None, config_file=False, include=files)
        self._coverage.set_option("run:core", "ctrace")  # sys.monitoring doesn't support contexts.
        self._coverage.set_option("run:disable_warnings", ["no-data-collected", "trace-changed"])
        self._coverage.start()

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._coverage.switch_context(nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._durations[report.nodeid] += report.duration

    def pytest_sessionfinish(self) -> None:
        self._coverage.stop()
        data = self._coverage.get_data()
        lines = {file: data.contexts_by_lineno(str(Path(file).resolve())) for file in self._files}
        Path(PROFILE_FILE).write_text(json.dumps({"durations": self._durations, "lines": lines}))
