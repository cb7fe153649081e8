"""The Python examples of docs/guides/limits.md, and the sweep that the guide of 0.11 had.

Invariant: the examples come from the guide. Only addresses, periods, deadlines and the stream are replaced.
"""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable
from operator import itemgetter
from pathlib import Path

import pytest
from harness import PROGRAM, PYTHON, ROOT, WAIT_MAX_S, Proxy, Service, run, until
from httpx import Response

GUIDE = (ROOT / "docs/guides/limits.md").read_text()
SWEEP = """
headcount readings --where headcount_reserved:true --to 2025-05-15 --format ndjson |
  jq -c '.revision = 1 | .values[] = 0 | del(.dimensions)' |
  headcount load --readings --distinct-tenants
"""
EXAMPLES = re.findall(r"```python\n(.*?)```", GUIDE, re.S)
ANN = {"user": "ann"}
OPEN = {
    "tenant": "a",
    "id": "1",
    "time": "2025-05-14T09:00:00.123Z",
    "revision": 0,
    "values": {"tokens": "4000", "cost in $": "0.5"},
    "dimensions": {**ANN, "headcount_reserved": "true"},
}


def sweep_command(proxy: Proxy, to: str = "2025-05-15") -> list[str]:
    settings = [f"PATH={Path(PROGRAM).parent}:{os.environ['PATH']}", f"HEADCOUNT_URL={proxy.url}"]
    return ["env", *settings, "bash", "-o", "pipefail", "-c", SWEEP.replace("2025-05-15", to)]


def assert_stored(proxy: Proxy, expected: list[dict[str, object]]) -> None:
    lines = run(PROGRAM, "readings", "--url", proxy.url, "--format=ndjson").stdout.split("\n")[:-1]
    key = itemgetter("tenant", "id")
    assert sorted(map(json.loads, lines), key=key) == sorted(expected, key=key)


def test_python_examples_print_what_the_guide_shows(app: Path, proxy: Proxy) -> None:
    code = "".join(EXAMPLES).replace("http://localhost:3000", proxy.url)
    # The examples' days and months end on the hour.
    until(lambda: time.gmtime().tm_min < 59)
    done = run(PYTHON, "-c", code, cwd=app)
    assert (done.stdout.splitlines(), done.stderr) == (re.findall(r"# prints (.*)", code), "")


@pytest.mark.parametrize("period", ["daily", "monthly"])
def test_purchases_never_lift_the_cap_beside_a_balance(python: Callable[[str], object], period: str) -> None:
    (recipe,) = (it for it in EXAMPLES if "capped =" in it)
    until(lambda: time.gmtime().tm_min < 59)
    python(f"""
        import random
        cost = lambda credits: {{"credits": credits}}
        exec({recipe.replace("daily", period)!r})
        seeded, refusals = random.Random(3), set()
        for tenant in "abcd":
            bought = used = 0
            for step in range(15):
                amount, action = seeded.randint(1, 20), seeded.choice(["buy", "spend", "reserve"])
                exceeded = [used + amount > bought, used + amount > 50]
                if action == "buy":
                    client.add_reading(tenant, step, {{"credits": -2 * amount}})
                    bought += 2 * amount
                elif action == "spend":
                    spent = client.spend(tenant, step, cost(amount), limits=capped)
                    assert [it.exceeded for it in spent.limits] == exceeded
                    used += amount * spent.admitted
                else:
                    try:
                        with client.reserve(tenant, cost(amount), limits=capped) as call:
                            assert not any(exceeded)
                            call.add(cost(noted := seeded.randint(0, amount)))
                            used += noted
                    except LimitExceeded as refusal:
                        assert [it.exceeded for it in refusal.limits] == exceeded
                        refusals.add(tuple(exceeded))
        assert refusals >= {{(True, False), (False, True)}}, refusals
    """)


