"""How a Python program with a default client ends, with real signals.

Invariant: every `add` that has returned counts or is spooled, and the program ends as it would without a client.
"""

import contextlib
import json
import signal
import subprocess
import textwrap
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from harness import PYTHON, WAIT_MAX_S, Proxy, Service, answer, spooled, until
from test_reserve_python import stored

KILLED = -signal.SIGTERM
DOWN = [answer(503)] * 10_000
IDS = list("012")
PRELUDE = """
import asyncio, multiprocessing, os, signal, sys, threading, time
from signal import SIG_DFL, SIG_IGN, SIGTERM
from headcount import *
def new(**options): return Client(url, max_age=3600, **options)
def fill(client, tenant="a"):
    for id in "012": client.add(tenant, id)
def term(): os.kill(os.getpid(), SIGTERM)
"""

Program = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def program(app: Path, proxy: Proxy) -> Program:
    def run(code: str, status: int, *wrapper: str) -> subprocess.CompletedProcess[str]:
        line = [*wrapper, PYTHON, "-u", "-c", f"url = {proxy.url!r}{PRELUDE}{textwrap.dedent(code)}"]
        done = subprocess.run(line, cwd=app, capture_output=True, text=True, timeout=WAIT_MAX_S)
        assert done.returncode == status and "Traceback" not in done.stderr, done.stdout + done.stderr
        return done

    return run


@pytest.fixture
def hang() -> Iterator[Callable[[object], None]]:
    is_over = threading.Event()
    yield lambda _: is_over.wait(WAIT_MAX_S) and None
    is_over.set()


def posted(proxy: Proxy) -> list[str]:
    return sorted(json.loads(line)["tenant"] for seen in proxy.seen for line in seen.body.splitlines())


def test_sigterm_delivers_for_all_clients_settles_and_kills(
    program: Program, service: Service, home: Path, tmp_path: Path
) -> None:
    done = program(
        f"""
        fill(new())
        fill(own := new(spool={str(tmp_path)!r}), "spool")
        asyncio.run(AsyncClient(url, max_age=3600).add("async", 1))
        for tenant, client in ("memory", new()), ("file", own):
            client.reserve(tenant, {{"n": 9}}, limits=[Limit("n", 9)]).__enter__().add({{"n": 2}})
        term()
        print("survived")
        """,
        KILLED,
    )
    assert done.stdout == "" and [service.count(it) for it in ("a", "spool", "async")] == [3, 3, 1]
    assert stored(service, "memory") == stored(service, "file") == [(0, {"n": "2"}, {})]
    assert list(home.iterdir()) == []


def test_sigterm_waits_neither_for_a_hung_service_nor_for_each_client(
    program: Program, proxy: Proxy, home: Path, hang: Callable[[object], None]
) -> None:
    proxy.faults = [hang] * 1000
    done = program(
        """
        for _ in range(100):
            Client(url, max_age=0, timeout=3600, ssl_context=__import__("ssl").SSLContext(16)).add("a", "x")
        term()
        """,
        KILLED,
    )
    assert spooled(home) == ["x"] * 100 and f"kept in the spool {home}/state/headcount/" in done.stderr


def test_sigterm_retries_a_request_that_hangs(
    program: Program, proxy: Proxy, service: Service, tmp_path: Path, hang: Callable[[object], None]
) -> None:
    proxy.faults = [lambda forward: (tmp_path / "posted").touch() or hang(forward), answer(503)]
    program(
        f"""
        fill(new(batch_size=3, timeout=3600))
        while not os.path.exists({str(tmp_path / "posted")!r}): time.sleep(0.01)
        term()
        """,
        KILLED,
    )
    assert service.count("a") == 3


def test_a_loss_at_sigterm_is_logged(program: Program, proxy: Proxy, home: Path) -> None:
    proxy.faults = [answer(401)] * 1000
    code = f"os.environ.update(XDG_STATE_HOME='/dev/null', TMPDIR='{home}/missing'); fill(new()); term()"
    assert "lost at SIGTERM: 3 item(s)" in program(code, KILLED).stderr


def test_a_signal_at_any_line_of_add_loses_nothing(program: Program, service: Service) -> None:
    done = program(
        """
        client = new()
        for stop in range(1, 1000):
            if os.fork() == 0:
                fill(client, f"t{stop}")
                def trace(frame, event, _, lines=iter(range(1, 1000))):
                    if "headcount" in frame.f_code.co_filename and next(lines) == stop:
                        term()
                    return trace
                sys.settrace(trace)
                client.add("other", stop)
                os._exit(0)
            if (status := os.wait()[1]) == 0:
                break
            assert status == SIGTERM
        print(stop)
        """,
        0,
    )
    stops = range(1, int(done.stdout))
    assert len(stops) > 20 and {service.count(f"t{stop}") for stop in stops} == {3}


