"""Connections that tell a request which address it uses, and keep to its deadline and its patience.

Invariant: no call outlasts the deadline, however slowly a response trickles in.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

import httpcore

from ._deadline import NO_DEADLINE, Deadline
from ._silence import SILENCE_POLL_S, Abandoned, Patience

T = TypeVar("T")


@dataclass
class Attempt:
    """A request at one URL."""

    deadline: Deadline = NO_DEADLINE
    # None if the request stays at its URL until the timeout.
    patience: Patience | None = None
    # The address that it waits for.
    address: str | None = None
    # Those that it has waited for in vain.
    hung: list[str] = field(default_factory=list)
    # Whether any bytes may have left.
    has_written: bool = False

    @contextlib.contextmanager
    def connecting(self, address: str) -> Iterator[None]:
        """Blame an address for a deadline that passes meanwhile. Otherwise its rivals have their turns anyway."""
        self.address = address
        try:
            yield
        except (httpcore.ConnectTimeout, httpcore.ConnectError):
            if not self.deadline.is_within(0):
                self.address = None
            raise

    @contextlib.contextmanager
    def handshaking(self, timeout: float | None) -> Iterator[float | None]:
        """Yield the timeout of a blocking handshake, which cannot be resumed to look for silence meanwhile.

        Nothing has been sent yet, so a slow handshake is reason enough to try another URL.
        """
        patience = self.patience
        if not (patience and timeout and patience.seconds < timeout and patience.has_alternative()):
            yield timeout
            return
        try:
            yield patience.seconds
        except httpcore.ConnectTimeout:
            if self.deadline.is_within(0):
                raise
            raise Abandoned from None

    def polling(self, operation: Callable[[float | None], T], timeout: float | None) -> T:
        """Run a blocking operation that may be repeated after its timeout, and look for silence meanwhile."""
        if self.patience is None or timeout is None:
            return operation(self.deadline.cap(timeout))
        left, end = timeout, time.monotonic() + timeout
        while True:
            try:
                return operation(self.deadline.cap(min(left, SILENCE_POLL_S)))
            except (httpcore.ReadTimeout, httpcore.WriteTimeout):
                if (left := end - time.monotonic()) <= 0 or self.deadline.is_within(0):
                    raise
            if self.patience.is_over():
                raise Abandoned


# httpx passes nothing from a request to its connection.
current: ContextVar[Attempt] = ContextVar("attempt")


def _use(address: str) -> Attempt:
    attempt = current.get()
    attempt.address = address
    return attempt


def _send(sock: socket.socket, data: memoryview, timeout: float | None) -> int:
    try:
        sock.settimeout(timeout)
        return sock.send(data)
    except socket.timeout as error:
        raise httpcore.WriteTimeout(error) from error
    except OSError as error:
        raise httpcore.WriteError(error) from error


class Stream(httpcore.NetworkStream):
    def __init__(self, inner: httpcore.NetworkStream, address: str, tls_layers: int = 0) -> None:
        self._inner = inner
        self._tls_layers = tls_layers
        self.address = address

    def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        return _use(self.address).polling(partial(self._inner.read, max_bytes), timeout)

    def write(self, buffer: bytes, timeout: float | None = None) -> None:
        attempt = _use(self.address)
        attempt.has_written = True
        # Through an HTTPS proxy, the socket has only the outer layer of TLS.
        if attempt.patience is None or self._tls_layers > 1:
            self._inner.write(buffer, attempt.deadline.cap(timeout))
            return
        # After a timeout, httpcore does not tell how much it has sent.
        sock, rest = self._inner.get_extra_info("socket"), memoryview(buffer)
        while rest:
            rest = rest[attempt.polling(partial(_send, sock, rest), timeout) :]

    def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> Stream:
        attempt = _use(self.address)
        try:
            with attempt.handshaking(timeout) as limit:
                inner = self._inner.start_tls(ssl_context, server_hostname, attempt.deadline.cap(limit))
            return Stream(inner, self.address, self._tls_layers + 1)
        except BaseException:
            # httpcore leaves the socket of a cancelled handshake open.
            self.close()
            raise

    def close(self) -> None:
        self._inner.close()

    def get_extra_info(self, info: str) -> Any:
        return self._inner.get_extra_info(info)


class AsyncStream(httpcore.AsyncNetworkStream):
    def __init__(self, inner: httpcore.AsyncNetworkStream, address: str) -> None:
        self._inner = inner
        self.address = address

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        return await self._inner.read(max_bytes, _use(self.address).deadline.cap(timeout))

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        current.get().has_written = True
        await self._inner.write(buffer, _use(self.address).deadline.cap(timeout))

    async def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> AsyncStream:
        try:
            limit = _use(self.address).deadline.cap(timeout)
            return AsyncStream(await self._inner.start_tls(ssl_context, server_hostname, limit), self.address)
        except BaseException:
            # httpcore leaves the socket of a cancelled handshake open.
            await self.aclose()
            raise

    async def aclose(self) -> None:
        await self._inner.aclose()

    def get_extra_info(self, info: str) -> Any:
        return self._inner.get_extra_info(info)
