"""The results of a run, as text and as an exit status."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from votequorum_ipc._util.printing import pluralize

PASSED: Final = 0
FAILED: Final = 1

INTERRUPTED: Final = 130
"""128 + SIGINT, as in a shell."""


@dataclass
class Report:
    """The results of a run."""

    target: str
    cases: int = 0
    """The number of cases that have passed or failed."""
    seconds: float = 0.0
    failures: list[str] = field(default_factory=list)
    """The names of the stored failures, for `replay`."""
    summary: str = ""
    """Extra statistics that the session reported, as human-readable text. This may be empty."""
    interrupted: bool = False
    """Whether the run was stopped by KeyboardInterrupt."""

    @property
    def rate(self) -> float:
        """Cases per second."""
        return self.cases / self.seconds if self.seconds else 0.0

    @property
    def exit_status(self) -> int:
        if self.failures:
            return FAILED
        if self.interrupted:
            return INTERRUPTED
        if not self.cases:
            return FAILED
        return PASSED

    def progress_line(self) -> str:
        line = f"{self.target}: {self.cases} cases in {self.seconds:.0f} s, {self.rate:.0f}/s"
        if self.failures:
            line += f", {pluralize(len(self.failures), 'failure')}"
        return line

    def text(self, corpus: Path) -> str:
        """Describe a finished run whose failures are stored in `corpus`."""
        lines = [self.progress_line()]
        if self.summary:
            lines.append(self.summary)
        for failure in self.failures:
            lines.append(f"failed: {corpus / self.target / 'failures' / failure}.py")
        if self.interrupted:
            lines.append("interrupted")
        elif not self.cases and not self.failures:
            lines.append("nothing was checked: the target rejected every case, or the time ran out first")
        return "\n".join(lines)
