"""Connection pools that survive cancellation.

httpcore never reclaims the connection of a request that is cancelled at the wrong moment (encode/httpcore#1093). So
each request borrows a whole transport, which holds one connection.

Invariant: a transport is reused only after a complete response, and freeing a slot never waits.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Generic, TypeVar

import httpx

# The defaults of httpx. Further requests wait for a slot, until their timeout or deadline.
CONNECTIONS_MAX = 100
IDLE_MAX = 20

T = TypeVar("T")


class _Slots(Generic[T]):
    def __init__(self, new_transport: Callable[[], T]) -> None:
        self._new_transport = new_transport
        # Reentrant for signal handlers. No greenlet switches under this lock, which may predate gevent's patching.
        self._lock = threading.RLock()
        # One callback per request, in order of arrival. The first `CONNECTIONS_MAX` requests hold the slots.
        self._requests: list[Callable[[], object]] = []
        # The first transport imports modules and validates the proxy's URL.
        self._idle = [new_transport()]
        self._is_closed = False

    @contextlib.contextmanager
    def _queued(self, wake: Callable[[], object]) -> Iterator[bool]:
        """Yield whether the request has a slot. Otherwise `wake` announces the slot, perhaps more than once."""
        try:
            with self._lock:
                self._requests.append(wake)
                has_slot = len(self._requests) <= CONNECTIONS_MAX
            yield has_slot
        finally:
            with self._lock:
                if wake in self._requests:
                    self._requests.remove(wake)
                wake_next = self._requests[CONNECTIONS_MAX - 1] if len(self._requests) >= CONNECTIONS_MAX else None
            if wake_next:
                wake_next()

    def _borrow(self) -> T:
        with self._lock:
            if self._idle:
                return self._idle.pop()
        return self._new_transport()

    def _keep(self, transport: T) -> bool:
        with self._lock:
            if has_room := not self._is_closed and len(self._idle) < IDLE_MAX:
                self._idle.append(transport)
            return has_room

    def _shut(self) -> list[T]:
        """Return the idle transports for closing. A borrowed transport closes when its request ends."""
        with self._lock:
            idle, self._idle, self._is_closed = self._idle, [], True
            return idle


class Pool(_Slots[httpx.BaseTransport], httpx.BaseTransport):
    def handle_request(self, request: httpx.Request) -> httpx.Response:
        slot = threading.Event()
        with self._queued(slot.set) as has_slot:
            if not has_slot and not slot.wait(request.extensions["timeout"]["pool"]):
                raise httpx.PoolTimeout("all connections are busy")
            transport, is_kept = self._borrow(), False
            try:
                response = transport.handle_request(request)
                response.read()
                is_kept = self._keep(transport)
                return response
            finally:
                if not is_kept:
                    transport.close()

    def close(self) -> None:
        for transport in self._shut():
            transport.close()


class AsyncPool(_Slots[httpx.AsyncBaseTransport], httpx.AsyncBaseTransport):
    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        slot: asyncio.Future[None] = asyncio.Future()
        with self._queued(lambda: None if slot.done() else slot.set_result(None)) as has_slot:
            if not has_slot:
                # Before Python 3.12, `wait_for` can swallow a cancellation.
                await asyncio.wait([slot], timeout=request.extensions["timeout"]["pool"])
                if not slot.done():
                    raise httpx.PoolTimeout("all connections are busy")
            transport, is_kept = self._borrow(), False
            try:
                response = await transport.handle_async_request(request)
                await response.aread()
                is_kept = self._keep(transport)
                return response
            finally:
                if not is_kept:
                    await transport.aclose()

    async def aclose(self) -> None:
        # The stack closes the remaining transports after a cancellation too.
        async with contextlib.AsyncExitStack() as stack:
            for transport in self._shut():
                stack.push_async_callback(transport.aclose)
