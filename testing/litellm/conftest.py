"""The proxy that the tests share, because LiteLLM starts slowly.

Invariant: each test gets a running proxy, also after a test that has ended the proxy.
"""

import contextlib
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from gateway import BUDGETS, Gateway
from harness import WAIT_MAX_S, Proxy, Service
from provider import Provider


@pytest.fixture(scope="session")
def shared() -> Iterator[Gateway]:
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        service, provider = Service(directory), stack.enter_context(Provider())
        stack.callback(provider.shutdown)
        stack.callback(service.kill)
        headcount = stack.enter_context(Proxy(service))
        # The default backlog is too short for 40 spends at once.
        headcount.socket.listen(Provider.request_queue_size)
        gateway = Gateway(Path(directory, "proxy"), headcount, provider, BUDGETS)
        stack.callback(gateway.kill)
        yield gateway


@pytest.fixture
def gateway(shared: Gateway) -> Iterator[Gateway]:
    if not shared.is_running():
        # On a slow machine, LiteLLM needs longer than the default deadline to refuse 30 calls.
        shared.start(HEADCOUNT_DEADLINE_MS=str(WAIT_MAX_S * 1000))
    shared.provider.seen.clear()
    shared.provider.released = threading.Event()
    log_start = shared.log.stat().st_size
    yield shared
    shared.provider.released.set()
    print(shared.log.read_bytes()[log_start:].decode(errors="replace"))
