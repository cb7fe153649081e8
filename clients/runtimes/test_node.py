"""The tests of the TypeScript client pass on the oldest supported Node.js, and on the newest."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from harness import ROOT
from installed import node_program

SUITE_MAX_S = 1800


@pytest.mark.parametrize(("release", "file"), [(18, ""), (24, "test_addresses.py"), (26, "")])
def test_release(release: int, file: str, tmp_path: Path) -> None:
    env = {**os.environ, "CLIENTS_NODE": str(node_program(release)), "PYTHONPATH": str(Path(__file__).parent)}
    flags = ["-q", "-p", "no:cacheprovider", "-p", "only_node", f"--basetemp={tmp_path}"]
    command = [sys.executable, "-B", "-m", "pytest", *flags, f"clients/tests/{file}"]
    assert subprocess.run(command, cwd=ROOT, env=env, timeout=SUITE_MAX_S).returncode == 0
