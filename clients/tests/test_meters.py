"""The cases of readings and meters that every client passes, and those of the spool."""

import json
import shutil
import time
import zlib
from collections.abc import Callable
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness import ROOT, Driver, Proxy, Service, problem

# 2025-05-01T12:00:00Z, in milliseconds.
TIME = 1746100800000
DAY_MS = 86_400_000
MAY = {"meter": "cost", "from": "2025-05-01", "to": "2025-06-01"}
GREATEST = "99999999999999999999.999999999999"

Forward = Callable[[], httpx.Response]


def reading(tenant: str, id: object, cost: object, **fields: Any) -> dict[str, Any]:
    return {"tenant": tenant, "id": str(id), "time": TIME, "values": {"cost": cost}, **fields}


def groups(usage: dict[str, Any]) -> list[tuple[str, str]]:
    return [(it["dimensions"]["model"], it["total"]) for it in usage["groups"]]


def forbid_readings(proxy: Proxy) -> None:
    def forbidding(forward: Forward) -> httpx.Response:
        return problem(403, "forbidden")(forward) if "reading" in proxy.seen[-1].path else forward()

    proxy.faults = [forbidding] * 1000


def test_amounts_are_exact_and_can_be_corrected_and_voided(client: Driver, proxy: Proxy) -> None:
    odd, revision = "a/b?é", str(2**63 - 1)
    proxy.faults = [lambda forward: forward() and None]
    for id, cost in enumerate([0.1, 0.2, 1.5e-7, GREATEST, GREATEST, -3]):
        assert client("add_reading", reading(odd, id, cost)) is None
    assert client("meter", odd, MAY)["total"] == "199999999999999999997.300000149998"
    assert proxy.seen[0].body == proxy.seen[1].body
    dimensions = {"model": 'a:"é"', "tier": 2, "batch": True, "none": None, "empty": ""}
    client("add_reading", reading(odd, 0, "7.50", time=TIME + 120, revision=revision, dimensions=dimensions))
    counts = client("lookup_reading", odd, "0")["meters"]["cost"]
    assert (counts["value"], str(counts["revision"])) == ("7.5", revision) and "12:00:00.12" in counts["time"]
    assert counts["dimensions"] == {"model": 'a:"é"', "tier": "2", "batch": "true"}
    assert client("meters", odd) == [{"meter": "cost", "dimensions": ["batch", "model", "tier"]}]
    assert client("void_readings", odd, ["3", "..", "4"]) == {"undelivered": [["..", False]]}
    assert client("lookup_reading", odd, "3")["voided"] and client("count", odd) == 0
    totals = [client("meter", odd, {**MAY, "measure": it})["total"] for it in ("sum", "count", "max", "latest")]
    assert totals == ["4.70000015", "4", "7.5", "7.5"]
    assert client("meter", odd, {**MAY, "where": {"model": ['a:"é"', "other"], "tier": ["2"]}})["total"] == "7.5"
    assert client("meter", "none", {**MAY, "meter": "50%", "measure": "max"})["total"] is None


