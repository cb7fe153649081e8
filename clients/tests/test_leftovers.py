"""Leftovers reach their own service with any key that allows them, and trouble no other call."""

import json
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from harness import PROGRAM, WAIT_MAX_S, Driver, Proxy, Service, answer, problem, run, spooled
from test_outages import DOWN, NEXT, Launch, every_language, leave, opened, scripting_languages

MAY = {"meter": "n", "from": "2025-05-01", "to": "2025-06-01"}


@pytest.fixture
def stranger() -> Iterator[Service]:
    with tempfile.TemporaryDirectory() as directory:
        service = Service(directory)
        try:
            service.start()
            yield service
        finally:
            service.kill()


def add_keys(service: Service, **tenants: str) -> list[str]:
    """Adds a key for each name, for the tenants with its prefix. The service's own client gets one for all."""
    keys = []
    for name, prefix in {"all": "", **tenants}.items():
        flags = ["--scope=read", "--scope=write", *["--prefix", prefix] * bool(prefix)]
        keys.append(run(PROGRAM, "key", "add", name, "--data-dir", service.data, *flags).stdout.strip())
    service.start()
    service.http.headers["Authorization"] = f"Bearer {keys[0]}"
    return keys[1:]


def leave_after_a_response(launch: Launch, name: str, proxy: Proxy, *items: tuple[str, str], **options: object) -> None:
    client = opened(launch, name, proxy, retry_for=0, **options)
    assert client("count", "a") == 0
    proxy.faults = list(DOWN)
    for item in items:
        client("add", *item)
    assert client.kept("close") == sorted(id for _, id in items)
    proxy.faults = []


def job(launch: Launch, name: str, proxy: Proxy, *items: tuple[str, str], **options: object) -> list[str]:
    """Runs a client that never flushes, and returns the ids that it has posted."""
    proxy.seen.clear()
    client = opened(launch, name, proxy, **options)
    # A Rust client tries leftovers only with a call.
    client("flush")
    for item in items:
        client("add", *item)
    client.stdin.close()
    assert client.wait(WAIT_MAX_S) == 0
    return sorted({json.loads(line)["id"] for seen in proxy.seen for line in seen.body.split()})


def reading(tenant: str, id: str) -> dict[str, object]:
    return {"tenant": tenant, "id": id, "time": 1746100800000, "values": {"n": 1}}


def folders(home: Path) -> list[Path]:
    return list(home.glob("**/headcount*/*"))


@every_language
def test_leftovers_wait_for_their_service_or_its_restored_copy(
    launch: Launch, name: str, proxy: Proxy, service: Service, stranger: Service, home: Path
) -> None:
    with service.restoring():
        leave_after_a_response(launch, name, proxy, ("a", "real"))
        proxy.service, proxy.seen = stranger, []
        for heir in name, NEXT[name]:
            client = opened(launch, heir, proxy)
            client("add", "a", "test")
            assert (client("flush"), client("flush"), client("count", "a")) == (None, None, 1)
            assert sum("service" in seen.query for seen in proxy.seen) == 1 + (heir != name)
            assert (client("erase", "a"), client("reopen", "a"), client("close")) == (None, True, None)
        assert spooled(home) == ["real"] and not any(b"real" in seen.body for seen in proxy.seen)
    proxy.service = service
    assert opened(launch, NEXT[name], proxy)("close") is None
    assert (service.count("a"), folders(home)) == (1, [])


@every_language
def test_a_service_that_replaces_another_during_a_delivery_gets_no_leftovers(
    launch: Launch, name: str, proxy: Proxy, stranger: Service, home: Path
) -> None:
    def then_replace(forward: Callable) -> object:
        response, proxy.service = forward(), stranger
        return response

    leave_after_a_response(launch, name, proxy, ("a", "real"))
    proxy.faults = [then_replace]
    assert opened(launch, name, proxy)("close") is None
    assert (stranger.count("a"), spooled(home)) == (0, ["real"])


@every_language
@pytest.mark.parametrize("has_keys", [False, True])
def test_a_client_spools_for_the_last_service_that_did_not_refuse_it(
    launch: Launch, name: str, proxy: Proxy, service: Service, stranger: Service, has_keys: bool
) -> None:
    if has_keys:
        stranger.require_key()
    client = opened(launch, name, proxy, retry_for=0)
    assert client("count", "a") == 0
    proxy.service = stranger
    assert client("count", "a") == ({"status": 401} if has_keys else 0)
    proxy.faults = list(DOWN)
    client("add", "a", "1")
    assert client.kept("close") == ["1"]
    proxy.faults, proxy.service = [], service
    assert (opened(launch, name, proxy)("close"), service.count("a")) == (None, int(has_keys))


