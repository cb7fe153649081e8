"""URLs that fall silent, in the Python and TypeScript clients.

Invariant: a client's timeout outlasts the test, so a request that stays at a silent URL fails the test as a hang.
"""

import contextlib
import socket
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
from harness import WAIT_MAX_S, Driver, Proxy, Service, until
from test_reserve_python import UNAVAILABLE, passing, stored

Fault = Callable[[Callable[[], httpx.Response]], httpx.Response | None]
LIMIT = {"meter": "n", "max": 100}
# More requests than a test makes.
MANY = 1000
# For a call that is meant to miss its deadline.
SHORT_S = 0.3


@pytest.fixture(params=["python", "asyncio", "typescript"])
def client(request: pytest.FixtureRequest, launch: Callable[[str], Driver]) -> Driver:
    return launch(request.param)


@pytest.fixture(params=["memory", "spool"])
def storage(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, str]:
    return {"spool": str(tmp_path)} if request.param == "spool" else {}


@pytest.fixture
def silent() -> Iterator[Fault]:
    has_ended = threading.Event()
    yield lambda forward: has_ended.wait(2 * WAIT_MAX_S) and None
    has_ended.set()


def reserve(client: Driver, tenant: str = "a", estimate: int = 60, used: int = 1, **more: Any) -> str:
    given = {"estimate": {"n": estimate}, "used": {"n": used}, "limits": [LIMIT], "deadline": 2 * WAIT_MAX_S}
    return client("reserve", tenant, {**given, **more})


def miss_deadline(client: Driver) -> None:
    spend = {"tenant": "other", "id": "1", "values": {"n": 1}, "limits": [LIMIT]}
    assert client("spend", spend, SHORT_S)["status"] is None


def on_posts(proxy: Proxy, fault: Fault, *also_passing: str) -> None:
    """Let spends pass. A fault runs in the thread that has just recorded its request."""
    paths = threading.local()

    class Seen(list):
        def append(self, request: SimpleNamespace) -> None:
            paths.current = request.path
            super().append(request)

    proxy.seen = Seen()
    passing_paths = ("/spend", "/reserve", *also_passing)
    proxy.faults = [lambda forward: forward() if paths.current in passing_paths else fault(forward)] * MANY


def test_a_post_follows_the_spends_past_silent_urls(
    client: Driver, storage: dict[str, str], service: Service, proxy: Proxy, second: Proxy, silent: Fault
) -> None:
    with Proxy(service) as third:
        client.open(proxy, second, third, max_age=0, retry_for=0, **storage)
        proxy.faults, second.faults = [passing] + [silent] * MANY, [silent] * MANY
        assert reserve(client) == "served"
        until(lambda: len(proxy.seen) == 2)
        for _ in range(2):
            miss_deadline(client)
        assert client("flush") is None
        assert stored(service, "a") == [(0, {"n": "1"}, {})]


@pytest.mark.parametrize(
    ("call", "result"), [(["count", "a"], 0), (["void", "a", ["1"]], None), (["void_readings", "a", ["1"]], None)]
)
def test_a_request_does_not_stay_at_a_url_that_is_known_to_be_silent(
    client: Driver, proxy: Proxy, second: Proxy, silent: Fault, call: list[Any], result: object
) -> None:
    client.open(proxy, second)
    proxy.faults = [silent] * MANY
    miss_deadline(client)
    second.faults = [UNAVAILABLE]
    assert client(*call) == result


def test_a_slow_url_is_not_left_for_a_silent_one(client: Driver, proxy: Proxy, second: Proxy, silent: Fault) -> None:
    client.open(proxy, second, max_age=0)
    proxy.faults = [silent]
    miss_deadline(client)
    released = threading.Event()
    proxy.faults, second.faults = [silent] * MANY, [lambda forward: released.wait(WAIT_MAX_S) and forward(), silent]
    client("add", "a", "1")
    until(lambda: second.seen)
    # Longer than the patience of the post.
    assert client("spend", {"tenant": "b", "id": "1", "values": {"n": 1}, "limits": [LIMIT]}, 1.5)["status"] is None
    assert reserve(client, deadline=SHORT_S) == "SpendError"
    released.set()
    until(lambda: proxy.service.count("a") == 1)
    assert "/items" not in [it.path for it in proxy.seen]


def test_a_call_posts_its_settlements_where_they_are_answered(
    client: Driver, storage: dict[str, str], proxy: Proxy, second: Proxy, silent: Fault
) -> None:
    client.open(proxy, second, max_age=0, **storage)
    on_posts(proxy, silent)
    assert [reserve(client) for _ in range(3)] == ["served"] * 3


def test_a_call_does_not_wait_for_a_post_that_hangs_at_the_only_url(
    client: Driver, storage: dict[str, str], proxy: Proxy, silent: Fault
) -> None:
    client.open(proxy, max_age=0, **storage)
    proxy.faults = [passing, silent]
    assert reserve(client) == "served"
    until(lambda: len(proxy.seen) == 2)
    assert [reserve(client) for _ in range(2)] == ["served"] * 2


def test_a_call_is_undecided_if_no_url_takes_the_settlement(
    client: Driver, storage: dict[str, str], proxy: Proxy, second: Proxy, silent: Fault
) -> None:
    client.open(proxy, second, **storage)
    for it in proxy, second:
        on_posts(it, silent)
    assert [reserve(client), reserve(client, deadline=1.5)] == ["served", "SpendError"]
    proxy.faults = second.faults = []
    assert reserve(client) == "served"


def test_a_post_does_not_return_to_a_url_that_it_has_abandoned(
    client: Driver, proxy: Proxy, second: Proxy, silent: Fault
) -> None:
    client.open(proxy, second, retry_for=0)
    for it in proxy, second:
        on_posts(it, silent)
    # Longer than the patience at both URLs together.
    assert [reserve(client), reserve(client, deadline=3.5)] == ["served", "SpendError"]
    assert [sum(it.path.startswith("/readings") for it in url.seen) for url in (proxy, second)] == [1, 1]


def test_python_abandons_each_handshake_once(python: Callable[[str], object]) -> None:
    python("""
        import contextlib, socket
        timeouts = []
        def drop(address, timeout, **options):
            timeouts.append(round(timeout))
            raise socket.timeout
        socket.create_connection = drop
        with contextlib.suppress(RequestError):
            Client([url, url + "/other"], timeout=15, retry_for=0).count("a")
        assert timeouts == [1, 15, 15], timeouts
    """)


@pytest.mark.parametrize("phase", ["connect", "handshake", "write"])
def test_python_leaves_a_url_before_its_request_is_sent(python: Callable[[str], object], phase: str) -> None:
    with socket.socket() as deaf, contextlib.ExitStack() as stack:
        deaf.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        deaf.bind(("127.0.0.1", 0))
        deaf.listen(0 if phase == "connect" else 8)
        if phase == "connect":
            # A full backlog drops packets.
            stack.enter_context(socket.create_connection(deaf.getsockname()))
        first = f"{'https' if phase == 'handshake' else 'http'}://127.0.0.1:{deaf.getsockname()[1]}"
        python(f"""
            import socket
            connect = socket.create_connection
            def with_small_buffer(*args, **options):
                sock = connect(*args, **options)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16384)
                return sock
            socket.create_connection = with_small_buffer
            client = Client([{first!r}, url], timeout=3600, max_age=3600)
            client._transport._health[0].is_silent = True
            for id in range(1000):
                client.add("a", f"{{id:0500}}")
            assert client.count("a") == 1000
        """)