def test_threads_that_go_on_adding_lose_nothing(program: Program, service: Service, home: Path) -> None:
    done = program(
        """
        client, is_busy = Client(url), threading.Event()
        def work():
            for id in range(10**9):
                client.add("a", id)
                os.write(1, b".")
                if id == 500: is_busy.set()
        threading.Thread(target=work).start()
        is_busy.wait()
        term()
        """,
        KILLED,
    )
    assert service.count("a") - len(done.stdout) in (0, 1) and spooled(home) == []


HANDLERS = {
    "plain": "signal.signal(SIGTERM, lambda *_: print('handled'))",
    "chaining": """
def handle(*args):
    print("handled")
    if callable(previous): previous(*args)
previous = signal.signal(SIGTERM, handle)""",
    "polite": "if signal.getsignal(SIGTERM) is SIG_DFL: signal.signal(SIGTERM, lambda *_: print('handled'))",
    "ignoring": "signal.signal(SIGTERM, SIG_IGN); print('handled')",
    "in C": "import faulthandler; faulthandler.register(SIGTERM, open(os.devnull, 'w')); print('handled')",
    "asyncio": """
loop = asyncio.new_event_loop()
loop.add_signal_handler(SIGTERM, lambda: (print("handled"), loop.stop()))
def term(): os.kill(os.getpid(), SIGTERM); loop.run_forever()""",
}


@pytest.mark.parametrize("handler", HANDLERS)
@pytest.mark.parametrize("is_first", [False, True])
def test_a_handler_of_the_program_is_not_disturbed(
    program: Program, service: Service, home: Path, handler: str, is_first: bool
) -> None:
    steps = [HANDLERS[handler], "fill(client := new())"][:: 1 if is_first else -1]
    done = program("\n".join([*steps, "term()", "client.add('a', 'later')"]), 0)
    assert (done.stdout, service.count("a"), spooled(home)) == ("handled\n", 4, [])


@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize(
    ("end", "status"),
    [
        ("os._exit(7)", 7),
        ("signal.signal(SIGTERM, previous); term()", KILLED),
        ("previous(*args) if callable(previous) else (signal.signal(SIGTERM, SIG_DFL), term())", KILLED),
    ],
)
def test_a_handler_that_skips_the_exit_hooks_loses_nothing(
    program: Program, service: Service, home: Path, is_first: bool, end: str, status: int
) -> None:
    steps = [f"def handle(*args): {end}\nprevious = signal.signal(SIGTERM, handle)", "fill(new())"]
    program("\n".join([*steps[:: 1 if is_first else -1], "term()"]), status)
    assert spooled(home) == IDS
    program("Client(url).close()", 0)
    assert (service.count("a"), spooled(home)) == (3, [])


def test_a_client_of_a_thread_writes_ahead_and_reads_as_ever(program: Program, proxy: Proxy, home: Path) -> None:
    program(
        """
        def work():
            fill(client := new(), "delivered")
            new().close()
            assert client.count("delivered") == 3
            fill(client)
            term()
        threading.Thread(target=work).start()
        time.sleep(3600)
        """,
        KILLED,
    )
    assert spooled(home) == IDS and posted(proxy) == ["delivered"] * 3
    assert proxy.seen[-1].tokens and "consistency" not in proxy.seen[-1].query


def test_an_unusable_default_spool_fails_no_add(program: Program, service: Service, home: Path) -> None:
    code = f"""
        os.environ.update(XDG_STATE_HOME="/dev/null", TMPDIR="{home}/missing")
        signal.signal(SIGTERM, SIG_IGN)
        fill(new())
    """
    assert program(code, 0).stderr.count("wait only in memory") == 1 and service.count("a") == 3


def test_an_erasure_reaches_what_is_written_ahead(program: Program, proxy: Proxy, home: Path) -> None:
    proxy.faults = [lambda forward: answer(401)(forward) if proxy.seen[-1].path == "/items" else forward()] * 1000
    code = "signal.signal(SIGTERM, SIG_IGN); fill(c := new()); c.add('b', 'stays'); c.erase('a'); os._exit(0)"
    program(code, 0)
    assert spooled(home) == ["stays"]


def test_pid_1_lives_on_with_a_working_client(program: Program, service: Service, home: Path) -> None:
    program(
        """
        assert os.getpid() == 1
        fill(client := new())
        with client.reserve("open", {"n": 9}, limits=[Limit("n", 9)]) as call:
            term()
            while client.count("a", flush=False) < 3: time.sleep(0.01)
            call.add({"n": 2})
        assert client.meter("open", "n", "2025-01-01").total == 2
        client.add("a", "later")
        os._exit(7)
        """,
        7,
        *("unshare", "--map-root-user", "--pid", "--fork", "--kill-child"),
    )
    assert (service.count("a"), spooled(home)) == (3, ["later"])


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_a_terminated_pool_delivers_and_leaves_the_items_of_its_parent(
    app: Path, proxy: Proxy, service: Service, tmp_path: Path, method: str
) -> None:
    code = f"""
        client = new()
        def work(tenant): fill(client, tenant)
        if __name__ == "__main__":
            fill(client, "parent")
            with multiprocessing.get_context({method!r}).Pool(2) as pool:
                pool.map(work, "abcd", 1)
    """
    script = tmp_path / "pool.py"
    script.write_text(f"import sys; sys.path.append('{app}'); url = {proxy.url!r}{PRELUDE}{textwrap.dedent(code)}")
    subprocess.run([PYTHON, script], check=True, timeout=WAIT_MAX_S)
    assert [service.count(it) for it in ("parent", *"abcd")] == [3] * 5 and posted(proxy).count("parent") == 3


