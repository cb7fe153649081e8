"""Connects blocking calls to a name whose first address drops packets. Async calls get that from anyio.

Invariant: all addresses together take one timeout at most, and an address that has no rival has all of it.
"""

from __future__ import annotations

import socket
import ssl
import time
from collections import deque
from collections.abc import Iterable

import httpcore
import httpx

# The first turn of an address, as long as the connection attempt delay of RFC 8305. Each further turn is twice as
# long, so an address that is only slow connects too.
ADDRESS_TURN_S = 0.25


class Backend(httpcore.SyncBackend):
    """The base class waits the whole timeout at each address."""

    def connect_tcp(
        self,
        host: str,
        port: int,
        timeout: float | None = None,
        local_address: str | None = None,
        socket_options: Iterable[httpcore.SOCKET_OPTION] | None = None,
    ) -> httpcore.NetworkStream:
        turns = deque((address, ADDRESS_TURN_S) for address in _resolve(host, port))
        start, left = time.monotonic(), timeout
        while True:
            address, turn = turns.popleft()
            is_last = not turns or (left is not None and left <= turn)
            try:
                return super().connect_tcp(address, port, left if is_last else turn, local_address, socket_options)
            except httpcore.ConnectTimeout:
                if is_last:
                    raise
                turns.append((address, 2 * turn))
            except httpcore.ConnectError:
                if not turns:
                    raise
            if timeout is not None and (left := start + timeout - time.monotonic()) <= 0:
                raise httpcore.ConnectTimeout("timed out")


def transport(tls: ssl.SSLContext, proxy: str | None) -> httpx.HTTPTransport:
    """Return a transport that connects with `Backend`, to the proxy if there is one."""
    transport = httpx.HTTPTransport(verify=tls, proxy=proxy, trust_env=False)
    # httpx has no parameter for this. A release with other insides connects in its own way.
    if pool := getattr(transport, "_pool", None):
        pool._network_backend = Backend()
    return transport


def _resolve(host: str, port: int) -> list[str]:
    try:
        found = socket.getaddrinfo(host, port, 0, socket.SOCK_STREAM)
    except OSError as error:
        raise httpcore.ConnectError(error) from error
    if not found:
        raise httpcore.ConnectError(f"{host} has no address")
    # A link-local IPv6 address needs its scope.
    return list(dict.fromkeys(f"{it[0]}%{it[3]}" if len(it) == 4 and it[3] else str(it[0]) for *_, it in found))