def test_a_bad_reading_fails_alone(client: Driver) -> None:
    many = {f"n{n}": "1" for n in range(17)}
    for fields, why in [
        *(({"values": {"cost": it}}, "must be a") for it in ("", "NaN", "1,5", "01", ".5", "1\n", "١", True)),
        *(({"values": {"cost": it}}, "10^20") for it in ("-1e20", "0.01E+22", "1e" + "9" * 30)),
        *(({"values": it}, "1 to 16") for it in ({}, {"cost": None}, many)),
        *(({"values": {it: 1}}, "name a meter") for it in ("", "..", "a:b", "a\x85", "é" * 33)),
        ({"dimensions": many}, "at most 8"),
        *(({"dimensions": {"model": it}}, "512 bytes") for it in ("é" * 256 + "a", "\0")),
        ({"revision": str(2**63)}, "2^63"),
        ({"revision": "1", "time": None}, "needs a time"),
    ]:
        assert why in client("add_reading", reading("a", "bad", 1, **fields))["invalid"], fields
    # In seconds, this time would be in 2025.
    assert client("add_reading", reading("a", "old", 5, time=TIME // 1000)) is None
    assert client("add_reading", reading("a", "good", "0.001e22")) is None
    assert client("flush") == {"undelivered": [["old", False, {"cost": "5"}]]}
    assert client("meter", "a", MAY)["total"] == "10000000000000000000"


def test_pages_of_groups_and_tenants_are_joined(client: Driver, proxy: Proxy) -> None:
    models = {"a1": [None, "k", "l", "m", "n"], "a2": ["k"], "a3": ["k", "l", "m"], "b": ["k"]}
    for tenant, names in models.items():
        for name in names:
            client("add_reading", reading(tenant, name, "0.5", dimensions={"model": name}))
    asked = {"meter": "cost", "from": "2025-05-01", "by": ["model"]}
    usage = client("meter", "a1", asked)
    assert (usage["total"], groups(usage)) == ("2.5", [(name, "0.5") for name in models["a1"]])
    assert "to" in proxy.seen[-1].query and "cursor" in proxy.seen[-1].query
    run = client("meter_by_tenant", "a", asked)
    assert [(it["tenant"], [name for name, _ in groups(it)]) for it in run] == list(models.items())[:3]
    run = client("meter_by_tenant", "", {**asked, "at_least": "1.5"})
    assert [(it["tenant"], it["total"], len(it["groups"])) for it in run] == [("a1", "2.5", 5), ("a3", "1.5", 3)]

    def changed(**fields: Any) -> Callable[[Forward], httpx.Response]:
        return lambda forward: httpx.Response(200, json={**forward().json(), **fields})

    client.open(proxy)
    for call in (("meter", "a1", asked), ("meter_by_tenant", "a", asked)):
        proxy.faults = [changed(), changed(exact=False)]
        assert "inexact" in client(*call)
    for fault in (changed(tenants=[{"tenant": "b", "continued": True, "groups": []}]), changed(meter="other")):
        proxy.faults = [changed(), fault]
        assert "status" in client("meter_by_tenant", "a", asked)
    proxy.faults = [changed(truncated=True)]
    assert "inexact" in client("meters", "b")


def test_distinct_values_count_once(client: Driver) -> None:
    rows = [(0, "k", "ann"), (1, "k", "ann"), (1, "l", "ann"), (1, "l", "bob"), (1, "m", None)]
    for id, (day, model, user) in enumerate(rows):
        client("add_reading", reading("a", id, 0, time=TIME + day * DAY_MS, dimensions={"model": model, "u&é": user}))
    client("add_reading", reading("b", 0, 9, dimensions={"u&é": "ann"}))
    asked = {**MAY, "to": "2025-05-04", "step": "day", "by": ["model"], "measure": "distinct", "of": "u&é"}
    usage = client("meter", "a", asked)
    assert (usage["total"], [bucket["value"] for bucket in usage["buckets"]]) == ("2", ["1", "2", "0"])
    assert groups(usage) == [("k", "1"), ("l", "2"), ("m", "0")]
    assert [(row["tenant"], row["total"]) for row in client("meter_by_tenant", "", asked)] == [("a", "2"), ("b", "1")]
    assert client("meter_by_tenant", "", {**asked, "at_least": "2"}) == [usage]
    assert "of=user" in client("why", "meter", "a", {**MAY, "measure": "distinct"})
    assert "needs measure=distinct" in client("why", "meter", "a", {**asked, "measure": "max"})


def test_digests_keep_all_digits(client: Driver) -> None:
    for day in range(8):
        client("add_reading", reading("a", day, 1, time=TIME + day * DAY_MS))
    asked = {**MAY, "step": "day", "measure": "digest"}
    usage = client("meter", "a", asked)
    days = [bucket["value"] for bucket in usage["buckets"]]
    assert max(map(len, days)) == 29 and sum(map(int, days)) % 2**96 == int(usage["total"])
    assert client("meter_by_tenant", "", asked) == [usage]


@pytest.mark.parametrize(("writer", "heir"), [("python", "typescript"), ("typescript", "python")])
def test_a_spool_keeps_readings_with_their_dates(
    launch: Callable[[str], Driver], writer: str, heir: str, proxy: Proxy, service: Service, tmp_path: Path
) -> None:
    def files() -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in tmp_path.iterdir() if path.name != "spool.json"}

    # As a client without readings has left it.
    (tmp_path / "spool.json").write_text(json.dumps({"version": 1, "urls": [proxy.url]}))
    item = b'{"tenant":"a","id":"old","time":"2025-05-01T12:00:00Z"}'
    first, second = launch(writer), launch(heir)
    first.open(proxy, spool=str(tmp_path))
    # Afterwards, or the first would deliver it at once.
    (tmp_path / "items.open").write_bytes(b"\n%08x %b\n" % (zlib.crc32(item), item))
    first("add_reading", reading("a", "now", GREATEST, time=None, dimensions={"__proto__": "é\n😀"}))
    first("add_reading", reading("a", "fixed", 2, revision=str(2**63 - 1)))
    first("add_reading", reading("gone", "secret", 1))
    first.kill()
    added = datetime.now(timezone.utc)
    time.sleep(0.002)
    assert sorted(files()) == ["items.open", "readings.open"] and b"cost" not in files()["items.open"]
    forbid_readings(proxy)
    second.open(proxy, spool=str(tmp_path))
    assert second("flush") == {"kept": ["fixed", "now", "secret"]} and service.count("a") == 1
    assert list(files()) == ["refused.readings.open"]
    second("add_reading", reading("gone", "secret-2", 1))
    proxy.faults = [lambda forward: problem(401, "key-required")(forward) if proxy.seen[-1].body else forward()] * 99
    assert second("erase", "gone") is None and b"secret" not in b"".join(files().values())
    proxy.faults = []
    counts = second("lookup_reading", "a", "now")["meters"]["cost"]
    assert (counts["value"], counts["dimensions"]) == (GREATEST, {"__proto__": "é\n😀"})
    assert 0 <= (added - datetime.fromisoformat(counts["time"])).total_seconds() < 600
    assert str(second("lookup_reading", "a", "fixed")["meters"]["cost"]["revision"]) == str(2**63 - 1)
    assert (files(), service.count("a")) == ({}, 1)


@pytest.mark.parametrize("has_spool", [False, True])
@pytest.mark.parametrize("name", ["python", "typescript"])
def test_the_widest_readings_fit_into_batches(
    launch: Callable[[str], Driver], name: str, has_spool: bool, proxy: Proxy, tmp_path: Path
) -> None:
    # JSON takes six bytes for a control character.
    dimensions = {f"{n:064}": "\x01" * 512 for n in range(8)}
    values = {f"{n:064}": GREATEST.ljust(1024, "0") for n in range(16)}
    tenant, client = "😀" * 256, launch(name)
    client.open(proxy, **({"spool": str(tmp_path)} if has_spool else {}))
    for n in range(30):
        wide = reading(tenant, f"{n:😀>512}", None, values=values, dimensions=dimensions)
        assert client("add_reading", wide) is None
    assert client("flush") is None
    assert len(proxy.seen) > 1 and max(len(it.body) for it in proxy.seen) < 1.1 * 2**20
    assert client("meter", tenant, {**MAY, "meter": "0" * 64, "measure": "count"})["total"] == "30"


@pytest.mark.parametrize("heir", ["python", "typescript"])
@pytest.mark.parametrize("fixture", ["a7edb554/spool", "4553564f/spool-python", "4553564f/spool-typescript"])
def test_the_spool_of_a_release_is_delivered(
    launch: Callable[[str], Driver], fixture: str, heir: str, proxy: Proxy, tmp_path: Path
) -> None:
    spool = shutil.copytree(ROOT / "tests/fixtures" / fixture, tmp_path / "spool")
    manifest = spool / "spool.json"
    manifest.write_text(manifest.read_text().replace("http://127.0.0.1:1", proxy.url))
    client = launch(heir)
    client.open(proxy, spool=str(spool))
    listed = client("readings", "acme", {})
    assert [(it["id"], str(it["revision"]), it["values"], it["dimensions"]) for it in listed] == [
        ("1", "0", {"cost": "0.0125", "tokens": "820"}, {"model": "é\n😀"}),
        ("2", str(2**63 - 1), {"cost": "9999999999999999.999999999999"}, {}),
    ]
    assert client("count", "acme") == 1 and list(spool.iterdir()) == [manifest]


def test_python_takes_and_returns_decimals(python: Callable[[str], object]) -> None:
    python("""
        import decimal, unittest
        from decimal import Decimal
        decimal.getcontext().prec = 2
        for id, cost in enumerate([Decimal("1.2345E+3"), Decimal(0.1), 2**53 + 1]):
            client.add_reading("a", id, {"cost": cost})
        assert client.meter("a", "cost", "2025-01-01", where={"model": None}).total == Decimal("9007199254742227.6")
        for bad in (Decimal("NaN"), float("inf"), 10**20, b"1"):
            unittest.TestCase().assertRaises((TypeError, ValueError), client.add_reading, "a", 1, {"cost": bad})
        unittest.TestCase().assertRaises(ValueError, client.meter, "a", "cost", "2025-01-01", where={"model": []})
    """)


def test_typescript_takes_bigints_and_refuses_what_would_be_misread(node: Callable[[str], object]) -> None:
    node("""
        const reading = { tenant: "a", id: 1, values: { cost: 2n ** 53n + 1n } };
        await client.addReading(reading);
        assert.equal((await client.meter("a", "cost", { from: "2025-01-01" })).total, "9007199254740993");
        for (const bad of [{ values: { cost: 2 ** 53 } }, { dimension: {} }, { dimensions: new Map() }]) {
          await assert.rejects(client.addReading({ ...reading, ...bad }), /lost digits|no field|plain objects/);
        }
        const unset = { from: "2025-01-01", where: { model: undefined } };
        await assert.rejects(client.meter("a", "cost", unset), RangeError);
    """)