def test_a_child_that_is_terminated_at_once_ends(program: Program) -> None:
    program(
        """
        client = new()
        for _ in range(50):
            if (child := os.fork()) == 0:
                time.sleep(3600)
            os.kill(child, SIGTERM)
            assert os.wait()[1] == SIGTERM
        """,
        0,
    )


@pytest.mark.parametrize("order", ["client = new()\nif os.fork() == 0:", "if os.fork() == 0:\n    client = new()"])
def test_a_worker_that_skips_the_exit_hooks_loses_nothing(program: Program, service: Service, order: str) -> None:
    program(f"{order}\n    fill(client); os._exit(0)\nos.wait(); Client(url).close()", 0)
    assert service.count("a") == 3


def test_a_worker_that_imports_the_client_after_its_fork_writes_ahead(app: Path, proxy: Proxy, home: Path) -> None:
    add = f"__import__('headcount').Client('{proxy.url}', max_age=3600).add('a', 1)"
    code = f"import os; os.wait() if os.fork() else ({add}, os._exit(0))"
    subprocess.run([PYTHON, "-c", code], cwd=app, check=True, timeout=WAIT_MAX_S)
    assert spooled(home) == ["1"]


def test_close_gives_the_signal_back(program: Program) -> None:
    done = program(
        """
        def is_caught():
            mask = next(line for line in open("/proc/self/status") if line.startswith("SigCgt")).split()[1]
            return int(mask, 16) >> SIGTERM - 1 & 1
        first, second = new(), new()
        for client in first, second:
            client.close()
            print(is_caught())
        """,
        0,
    )
    assert done.stdout.split() == ["1", "0"]


def test_neither_close_nor_a_fork_removes_a_later_handler_in_c(program: Program) -> None:
    done = program(
        """
        client = new()
        __import__("faulthandler").register(SIGTERM, open(os.devnull, "w"))
        if os.fork() == 0:
            term()
            os._exit(0)
        client.close()
        term()
        print(os.wait()[1])
        """,
        0,
    )
    assert done.stdout == "0\n"


def test_an_exit_that_is_cut_short_in_an_outage_loses_nothing(app: Path, proxy: Proxy, home: Path) -> None:
    proxy.faults = list(DOWN)
    code = f"url = {proxy.url!r}{PRELUDE}fill(new(retry_for=3600))"
    with subprocess.Popen([PYTHON, "-c", code], cwd=app) as process, contextlib.ExitStack() as stack:
        stack.callback(process.kill)
        until(lambda: len(proxy.seen) > 1)
    assert spooled(home) == IDS


def test_ctrl_c_during_the_last_request_loses_nothing(
    app: Path, proxy: Proxy, home: Path, hang: Callable[[object], None]
) -> None:
    proxy.faults = [hang]
    code = f"url = {proxy.url!r}{PRELUDE}signal.signal(2, signal.default_int_handler); fill(new(timeout=3600))"
    with subprocess.Popen([PYTHON, "-c", code], cwd=app) as process, contextlib.ExitStack() as stack:
        stack.callback(process.kill)
        until(lambda: proxy.seen)
        process.send_signal(signal.SIGINT)
        process.wait(WAIT_MAX_S)
    assert spooled(home) == IDS


@pytest.mark.parametrize("options", ["", "spool=os.environ['TMPDIR'] + '/own'"])
def test_a_client_that_never_flushes_finds_what_is_left_later(program: Program, options: str) -> None:
    program(
        f"""
        sys.modules["headcount._heir"].LOOK_S = 0
        client = Client(url, {options})
        if os.fork() == 0:
            fill(new())
            os._exit(0)
        os.wait()
        client.add("b", 1)
        while client.count("a", flush=False) < 3: time.sleep(0.01)
        """,
        0,
    )


def test_gevent_delivers_at_sigterm(app: Path, proxy: Proxy, service: Service) -> None:
    code = f"""import gevent.monkey; gevent.monkey.patch_all(); url = {proxy.url!r}{PRELUDE}
fill(new())
gevent.get_hub().loop.run_callback(term)
time.sleep(3600)"""
    assert subprocess.run([PYTHON, "-c", code], cwd=app, timeout=WAIT_MAX_S).returncode == KILLED
    assert service.count("a") == 3
