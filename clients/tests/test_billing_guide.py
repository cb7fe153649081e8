"""Two recipes of docs/guides/billing.md: the usage handler in FastAPI, and the renaming of a tenant.

Invariant: the code comes from the guide. Only the service's address, the deadline and the sign-in are replaced.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from harness import PROGRAM, ROOT, WAIT_MAX_S, Proxy, Service, run

GUIDE = (ROOT / "docs/guides/billing.md").read_text()
(HANDLER,) = re.findall(r"```python\n(.*?)```", GUIDE, re.S)
(RENAMING,) = re.findall(r"```sh\n(headcount readings stark .*?)```", GUIDE, re.S)
REQUESTS = """
import json, sys
from fastapi.testclient import TestClient
responses = [TestClient(app).get(f"/usage?{query}") for query in sys.argv[1:]]
print(json.dumps([{"status": response.status_code, **response.json()} for response in responses]))
"""


def get_as_acme(app: Path, proxy: Proxy, *queries: str, key: str = "unused", deadline: float = WAIT_MAX_S) -> Any:
    code = HANDLER
    for old, new in {
        "http://localhost:3000": proxy.url,
        "deadline=2": f"deadline={deadline}",
        "from your_app import signed_in_tenant": "signed_in_tenant = lambda: 'acme'",
    }.items():
        assert old in code
        code = code.replace(old, new)
    done = run("env", f"HEADCOUNT_KEY={key}", sys.executable, "-c", code + REQUESTS, *queries, cwd=app)
    return json.loads(done.stdout)


def test_customer_sees_exactly_its_own_month(app: Path, service: Service, proxy: Proxy) -> None:
    for tenant, time, tokens in [
        ("acme", "2024-11-30T23:59:59Z", "1"),
        ("acme", "2024-12-01T00:00:00Z", "9007199254740993"),
        ("acme", "2024-12-31T23:59:59Z", "0.0000001"),
        ("acme", "2025-01-01T00:00:00Z", "2"),
        ("globex", "2024-12-05T00:00:00Z", "4"),
    ]:
        reading = {"tenant": tenant, "id": time, "time": time, "values": {"tokens": tokens}}
        service.http.post("/readings", json=reading).raise_for_status()
    estimate = {"tenant": "acme", "id": "running", "time": "2024-12-05T00:00:00Z", "values": {"tokens": 4000}}
    service.http.post("/readings", json=estimate | {"dimensions": {"headcount_reserved": True}}).raise_for_status()
    service.http.post("/expire?before=2024-12-01&tz=UTC").raise_for_status()
    queries = ["year=2024&month=12&tenant=globex", "year=2099&month=12", "year=2024&month=11", "year=2024&month=13"]
    december, empty, expired, invalid = get_as_acme(app, proxy, *queries, key=service.require_key())
    days = {f"2024-12-{day:02}": "0" for day in range(1, 32)}
    days |= {"2024-12-01": "9007199254740993", "2024-12-31": "0.0000001"}
    assert december == {"status": 200, "total": "9007199254740993.0000001", "days": days}
    assert (empty["total"], expired["status"], invalid["status"]) == ("0", 410, 422)


def test_outage_is_not_shown_as_zero_usage(app: Path, service: Service, proxy: Proxy) -> None:
    service.kill()
    (response,) = get_as_acme(app, proxy, "year=2025&month=5", deadline=0.1)
    assert response["status"] == 503


def test_a_renaming_that_cannot_void_an_id_copies_nothing(service: Service, proxy: Proxy, tmp_path: Path) -> None:
    for id, time, meter in [("both", "07-31", "calls"), ("both", "08-02", "tokens"), ("open", "08-03", "tokens")]:
        reading = {"tenant": "stark", "id": id, "time": f"2025-{time}T00:00:00Z", "values": {meter: 5}}
        service.http.post("/readings", json=reading).raise_for_status()
    env = {**os.environ, "PATH": f"{Path(PROGRAM).parent}:{os.environ['PATH']}", "HEADCOUNT_URL": proxy.url}
    where = {"cwd": tmp_path, "env": env}
    close = "headcount close books --meter tokens --meter calls --from 2025-07-01 --to 2025-08-01"
    run("sh", "-c", close, **where)

    # Without -e, as in a terminal.
    refused = subprocess.run(["sh", "-c", RENAMING], capture_output=True, text=True, **where)
    assert refused.returncode == 1 and "also counts in the meter" in refused.stderr
    assert run(PROGRAM, "readings", "cus-42", "--from", "2025-01-01", "--format", "ndjson", **where).stdout == ""

    _, from_dry_run = RENAMING.split("\n", 1)
    run("sh", "-c", f"sed -i '/\"both\"/d' open.ndjson && {from_dry_run}", **where)
    (totals,) = tmp_path.glob("books/2025-09-01*/totals.ndjson")
    rows = map(json.loads, totals.read_text().splitlines())
    assert {row["tenant"]: row["value"] for row in rows} == {"cus-42": "5", "stark": "5"}
