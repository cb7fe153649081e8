"""How each URL is reached: its credentials, and the proxy that the environment names for it.

Invariant: a password is only in `Endpoint.auth` and `Endpoint.userinfo`, so nothing that shows a URL shows it.
"""

from __future__ import annotations

import contextlib
import ipaddress
import re
from typing import NamedTuple
from urllib.request import getproxies

import httpx

USAGE = "give at least one URL, each like http://localhost:3000; percent-encode a user and a password"


class Endpoint(NamedTuple):
    url: str
    auth: httpx.BasicAuth | None
    # The user, a colon and the password, or nothing.
    userinfo: str
    proxy: str | None


def parse(given: str) -> Endpoint:
    try:
        url = httpx.URL(given)
    except httpx.InvalidURL:
        # Its message may quote a part of the password.
        raise ValueError(USAGE) from None
    bare = str(url.copy_with(userinfo=b"")).rstrip("/")
    # A password with a raw `/`, `?` or `#` can pass for a port and a path.
    if url.scheme not in ("http", "https") or not url.host or re.search("[^/]@", bare):
        raise ValueError(USAGE)
    if not url.userinfo:
        return Endpoint(bare, None, "", _proxy(url))
    return Endpoint(bare, httpx.BasicAuth(url.username, url.password), f"{url.username}:{url.password}", _proxy(url))


def _proxy(url: httpx.URL) -> str | None:
    """httpx would send loopback through the proxy, ignore IPv4 networks in `no_proxy`, and fail on IPv6 ones."""
    proxies = getproxies()
    proxy = proxies.get(url.scheme) or proxies.get("all")
    exempt = ["localhost", "127.0.0.0/8", "::1", "0.0.0.0", "::", *proxies.get("no", "").lower().split(",")]
    if not proxy or any(_matches(entry.strip(), url) for entry in exempt):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _matches(entry: str, url: httpx.URL) -> bool:
    """An entry is `*`, a network, an address or a domain, perhaps with a scheme and a port."""
    entry = entry.removeprefix(f"{url.scheme}://").removeprefix("all://").rstrip("/")
    if with_port := re.fullmatch(r"(\[.*\]|[^:]*):(\d+)", entry):
        if int(with_port[2]) != (url.port or (443 if url.scheme == "https" else 80)):
            return False
        entry = with_port[1]
    host = url.host.rstrip(".")
    with contextlib.suppress(ValueError):
        address = ipaddress.ip_address(host)
        network = ipaddress.ip_network(re.sub(r"[\[\]]", "", entry), strict=False)
        return address in network or (getattr(address, "ipv4_mapped", None) or address) in network
    domain = entry.lstrip("*").rstrip(".")
    return entry == "*" or host == domain or host.endswith("." + domain.lstrip("."))
