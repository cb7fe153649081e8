"""Where install.sh has put the runtimes."""

import os
from pathlib import Path

from harness import TARGET

RUNTIMES = Path(os.environ.get("TOOLS", TARGET / "tools")) / "runtimes"
MODULES = RUNTIMES / "node_modules"


def node_program(release: int) -> Path:
    return RUNTIMES / f"node-{release}/bin/node"
