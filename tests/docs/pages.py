"""The pages whose Python examples are run and type-checked."""

from harness.host import ROOT

DOCS = ROOT / "docs"

_TESTED_ELSEWHERE = {"simulator.md", "tracing.md"}
_GUIDES = [page for folder in ("library", "protocol", "testing") for page in (DOCS / folder).glob("*.md")]

PAGES = [
    ROOT / "README.md",
    *(DOCS / "tutorial").glob("*.md"),
    *(page for page in _GUIDES if page.name not in _TESTED_ELSEWHERE),
    DOCS / "operations" / "lease.md",
    DOCS / "reference" / "c-api.md",
    DOCS / "reference" / "api" / "wire.md",
]
