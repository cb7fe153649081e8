"""The usage handler of docs/guides/billing.md, in FastAPI.

Invariant: the code comes from the guide. Only the service's address, the deadline and the sign-in are replaced.
"""

import json
import re
import sys
from pathlib import Path
from typing import Any

from harness import ROOT, WAIT_MAX_S, Proxy, Service, run

(HANDLER,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/billing.md").read_text(), re.S)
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
