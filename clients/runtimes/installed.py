"""Where `cargo xtask` has put the packages of package.json."""

import os
from pathlib import Path

from harness import TARGET

MODULES = Path(os.environ.get("TOOLS", TARGET / "tools")) / "runtimes/node_modules"
