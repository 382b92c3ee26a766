"""The error message for a missing optional dependency."""

from __future__ import annotations


def missing_package(feature: str, package: str, *, extra: str) -> str:
    """Explain that `feature` requires `package`, a part of `extra`, and how to install it.

    We don't suggest a pip command. The pip on PATH may belong to another environment, and this project
    doesn't own its name on PyPI. `uv tool install` removes the extras that aren't listed again.
    """
    debian_package = "python3-" + package.replace("_", "-")
    return (
        f"{feature} requires {package}, which is not installed; "
        f"reinstall from a checkout as '.[{extra}]' with pip, pipx or uv, and list your other extras too; "
        f"if you use the .deb, install {debian_package}"
    )
