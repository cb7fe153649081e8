"""Every client uses the name that it was given, also behind an nginx that decodes and normalizes paths."""

import contextlib
import json
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

import httpx
import pytest
from harness import ROOT, Driver, Proxy, Service, until

NAMES: list[str] = json.loads((ROOT / "clients/tests/names.json").read_text())
# 2025-05-01T12:00:00Z.
TIME = 1746100800
DAY = ("2025-05-01", "2025-05-02", "day", "UTC")


@pytest.fixture
def nginx(service: Service, tmp_path: Path) -> Iterator[SimpleNamespace]:
    temporary = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    # Bound but not listening, it keeps the port from others and takes no connections.
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        (tmp_path / "nginx.conf").write_text(f"""
            daemon off; master_process off; pid {tmp_path}/pid; error_log {tmp_path}/error; events {{}}
            http {{
                access_log off; {" ".join(f"{it}_temp_path {tmp_path}/{it};" for it in temporary)}
                upstream headcount {{ server unix:{service.socket}; }}
                server {{ listen {address}; location / {{ proxy_pass http://headcount/; }} }}
            }}""")

        def changes_names() -> bool:
            assert process.poll() is None, "nginx has ended"
            with contextlib.suppress(httpx.TransportError):
                return httpx.get(f"http://{address}/items/%2Facme/count", trust_env=False).json()["tenant"] == "acme"
            return False

        with subprocess.Popen(["/usr/sbin/nginx", "-c", tmp_path / "nginx.conf"]) as process:
            try:
                until(changes_names)
                yield SimpleNamespace(url=f"http://{address}")
            finally:
                process.kill()


def test_no_call_reaches_another_name(client: Driver, nginx: SimpleNamespace, service: Service) -> None:
    client.open(nginx)
    for other in ("acme", "a", "b"):
        client("add", other, "1", TIME)
    for name in NAMES:
        for id in ("2", "acme", name):
            client("add", name, id, TIME)
        assert (client("count", name), client("usage", name, *DAY)["total"]) == (3, 3), name
        assert client("cohorts", name, *DAY)["cohorts"][0]["active"] == [3], name
        assert client("void", name, name) is None
        assert (client("state", name, name)["voided"], client("lookup", name, "acme")) == (True, True), name
        assert client("erase", name) is None
        assert client("counts", [name])[0]["erased"], name
        assert client("reopen", name) is True, name
    client("add", "acme", "acme")
    assert [name for name in NAMES if client("lookup", "acme", name)] == []
    for name in ("", ".", ".."):
        for call in (("erase", name), ("reopen", name), ("count", name), ("lookup", "acme", name)):
            assert client(*call) == {"status": 400}
    assert [service.count(other) for other in ("acme", "a", "b")] == [2, 1, 1]


def test_a_proxy_that_hides_names_in_queries_serves_or_refuses(client: Driver, proxy: Proxy) -> None:
    def hiding(forward: Callable[[], httpx.Response]) -> httpx.Response:
        is_hidden = proxy.seen[-1].path.split("/")[1] == "tenant"
        return httpx.Response(404, json={"detail": "no such path"}) if is_hidden else forward()

    proxy.faults = [hiding] * 100
    plain = "a+b &c=@é.😀"
    for name in (plain, "a/b"):
        client("add", name, name, TIME)
        assert client("count", name) == 1
    for call in (("lookup", "a/b", "1"), ("usage", "a/b", *DAY), ("erase", "a/b"), ("reopen", "a/b")):
        assert client(*call) == {"status": 404}
    assert client("void", "a/b", "a/b") is None
    assert (client("lookup", plain, plain), client("usage", plain, *DAY)["total"]) == (True, 1)
    assert (client("erase", plain), client("reopen", plain)) == (None, True)
