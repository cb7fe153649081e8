"""The examples of the main README, in order, against one new service."""

import os
import re
from pathlib import Path

from harness import PROGRAM, PYTHON, ROOT, run


def test_each_example_prints_what_the_readme_shows(app, proxy, tmp_path):
    readme = (ROOT / "README.md").read_text().replace("http://localhost:3000", proxy.url)
    path = f"{Path(PROGRAM).parent}:{os.environ['PATH']}"
    where = {"cwd": tmp_path, "env": {**os.environ, "PATH": path, "HEADCOUNT_URL": proxy.url, "PYTHONPATH": app}}
    # A block without a language is a diagram.
    (_, set_up), *examples = (block for block in re.findall(r"```(\w*)\n(.*?)```", readme, re.S) if block[0])
    # These need Docker. The stage `deploy` checks their files.
    examples.remove(("sh", "docker-compose build\ndocker-compose up\n"))
    assert all(line.startswith("cargo ") for line in set_up.splitlines())
    assert {language for language, _ in examples} == {"sh", "text", "python"}
    printed = ""
    for language, code in examples:
        if language == "sh":
            done = run("sh", "-ec", code, **where)
            assert "warning" not in done.stderr
            printed = re.sub(r'"token":"[^"]+"', '"token":"…"', done.stdout)
            if answers := re.findall(r"^# (.*)", code, re.M):
                assert printed == "".join(answers)
        elif language == "python":
            assert run(PYTHON, "-c", code, **where).stdout.splitlines() == re.findall(r"# prints (.*)", code)
        else:
            assert printed[-len(code) :] == code
