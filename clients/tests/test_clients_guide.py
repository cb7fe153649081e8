"""The example and the spool's commands of docs/guides/clients.md.

Invariant: the code comes from the guide. Only the service's address, the deadline and the interpreter are replaced.
"""

import os
import re
from pathlib import Path

from harness import NODE, PYTHON, ROOT, WAIT_MAX_S, Proxy, Service, run

BLOCKS = dict(re.findall(r"```(\w+)\n(.*?)```", (ROOT / "docs/guides/clients.md").read_text(), re.S))


def test_example_prints_what_the_guide_shows_and_its_spool_can_be_flushed(
    app: Path, service: Service, proxy: Proxy, tmp_path: Path
) -> None:
    where = {"cwd": tmp_path, "env": {**os.environ, "PYTHONPATH": app, "HEADCOUNT_KEY": service.require_key()}}
    code = BLOCKS["python"].replace("http://localhost:3000", proxy.url).replace("deadline=2", f"deadline={WAIT_MAX_S}")
    assert run(PYTHON, "-c", code, **where).stdout.splitlines() == re.findall(r"# prints (.*)", code)

    crash = f"Client({proxy.url!r}, spool='headcount-spool', max_age=3600).add('acme', 'left'); os._exit(0)"
    run(PYTHON, "-c", f"import os; from headcount import Client; {crash}", **where)
    assert "1 item" in run("sh", "-ec", BLOCKS["sh"].replace("python ", f"{PYTHON} "), **where).stdout
    headers = {"Authorization": f"Bearer {where['env']['HEADCOUNT_KEY']}"}
    assert service.http.get("/items/acme/count", headers=headers).json()["count"] == 1


def test_the_example_for_node_prints_what_the_guide_shows(app: Path, service: Service, proxy: Proxy) -> None:
    code = BLOCKS["js"].replace("http://localhost:3000", proxy.url)
    (app / "usage.mjs").write_text(code.replace("deadlineMs: 2000", f"deadlineMs: {WAIT_MAX_S * 1000}"))
    printed = run(NODE, app / "usage.mjs", env={**os.environ, "HEADCOUNT_KEY": service.require_key()}).stdout
    assert [printed.strip()] == re.findall(r"// prints (.*)", code)
