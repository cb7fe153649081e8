"""The examples of the main README, and of the pages that follow it, in order, against one new service."""

import os
import re
import time
from pathlib import Path

from harness import PROGRAM, PYTHON, ROOT, WAIT_MAX_S, run, until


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


def test_the_pages_to_production_can_be_followed_with_one_service_and_folder(app, proxy, tmp_path):
    path = f"{Path(PROGRAM).parent}:{Path(PYTHON).parent}:{os.environ['PATH']}"
    where = {"cwd": tmp_path, "env": {**os.environ, "PATH": path, "HEADCOUNT_URL": proxy.url, "PYTHONPATH": app}}
    for page in ["README.md", "docs/guides/billing.md", "docs/guides/limits.md", "docs/guides/clients.md"]:
        text = (ROOT / page).read_text().replace("http://localhost:3000", proxy.url)
        blocks = re.findall(r"```(\w*)\n(.*?)```", text.replace("deadline=2", f"deadline={WAIT_MAX_S}"), re.S)
        # A page's Python is one program. test_billing_guide.py runs the handler, which needs an application.
        program = "".join(code for language, code in blocks if language == "python" and "your_app" not in code)
        # The limits' days and months end on the hour.
        until(lambda: time.gmtime().tm_min < 59)
        assert run(PYTHON, "-c", program, **where).stdout.splitlines() == re.findall(r"# prints (.*)", program), page
        printed = ""
        for language, code in blocks:
            if language == "sh" and not code.startswith(("cargo ", "docker-compose ")):
                printed = run("sh", "-ec", code, **where).stdout
            elif language == "text":
                assert printed[-len(code) :] == code, page
