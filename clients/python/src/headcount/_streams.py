"""Connections that tell a request which address it uses, and keep to its deadline.

Invariant: no call outlasts the deadline, however slowly a response trickles in.
"""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

import httpcore

from ._deadline import NO_DEADLINE, Deadline


@dataclass
class Attempt:
    """A request at one URL."""

    deadline: Deadline = NO_DEADLINE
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


# httpx passes nothing from a request to its connection.
current: ContextVar[Attempt] = ContextVar("attempt")


def _use(address: str) -> Attempt:
    attempt = current.get()
    attempt.address = address
    return attempt


class Stream(httpcore.NetworkStream):
    def __init__(self, inner: httpcore.NetworkStream, address: str) -> None:
        self._inner = inner
        self.address = address

    def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        return self._inner.read(max_bytes, _use(self.address).deadline.cap(timeout))

    def write(self, buffer: bytes, timeout: float | None = None) -> None:
        current.get().has_written = True
        self._inner.write(buffer, _use(self.address).deadline.cap(timeout))

    def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> Stream:
        try:
            limit = _use(self.address).deadline.cap(timeout)
            return Stream(self._inner.start_tls(ssl_context, server_hostname, limit), self.address)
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
