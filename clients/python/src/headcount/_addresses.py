"""Connects to a name of which some addresses drop packets, or accept and then hang.

Invariant: connecting to all addresses together takes one timeout at most, and an address that has no rival has all of
it. An address that has failed a request comes last in later ones.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import ssl
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any

import httpcore
import httpx

from ._deadline import Deadline
from ._streams import AsyncStream, Attempt, Stream, current

# The first turn of an address, as long as the connection attempt delay of RFC 8305. Each further turn is twice as
# long, so an address that is only slow connects too.
ADDRESS_TURN_S = 0.25
# How many addresses may hang, each for a whole timeout, before an attempt fails.
HANGS_MAX = 4
# How many failed addresses of a URL are remembered.
SUSPECTS_MAX = 32


class Addresses:
    """The order in which the addresses of one URL are tried."""

    def __init__(self) -> None:
        # The latest failure is last. Threads share it without a lock: a race costs one attempt at a worse address.
        self.suspects: list[str] = []
        self.known: list[str] = []

    def order(self, found: list[str]) -> list[str]:
        self.known = found
        ranks = {address: rank for rank, address in enumerate(self.suspects)}
        hung = current.get().hung
        return sorted([it for it in found if it not in hung] or found, key=lambda it: ranks.get(it, -1))

    @contextlib.contextmanager
    def watching(self, attempt: Attempt) -> Iterator[None]:
        """Surround a request. It ends without an error if its address has hung, and another should get a turn."""
        attempt.address = None
        token = current.set(attempt)
        try:
            yield
        except BaseException as error:
            if (address := attempt.address) is None:
                raise
            self.suspects = [*(it for it in self.suspects if it != address), address][-SUSPECTS_MAX:]
            attempt.hung.append(address)
            has_rival = len(attempt.hung) < HANGS_MAX and not set(self.known) <= set(attempt.hung)
            if not (has_rival and isinstance(error, httpx.TimeoutException)) or attempt.deadline.is_within(0):
                raise
        finally:
            current.reset(token)


class _Turns:
    """Yields each address with the time that it has to connect."""

    def __init__(self, addresses: list[str], timeout: float | None) -> None:
        self._turns = deque((address, ADDRESS_TURN_S) for address in addresses)
        self._timeout = timeout

    def __iter__(self) -> Iterator[tuple[str, float | None]]:
        start, left = time.monotonic(), self._timeout
        while left is None or left > 0:
            address, turn = self._turn = self._turns.popleft()
            self._is_last = not self._turns or (left is not None and left <= turn)
            yield address, left if self._is_last else turn
            if self._timeout is not None:
                left = start + self._timeout - time.monotonic()

    @contextlib.contextmanager
    def failing_over(self) -> Iterator[None]:
        try:
            yield
        except httpcore.ConnectTimeout:
            if self._is_last:
                raise
            address, turn = self._turn
            self._turns.append((address, 2 * turn))
        except httpcore.ConnectError:
            if not self._turns:
                raise


class Backend(httpcore.SyncBackend):
    """The base class waits the whole timeout at each address."""

    def __init__(self, addresses: Addresses) -> None:
        self._addresses = addresses

    def connect_tcp(
        self,
        host: str,
        port: int,
        timeout: float | None = None,
        local_address: str | None = None,
        socket_options: Iterable[httpcore.SOCKET_OPTION] | None = None,
    ) -> httpcore.NetworkStream:
        attempt = current.get()
        addresses = self._addresses.order(_resolve_by(attempt.deadline, host, port))
        with attempt.handshaking(timeout) as total:
            turns = _Turns(addresses, total)
            for address, turn in turns:
                limit = attempt.deadline.cap(turn)
                with turns.failing_over(), attempt.connecting(address):
                    return Stream(super().connect_tcp(address, port, limit, local_address, socket_options), address)
            raise httpcore.ConnectTimeout("timed out")


class AsyncBackend(httpcore.AsyncNetworkBackend):
    """The backend of anyio always prefers the same address."""

    def __init__(self, addresses: Addresses, inner: httpcore.AsyncNetworkBackend) -> None:
        self._addresses = addresses
        self._inner = inner

    async def connect_tcp(
        self,
        host: str,
        port: int,
        timeout: float | None = None,
        local_address: str | None = None,
        socket_options: Iterable[httpcore.SOCKET_OPTION] | None = None,
    ) -> httpcore.AsyncNetworkStream:
        turns = _Turns(self._addresses.order(await _aresolve(host, port, timeout)), timeout)
        for address, turn in turns:
            with turns.failing_over(), current.get().connecting(address):
                stream = await self._inner.connect_tcp(address, port, turn, local_address, socket_options)
                return AsyncStream(stream, address)
        raise httpcore.ConnectTimeout("timed out")

    async def sleep(self, seconds: float) -> None:
        await self._inner.sleep(seconds)


def transport(addresses: Addresses, tls: ssl.SSLContext, proxy: str | None) -> httpx.HTTPTransport:
    """Return a transport that connects with `Backend`, to the proxy if there is one."""
    transport = httpx.HTTPTransport(verify=tls, proxy=proxy, trust_env=False)
    # httpx has no parameter for this. A release with other insides connects in its own way.
    if pool := getattr(transport, "_pool", None):
        pool._network_backend = Backend(addresses)
    return transport


def async_transport(addresses: Addresses, tls: ssl.SSLContext, proxy: str | None) -> httpx.AsyncHTTPTransport:
    transport = httpx.AsyncHTTPTransport(verify=tls, proxy=proxy, trust_env=False)
    if (pool := getattr(transport, "_pool", None)) and (inner := getattr(pool, "_network_backend", None)):
        pool._network_backend = AsyncBackend(addresses, inner)
    return transport


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _resolve_by(deadline: Deadline, host: str, port: int) -> list[str]:
    """The resolver has no timeout, so a read with a deadline leaves it to a thread."""
    if not deadline.is_set or _is_address(host):
        return _resolve(host, port)
    found: list[str] = []
    errors: list[Exception] = []

    def resolve() -> None:
        try:
            found.extend(_resolve(host, port))
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=resolve, name="headcount-resolver", daemon=True)
    try:
        thread.start()
    except RuntimeError:
        return _resolve(host, port)
    while thread.is_alive():
        thread.join(deadline.cap())
    if errors:
        raise errors[0]
    return found


def _resolve(host: str, port: int) -> list[str]:
    try:
        return _listed(host, socket.getaddrinfo(host, port, 0, socket.SOCK_STREAM))
    except OSError as error:
        raise httpcore.ConnectError(error) from error


async def _aresolve(host: str, port: int, timeout: float | None) -> list[str]:
    if _is_address(host):
        return [host]
    try:
        found = asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        return _listed(host, await asyncio.wait_for(found, timeout))
    except asyncio.TimeoutError:
        raise httpcore.ConnectTimeout("timed out") from None
    except OSError as error:
        raise httpcore.ConnectError(error) from error


def _listed(host: str, found: list[Any]) -> list[str]:
    if not found:
        raise httpcore.ConnectError(f"{host} has no address")
    # A link-local IPv6 address needs its scope.
    return list(dict.fromkeys(f"{it[0]}%{it[3]}" if len(it) == 4 and it[3] else str(it[0]) for *_, it in found))