@pytest.mark.parametrize("chunks", [0, 5])
def test_a_disconnect_bills_the_prompt(python: Callable[[str], object], chunks: int) -> None:
    (recipe,) = (it for it in EXAMPLES if "in stream" in it)
    python(f"""
        import unittest
        def disconnecting():
            yield from range({chunks})
            raise ConnectionResetError
        with unittest.TestCase().assertRaises(ConnectionResetError):
            exec({recipe.replace('["Hello", "world"]', "disconnecting()")!r})
        assert client.meter("globex", "tokens", "2025-01-01").total == 100 + {chunks}
    """)


@pytest.mark.parametrize("arrives", ["before", "after"])
def test_zeros_cancel_a_doubtful_spend_without_the_scope_delete(
    python: Callable[[str], object], service: Service, proxy: Proxy, arrives: str
) -> None:
    (recipe,) = (it for it in EXAMPLES if "def admit_job" in it)
    recipe = recipe.split("print(")[0].replace("deadline=2", f"deadline={WAIT_MAX_S}")
    key = service.require_key()
    delayed: list[Callable[[], Response]] = []

    def lose_response(forward: Callable[[], Response]) -> None:
        assert forward().status_code == 200

    proxy.faults += [lose_response if arrives == "before" else delayed.append, lambda _: Response(400)]
    python(f"""
        client = Client(url, key={key!r})
        exec({recipe!r})
        assert not admit_job("doubtful")
        client.flush()
    """)
    assert [forward().status_code for forward in delayed] == ([409] if arrives == "after" else [])
    python(f"""
        client = Client(url, key={key!r})
        exec({recipe!r})
        assert client.meter("wayne", "jobs", "2025-01-01").total == 0
        assert client.meter("wayne", "jobs", "2025-01-01", measure="count").total == 1
        assert admit_job("next")
    """)


def test_sweep_cancels_only_abandoned_reservations_of_any_name(service: Service, proxy: Proxy) -> None:
    run(*sweep_command(proxy))
    names = ["--all", " a b ", "9007199254740993", "007", "1e3", "null", "\"'\\$HOME*", "a/b,%2F", "é😀\u2028"]
    abandoned = [{**OPEN, "tenant": tenant, "id": id} for tenant in names for id in names]
    others = [
        {**OPEN, "id": "running", "time": "2025-05-15T00:00:00.001Z"},
        {**OPEN, "id": "settled", "revision": 2, "dimensions": ANN},
        {**OPEN, "id": "plain", "dimensions": {"reserved": "true"}},
    ]
    service.http.post("/readings", json=abandoned + others).raise_for_status()
    cancelled = {"revision": 1, "values": {"tokens": "0", "cost in $": "0"}, "dimensions": {}}
    for _ in range(2):
        run(*sweep_command(proxy))
        assert_stored(proxy, [reading | cancelled for reading in abandoned] + others)


def test_the_upgrade_step_keeps_a_sweep_from_the_clients_reservations(
    python: Callable[[str], object], service: Service, proxy: Proxy
) -> None:
    service.http.post("/readings", json=OPEN).raise_for_status()
    *shell, sweep = sweep_command(proxy, to=f"{time.gmtime().tm_year + 2}-01-01")
    restricted = [*shell, sweep.replace("--where", "--where headcount_release_at: --where")]
    python(f"""
        import subprocess
        held = lambda: client.meter("a", "tokens", "2025-01-01", where={{"headcount_reserved": "true"}}).total
        with client.reserve("a", {{"tokens": 300}}, limits=[]) as call:
            assert held() == 4300
            subprocess.run({restricted!r}, check=True)
            assert held() == 300
            call.add({{"tokens": 200}})
        assert client.meter("a", "tokens", "2025-01-01").total == 200
    """)


def test_sweep_fails_and_changes_nothing_with_hashed_ids(service: Service, proxy: Proxy) -> None:
    service.start("--reading-ids", "hash")
    service.http.post("/readings", json=OPEN).raise_for_status()
    assert subprocess.run(sweep_command(proxy), timeout=WAIT_MAX_S).returncode == 1
    assert_stored(proxy, [{**OPEN, "id": None}])
