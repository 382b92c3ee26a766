"""A counterexample file of an earlier release still loads, as the manual says, and sends the same bytes.

Each directory in stored/ has files that the release of that name has written. Don't edit them.
"""

import hashlib
import shutil
from pathlib import Path

from harness.host import ROOT
from harness.markdown import code_blocks

STORED = Path(__file__).parent / "stored"


def test_counterexample_of_0_4_2_loads(tmp_path):
    page = (ROOT / "docs" / "testing" / "counterexamples.md").read_text()
    [source] = [block for block in code_blocks(page, "python no-run") if "run_path" in block]
    shutil.copy(STORED / "0.4.2" / "attack.txt", tmp_path / "c0aee81e1635.py")
    names = {"__file__": str(tmp_path / "test_server.py")}
    exec(source, names)

    steps = names["LONG_ATTACK"]
    data = b"".join(getattr(step, "data", b"") for step in steps)
    assert len(steps) == 26
    assert hashlib.sha256(data).hexdigest() == (
        "9e2f363083edf1a8aed46c2cb1c46df653fb0459bae8127f2507eda96c48550f"
    )
