"""Cancelled calls cost the Python client neither a slot of its pool nor a socket.

Invariant: calls are cancelled after a number of turns of the event loop, so the machine's speed decides no result.
"""

import textwrap
from collections.abc import Callable
from pathlib import Path

import pytest
from harness import PYTHON, run

Script = Callable[..., object]

COMMON = """
import asyncio, contextlib, gc, socket, time
from headcount import *
CONNECTIONS_MAX, IDLE_MAX, WAIT_MAX_S = 100, 20, 60
BODY = b'{"exact": true, "count": 7, "accepted": 1, "erased": true, "token": "t"}'
RESPONSE = b"HTTP/1.1 200 OK\\r\\nContent-Length: %d\\r\\n\\r\\n%s" % (len(BODY), BODY)
listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
address = "127.0.0.1:%d" % listener.getsockname()[1]
# The server's end of each connection that the client has not closed. The server answers no TLS handshake.
connections, is_answering = set(), True
# The collector would hide a leak.
gc.disable()
"""
ASYNCIO = """
class Server(asyncio.Protocol):
    def connection_made(self, transport):
        self.transport = transport
        connections.add(self)
    def data_received(self, data):
        if is_answering and b" HTTP/1.1" in data:
            self.transport.write(RESPONSE)
    def connection_lost(self, error):
        connections.remove(self)
async def turns(count):
    for _ in range(count):
        await asyncio.sleep(0)
async def until(condition):
    end = time.monotonic() + WAIT_MAX_S
    while not condition():
        assert time.monotonic() < end, f"{len(connections)} connections"
        await asyncio.sleep(0.01)
loop = asyncio.new_event_loop()
loop.run_until_complete(loop.create_server(Server, sock=listener, backlog=1024))
"""
GEVENT = """
import gevent.server
def serve(connection, _):
    connections.add(connection)
    with contextlib.suppress(ConnectionError):
        while data := connection.recv(65536):
            if is_answering and b" HTTP/1.1" in data:
                connection.sendall(RESPONSE)
    connections.remove(connection)
def until(condition):
    with gevent.Timeout(WAIT_MAX_S):
        while not condition():
            gevent.sleep(0.01)
gevent.server.StreamServer(listener, serve).start()
"""


@pytest.fixture
def in_asyncio(app: Path) -> Script:
    end = "loop.run_until_complete(main())"
    return lambda code: run(PYTHON, "-c", COMMON + ASYNCIO + textwrap.dedent(code) + end, cwd=app)


@pytest.fixture
def in_gevent(app: Path) -> Script:
    patch = "import gevent.monkey; gevent.monkey.patch_all()"
    return lambda code: run(PYTHON, "-c", patch + COMMON + GEVENT + textwrap.dedent(code), cwd=app)


@pytest.mark.parametrize(
    ("call", "interrupt"),
    [("count(1, deadline=1000)", "skipped += 1000"), ("count(1)", "task.cancel()"), ("erase(1)", "task.cancel()")],
)
def test_asyncio_keeps_its_whole_pool(in_asyncio: Script, call: str, interrupt: str) -> None:
    in_asyncio(f"""
        real, skipped = time.monotonic, 0
        time.monotonic = lambda: real() + skipped
        async def main():
            global skipped, is_answering
            client = AsyncClient("http://" + address, timeout=3600)
            for count in [*range(40), *range(40, 0, -1)]:
                task = asyncio.create_task(client.{call})
                await turns(count)
                # Repeated, so that the cleanup is interrupted too.
                while not task.done():
                    {interrupt}
                    await turns(1)
                assert task.cancelled() or isinstance(task.exception(), (type(None), DeadlineError))
            await until(lambda: len(connections) <= 1)

            is_answering = False
            tasks = [asyncio.create_task(client.{call}) for _ in range(2 * CONNECTIONS_MAX)]
            await until(lambda: len(connections) == CONNECTIONS_MAX)
            for task in tasks:
                {interrupt}
            await asyncio.gather(*tasks, return_exceptions=True)
            await until(lambda: not connections)

            tasks = [asyncio.create_task(client.count("a")) for _ in range(CONNECTIONS_MAX + 5)]
            await until(lambda: len(connections) == CONNECTIONS_MAX)
            is_answering = True
            for task in tasks[:CONNECTIONS_MAX]:
                task.cancel()
            assert await asyncio.gather(*tasks[CONNECTIONS_MAX:]) == [7] * 5
            await asyncio.gather(*[client.count("a") for _ in range(2 * IDLE_MAX)])
            await until(lambda: len(connections) <= IDLE_MAX)
            await client.aclose()
            await until(lambda: not connections)
    """)


def test_asyncio_closes_a_cancelled_handshake(in_asyncio: Script) -> None:
    in_asyncio("""
        async def main():
            client = AsyncClient("https://" + address, timeout=3600)
            task = asyncio.create_task(client.count("a"))
            await until(lambda: connections)
            await turns(40)
            task.cancel()
            await until(lambda: not connections)
    """)


@pytest.mark.parametrize(("scheme", "call"), [("http", "count(1)"), ("http", "void(1, 2)"), ("https", "count(1)")])
def test_gevent_keeps_its_whole_pool(in_gevent: Script, scheme: str, call: str) -> None:
    in_gevent(f"""
        client = Client("{scheme}://" + address, timeout=3600)
        def call():
            with contextlib.suppress(gevent.Timeout):
                client.{call}
        is_answering = False
        for _ in range(2):
            calls = [gevent.spawn(call) for _ in range(2 * CONNECTIONS_MAX)]
            until(lambda: len(connections) == CONNECTIONS_MAX)
            gevent.killall(calls, gevent.Timeout)
            until(lambda: not connections)
        if "{scheme}" == "http":
            is_answering = True
            gevent.joinall([gevent.spawn(call) for _ in range(CONNECTIONS_MAX + 5)], raise_error=True)
            until(lambda: len(connections) <= IDLE_MAX)
            client.close()
            until(lambda: not connections)
    """)
