"""The pages whose Python examples are run and type-checked."""

from harness.host import ROOT

PAGES = [
    ROOT / "README.md",
    *(ROOT / "docs" / "tutorial").glob("*.md"),
    *(ROOT / "docs" / "howto").glob("*.md"),
    ROOT / "docs" / "performance.md",
    ROOT / "docs" / "reference" / "c-api.md",
    ROOT / "docs" / "reference" / "api" / "strategies.md",
]
