"""The guides' shell recipes, on harder data than the pages show.

Invariant: the commands come from the pages, and run with the real jq, curl and service.
"""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from harness import PROGRAM, ROOT, WAIT_MAX_S, Proxy, Service

NAME, ALIAS = "ann@example.com", "!7f3a9c41"
# The first integer that a double cannot hold.
LONG = 2**53 + 1
Reading = dict[str, Any]


def section(page: str, heading: str) -> str:
    """The text from a guide's second-level heading up to the next one."""
    return (ROOT / f"docs/guides/{page}.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]


def block(page: str, text: str, heading: str | None = None) -> str:
    """The only block of commands that contains the text, in the page or in one of its sections."""
    guide = section(page, heading) if heading else (ROOT / f"docs/guides/{page}.md").read_text()
    blocks: list[str] = re.findall(r"```sh\n(.*?)```", guide, re.S)
    (found,) = (commands for commands in blocks if text in commands)
    return found


SET_UP, FINALIZE, RENAME, VOID, PURGE, CHECK = (
    block("deleting", text, "Forget a person")
    for text in ["<<END", "--final-before", "rename.py", "void", "purge", "gone.sh"]
)
FORGET = FINALIZE + RENAME + VOID + PURGE


class Shell:
    """A reader's service and working directory."""

    def __init__(self, proxy: Proxy, directory: Path) -> None:
        self.proxy, self.directory = proxy, directory

    def run(self, commands: str, status: int = 0) -> str:
        path = f"{Path(PROGRAM).parent}:{os.environ['PATH']}"
        env = {**os.environ, "PATH": path, "HEADCOUNT_URL": self.proxy.url, "no_proxy": "127.0.0.1"}
        command = ["sh", "-ec", commands.replace("http://localhost:3000", self.proxy.url)]
        done = subprocess.run(command, cwd=self.directory, env=env, capture_output=True, text=True, timeout=WAIT_MAX_S)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    def post(self, *readings: Reading) -> None:
        self.proxy.service.http.post("/readings", json=readings).raise_for_status()

    def readings(self) -> list[Reading]:
        return [json.loads(line) for line in sorted(self.run("headcount readings --format ndjson").splitlines())]


@pytest.fixture
def shell(proxy: Proxy, tmp_path: Path) -> Shell:
    shutil.copytree(ROOT / "examples/forgetting", tmp_path, dirs_exist_ok=True)
    return Shell(proxy, tmp_path)


def reading(id: str, revision: int = 0, user: str = NAME, **values: object) -> Reading:
    """A reading in the first millisecond of July, which the page leaves open."""
    fields = {"revision": revision, "values": values, "dimensions": {"user": user}}
    return {"tenant": "zeta", "id": id, "time": "2025-07-01T00:00:00Z", **fields}


@pytest.mark.parametrize("revision", [0, LONG])
@pytest.mark.parametrize("is_partly_corrected", [False, True])
def test_correction_after_forgetting_is_billed(shell: Shell, revision: int, is_partly_corrected: bool) -> None:
    shell.run(SET_UP)
    original = reading("a", revision, cost=3, tokens=100)
    shell.post(original)
    if is_partly_corrected:
        shell.post(reading("a", revision + 1, cost=4))
    shell.run(FORGET + CHECK)
    shell.post(original)
    shell.run(CHECK)
    shell.post(reading("a", revision + 1, ALIAS, tokens=900))
    shell.run("headcount close books --to 2025-08-01 --ignore-meter cost\n" + CHECK)
    assert shell.run("jq -r '.tenant, .value' books/2025-08*/totals.ndjson").split() == ["acme", "7", "zeta", "900"]


@pytest.mark.parametrize("is_purged_before", [False, True])
def test_renaming_changes_only_the_name_whichever_meters_were_corrected(shell: Shell, is_purged_before: bool) -> None:
    shell.run(SET_UP + FINALIZE + VOID)
    for subset in range(1, 32):
        corrected = {meter: 9 for bit, meter in enumerate("abcde") if subset >> bit & 1}
        for id, user in [(f"named-{subset}", NAME), (str(LONG + subset), "other")]:
            shell.post(reading(id, a=0, c="12345678901234567890.123456789012", d=5), reading(id, 1, user, **corrected))
    if is_purged_before:
        shell.run(PURGE)
    expected = json.loads(json.dumps(shell.readings()).replace(NAME, ALIAS))
    for _ in range(2):
        shell.run(RENAME + PURGE + CHECK)
        assert shell.readings() == expected


def test_check_fails_until_a_losing_alias_is_posted_with_the_original_values(shell: Shell) -> None:
    shell.run(SET_UP)
    shell.post(reading("a", cost=-3, tokens=100), reading("a", 1, cost=4))
    shell.run(FORGET)
    assert json.loads(shell.run(CHECK, status=1)) == reading("a", tokens="100")
    shell.post(reading("a", 0, ALIAS, cost=-3, tokens=100))
    shell.run(PURGE + CHECK)


def test_check_finds_names_in_books_and_ids_and_fails_if_it_cannot_search(shell: Shell, service: Service) -> None:
    shell.run(SET_UP + RENAME + VOID + PURGE)
    assert '"sign":1' in shell.run(CHECK, status=1)
    shell.run(f"sh gone.sh {NAME}")
    assert shell.run(f"sh gone.sh {NAME} mistyped", status=1) == ""
    shell.post(reading(f"day/{NAME.upper()}", 0, "CORP\\ann", tokens=1))
    for name in [NAME, "CORP\\ann"]:
        assert "day/" in shell.run(f"sh gone.sh '{name}'", status=1)
    service.require_key()
    assert shell.run("sh gone.sh nobody", status=1) == ""


def test_undoing_keeps_long_ids_revisions_and_amounts_exact(shell: Shell) -> None:
    bad = {"time": "2025-05-01T14:10:00Z", "dimensions": {"release": "v42"}}
    untouched = reading("no-tokens", cost="1") | bad
    shell.post(reading(str(LONG), LONG + 1, tokens="12345678901234567890.12345678901") | bad, untouched)
    shell.run(block("deleting", "> bad.ndjson") + block("deleting", "/ 10") * 2)
    corrected = reading(str(LONG), LONG + 2, tokens="1234567890123456789.012345678901") | bad
    assert shell.readings() == [corrected, untouched]


def test_extracting_an_array_keeps_long_numbers_exact(shell: Shell) -> None:
    amount = "1234567890.123456789012"
    rest = f'"tenant":"a","time":1746100800.25,"revision":{LONG},"values":{{"cost":{amount},"gb":1e-7}}'
    rows = f'{{"id":{LONG - 1},{rest}}},{{"id":{LONG},{rest}}}'
    (shell.directory / "a.json").write_text(f'{{"links":[{{}}],"data":[{rows}]}}')
    shell.run(block("loading", "a.json").rstrip() + " --readings")
    stored = [(entry["id"], entry["revision"], entry["values"]) for entry in shell.readings()]
    assert stored == [(str(id), LONG, {"cost": amount, "gb": "0.0000001"}) for id in [LONG - 1, LONG]]


def spend_on_a_reused_connection(shell: Shell, fault: Callable[[Callable[[], object]], None]) -> Any:
    """Sends the guide's reservation once, without --retry, and returns the body that curl prints."""
    spend = block("limits", "/reserve").split(" | jq")[0].removeprefix("curl -fsS")
    shell.proxy.faults += [lambda forward: forward(), fault]
    printed = shell.run(f"curl -sS -o /dev/null http://localhost:3000/readyz --next {spend}")
    assert [request.path for request in shell.proxy.seen] == ["/readyz", "/reserve", "/reserve"]
    return json.loads(printed)


def test_curl_reports_a_first_spend_as_a_repeat(shell: Shell) -> None:
    def lose_response(forward: Callable[[], object]) -> None:
        forward()

    answer = spend_on_a_reused_connection(shell, lose_response)
    assert (answer["repeat"], answer["limits"][0]["total"]) == (True, "4000")


def test_curl_reports_a_refusal_of_a_spend_that_counts_later(shell: Shell) -> None:
    may = {"tenant": "umbrella", "time": "2025-05-02T00:00:00Z"}
    shell.post(reading("other", tokens=12000) | may)
    delayed: list[Callable[[], object]] = []
    assert spend_on_a_reused_connection(shell, delayed.append)["status"] == 402
    shell.post(reading("other", 1, tokens=1) | may)
    delayed[0]()
    assert [entry["id"] for entry in shell.readings()] == ["call-1", "other"]


def test_no_page_uses_the_json_flag_that_curl_before_7_82_lacks() -> None:
    patterns = ["README.md", "docs/**/*.md", "clients/*/README.md", "examples/*/README.md", "crates/http/assets/*.js"]
    pages = [page for pattern in patterns for page in ROOT.glob(pattern)]
    uses_flag = re.compile(r"\bcurl (?:\\\n|[^\n|`])*--json")
    assert [page for page in pages if uses_flag.search(page.read_text())] == []


def test_examples_send_aliases_as_users() -> None:
    pages = [ROOT / "README.md", *ROOT.glob("docs/guides/*.md")]
    texts = [page.read_text().replace(section("deleting", "Forget a person"), "") for page in pages]
    code = "".join(code for text in texts for code in text.split("```")[1::2])
    users = re.findall(r'\buser"?: ?"(.*?)"', code)
    assert users and [user for user in users if not user.startswith("u-")] == []