@every_language
def test_the_next_key_delivers_what_it_allows_and_keeps_the_rest(
    launch: Launch, name: str, proxy: Proxy, service: Service, home: Path
) -> None:
    for_a, for_b = add_keys(service, a="a", b="b")
    leave(launch, name, proxy, ("a", "in an outage"), key="revoked")
    client = opened(launch, name, proxy, key="revoked")
    for tenant in "ab":
        client("add", tenant, f"401 of {tenant}")
    assert client.kept("close") == ["401 of a", "401 of b"]

    assert opened(launch, NEXT[name], proxy, key=for_a)("close") is None
    assert (service.count("a"), spooled(home)) == (2, ["401 of b"])
    assert opened(launch, name, proxy, key=for_b)("close") is None
    assert (service.count("b"), folders(home)) == (1, [])


@every_language
def test_what_a_test_left_without_a_service_reaches_no_service_with_keys(
    launch: Launch, name: str, proxy: Proxy, service: Service, home: Path
) -> None:
    [key] = add_keys(service, a="a")
    leave(launch, name, proxy, ("a", "of a test"))
    assert (opened(launch, name, proxy, key=key)("close"), spooled(home)) == (None, ["of a test"])


@every_language
def test_a_folder_that_lost_its_manifest_in_a_removal_is_delivered(
    launch: Launch, name: str, proxy: Proxy, service: Service, home: Path
) -> None:
    leave_after_a_response(launch, name, proxy, ("a", "1"))
    (folders(home)[0] / "spool.json").unlink()
    assert (opened(launch, name, proxy)("close"), service.count("a")) == (None, 1)


@every_language
def test_a_leftover_that_is_ahead_of_the_services_clock_stays(
    launch: Launch, name: str, proxy: Proxy, home: Path
) -> None:
    def behind(forward: Callable) -> object:
        receipt = {"accepted": 0, "errors": [{"index": 0, "detail": "ahead", "code": "time-ahead"}]}
        return answer(200, json=receipt)(forward) if proxy.seen[-1].body.strip() else forward()

    proxy.faults = list(DOWN)
    client = opened(launch, name, proxy, retry_for=0)
    client("add_reading", reading("a", "1"))
    assert client.kept("close") == ["1"]
    proxy.faults = [behind] * 100
    assert (opened(launch, name, proxy)("close"), spooled(home, "refused.*")) == (None, ["1"])


@scripting_languages
def test_every_read_raises_while_an_own_spool_keeps_its_items_for_a_key_that_may_not_write(
    launch: Launch, name: str, proxy: Proxy, service: Service, tmp_path: Path
) -> None:
    key = run(PROGRAM, "key", "add", "reader", "--data-dir", service.data, "--scope=read").stdout.strip()
    service.start()
    client = opened(launch, name, proxy, key=key, spool=str(tmp_path))
    client("add", "a", "1")
    assert [client("count", tenant) for tenant in "aba"] == [{"kept": ["1"]}, 0, {"kept": ["1"]}]


@every_language
def test_each_key_tries_a_forbidden_item_once(
    launch: Launch, name: str, proxy: Proxy, service: Service, home: Path
) -> None:
    for_a, for_b, for_c = add_keys(service, a="a", b="b", c="c")
    for number in range(4):
        posted = job(launch, name, proxy, (f"c{number}", str(number)), key=for_a)
        assert posted == [str(it) for it in range(max(number - 1, 0), number + 1)]
    turns = [(for_a, ["3"]), (for_b, list("0123")), (for_a, []), (for_b, [])]
    assert [job(launch, NEXT[name], proxy, key=key) for key, _ in turns] == [posted for _, posted in turns]
    assert spooled(home) == list("0123") and len(list(folders(home)[0].glob("refused.*"))) == 1
    assert job(launch, name, proxy, key=for_c) == list("0123")
    assert (service.count("c0"), folders(home)) == (1, [])


@scripting_languages
def test_an_own_spool_reports_a_forbidden_item_without_posting_it_again(
    launch: Launch, name: str, proxy: Proxy, service: Service, tmp_path: Path
) -> None:
    for_a, for_b = add_keys(service, a="a", b="b")
    assert job(launch, name, proxy, ("b", "1"), key=for_a, spool=str(tmp_path)) == ["1"]
    proxy.seen.clear()
    client = opened(launch, name, proxy, key=for_a, spool=str(tmp_path))
    assert (client("tenants", ""), client("close")) == ([], {"kept": ["1"]})
    assert not any(seen.body for seen in proxy.seen)
    assert job(launch, name, proxy, key=for_b, spool=str(tmp_path)) == ["1"] and service.count("b") == 1


