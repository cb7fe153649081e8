"""Readings that lose to another version of their id.

Invariant: the caller hears of a loss once, from a flush, and never of a repetition that may have counted.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from harness import Driver, Proxy, Service, answer, problem

KINDS = [(name, False) for name in ("python", "asyncio", "typescript", "rust")]
KINDS += [(name, True) for name in ("python", "typescript")]

Start = Callable[..., Driver]


@pytest.fixture(params=KINDS, ids=lambda it: it[0] + "-spool" * it[1])
def start(request: pytest.FixtureRequest, launch: Callable[[str], Driver], proxy: Proxy, tmp_path: Path) -> Start:
    name, has_spool = request.param

    def start(**options: object) -> Driver:
        client = launch(name)
        client.open(proxy, **options, **({"spool": str(tmp_path / "spool")} if has_spool else {}))
        return client

    return start


def reading(id: str, tokens: int, revision: int = 0) -> dict[str, Any]:
    return {"tenant": "a", "id": id, "time": 1746100800000, "values": {"tokens": tokens}, "revision": str(revision)}


def post(client: Driver, *readings: dict[str, Any], then: str = "flush") -> Any:
    for it in readings:
        assert client("add_reading", it) is None
    return client(then)


def test_each_loss_is_raised_once(start: Start) -> None:
    client = start()
    assert post(client, reading("1", 100), reading("2", 100, 2), reading("3", 100)) is None
    assert client("void_readings", "a", ["3"]) is None
    lost = post(client, reading("new", 1), reading("1", 900), reading("2", 70, 1), reading("3", 70, 1))
    assert lost == {"conflicts": [["1", "conflicting"], ["2", "outranked"], ["3", "voided"]]}
    assert client("flush") is None
    assert post(client, reading("2", 60, 1), then="close") == {"conflicts": [["2", "outranked"]]}


def test_retries_and_corrections_are_silent(start: Start) -> None:
    client = start()
    for it in reading("1", 100), reading("1", 100), reading("1", 200, 1), reading("1", 200, 1), reading("1", 100):
        assert post(client, it) is None


def test_a_read_leaves_a_conflict_and_other_failures_do_not_hide_it(start: Start) -> None:
    client = start()
    post(client, reading("1", 100))
    client("add_reading", reading("1", 900))
    assert client("count", "a") == 0
    client("add", "a", "")
    assert client("flush") == {"undelivered": [["", False]]}
    assert client("flush") == {"conflicts": [["1", "conflicting"]]}


def test_only_a_correction_that_may_have_counted_is_silent(start: Start, proxy: Proxy, service: Service) -> None:
    def overtake_and_cut(forward: Callable[[], object]) -> None:
        forward()
        service.http.post("/readings", json=reading("1", 5, 2)).raise_for_status()

    client = start()
    proxy.faults = [overtake_and_cut]
    assert post(client, reading("1", 70, 1)) is None
    assert proxy.seen[-1].response.json()["conflicts"] == [{"index": 0, "code": "outranked"}]
    proxy.faults = [problem(429, "rate-limited")]
    assert post(client, reading("1", 60, 1)) == {"conflicts": [["1", "outranked"]]}


def test_the_replay_of_a_dead_client_is_silent(start: Start, proxy: Proxy, service: Service) -> None:
    service.http.post("/readings", json=reading("1", 5, 2)).raise_for_status()
    proxy.faults = [answer(503)] * 1000
    client = start(retry_for=0)
    client("add_reading", reading("1", 70, 1))
    assert client.kept("close") == ["1"]
    proxy.faults = []
    assert start()("close") is None
    assert proxy.seen[-1].response.json()["conflicts"] == [{"index": 0, "code": "outranked"}]


def test_python_names_the_remedy_and_close_loses_neither_error(python: Callable[[str], Any]) -> None:
    done = python("""
        import pickle, unittest
        with client.reserve("a", {"tokens": 9}, limits=[Limit("tokens", 9)]) as call:
            call.set({"tokens": 7})
            client.add_reading("a", call.id, {"tokens": 5}, call.time, revision=3)
            client.flush()
        client.flush()
        client.add_reading("a", call.id, {"tokens": 1}, call.time, revision=1)
        client.add("a", "")
        with unittest.TestCase().assertRaises(DeliveryError) as raised:
            client.close()
        error = pickle.loads(pickle.dumps(raised.exception.__cause__))
        assert error.conflicts == [Conflict(Reading("a", call.id, {"tokens": "1"}, call.time, {}, 1), "outranked")]
        assert not isinstance(error, DeliveryError)
        assert all(it in str(error) for it in (call.id, "'a'", "revision 1", "greater revision", "new id"))
    """)
    assert done.stderr.count("conflict with what is stored") == 1