@every_language
@pytest.mark.parametrize("outage", ["503", "silence", "503 for items"])
def test_close_waits_for_no_leftovers_that_the_service_does_not_take(
    launch: Launch, name: str, proxy: Proxy, home: Path, outage: str
) -> None:
    """`retry_for` and `timeout` are an hour."""
    leave(launch, name, proxy, ("a", "1"))
    has_ended = threading.Event()
    fault = {
        "503": answer(503, headers={"Retry-After": "3600"}),
        "silence": lambda forward: has_ended.wait(2 * WAIT_MAX_S) and None,
        "503 for items": lambda forward: answer(503)(forward) if proxy.seen[-1].body.strip() else forward(),
    }[outage]
    proxy.faults = [fault] * 10_000
    try:
        assert (opened(launch, name, proxy)("close"), spooled(home)) == (None, ["1"])
    finally:
        has_ended.set()


@pytest.fixture(params=["python", "asyncio", "typescript", "rust", "python spool", "typescript spool"])
def reader(request: pytest.FixtureRequest, launch: Launch, proxy: Proxy, tmp_path: Path) -> Callable[..., Driver]:
    name, *has_spool = request.param.split()
    spool = {"spool": str(tmp_path)} if has_spool else {}
    return lambda **options: opened(launch, name, proxy, **spool, **options)


def ids(result: dict[str, list]) -> list[str]:
    return [row[0] for row in result["undelivered"]]


def test_a_read_raises_only_what_its_answer_lacks_and_a_flush_the_rest(reader: Callable[..., Driver]) -> None:
    client = reader()
    assert client("erase", "erased") is None
    client("add_reading", reading("erased", "of erased"))
    client("add_reading", {**reading("a", "reading of a"), "time": 1000})
    client("add", "a", "item\nof a")
    client("add", "b", "item\nof b")
    client("add_reading", reading("b", "valid"))
    assert client("meter", "b", MAY)["total"] == "1"
    assert ids(client("count", "a")) == ["item\nof a"] and client("count", "a") == 0
    assert ids(client("meter_by_tenant", "", MAY)) == ["reading of a"]
    assert [row["total"] for row in client("meter_by_tenant", "", MAY)] == ["1"]
    assert (sorted(ids(client("flush"))), client("flush")) == (["item\nof b", "of erased"], None)


def test_a_forbidden_tenant_fails_no_list(reader: Callable[..., Driver], service: Service) -> None:
    client = reader(key=add_keys(service, a="a")[0])
    for tenant in "ab":
        client("add", tenant, tenant)
    assert [row["tenant"] for row in client("tenants", "")] == ["a"]
    assert client("flush") in ({"undelivered": [["b", False]]}, {"kept": ["b"]})


def test_an_outage_of_posts_fails_only_the_reads_that_lack_items(reader: Callable[..., Driver], proxy: Proxy) -> None:
    client = reader(retry_for=0)
    refuse = problem(401, "key-required")
    proxy.faults = [lambda forward: refuse(forward) if proxy.seen[-1].body else forward()] * 10_000
    client("add", "a", "1")
    assert (client("count", "b"), client("meter", "a", MAY)["total"]) == (0, "0")
    assert client.kept("count", "a") == ["1"]
    proxy.faults = []
    assert client("flush") is None


@pytest.mark.parametrize("end", ["client.close()", "pass"])
def test_python_leaves_no_folder_of_a_client_that_a_thread_created(python: Callable, home: Path, end: str) -> None:
    python(f"""
        import glob, os
        from concurrent.futures import ThreadPoolExecutor
        client.close()
        def work():
            client = Client(url, max_age=3600)
            client.add("a", 1)
            assert glob.glob(os.environ["XDG_STATE_HOME"] + "/headcount/*/items.*")
            {end}
        ThreadPoolExecutor().submit(work).result()
    """)
    assert folders(home) == []


def test_python_loads_certificates_only_for_https(python: Callable) -> None:
    python("""
        assert not client._transport._tls.get_ca_certs()
        assert Client([url, "https://127.0.0.1:1"])._transport._tls.get_ca_certs()
    """)


def test_typescript_lets_the_event_loop_turn_in_a_loop_with_synchronous_work(node: Callable, proxy: Proxy) -> None:
    node(f"""
        const patient = new Client("{proxy.url}", {{ maxAgeMs: 3.6e6 }});
        let hasSeenSignal = false, adds = 0;
        process.on("SIGINT", () => (hasSeenSignal = true)).kill(process.pid, "SIGINT");
        while (!hasSeenSignal && adds < 20) {{
          await patient.add("a", adds++);
          Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 30);
        }}
        assert.ok(hasSeenSignal);
    """)
