"""Each client delivers all that the clients of releases since 0.10 left in their spools, refused items included."""

import hashlib
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from harness import ROOT, Driver, Proxy, Service, spooled

RELEASED_URL = "http://127.0.0.1:25012"
READINGS_OF_ACME = [
    ("1", 0, {"cost": "0.0125", "tokens": "820"}, {"model": "é😀"}),
    ("2", 2, {"tokens": "1250"}, {}),
]


def copy_spool(released: Path, spool: Path, url: str) -> None:
    """Copies a spool, and makes it that of another URL."""
    manifest = shutil.copytree(released, spool) / "spool.json"
    manifest.write_text(manifest.read_text().replace(RELEASED_URL, url))


def readings(service: Service, tenant: str) -> list[tuple[object, ...]]:
    listed = service.http.get(f"/items/{tenant}/readings?from=2025-05-01&to=2025-05-02").json()["readings"]
    return sorted((it["id"], int(it["revision"]), it["values"], it["dimensions"]) for it in listed)


def assert_has_event_and_refused_items(service: Service) -> None:
    assert service.http.get("/items/acme/usage?from=2025-05-01&to=2025-05-02").json()["total"] == 1
    assert readings(service, "globex") == [("1", 0, {"tokens": "7"}, {})]
    assert service.count("globex") == 1


@pytest.mark.parametrize("heir", ["python", "typescript"])
@pytest.mark.parametrize("writer", ["python", "typescript"])
def test_open_renamed_and_refused_files_of_0_10_are_delivered(
    launch: Callable[[str], Driver], writer: str, heir: str, service: Service, proxy: Proxy, tmp_path: Path
) -> None:
    spool = tmp_path / "spool"
    copy_spool(ROOT / f"tests/fixtures/e70b870a/spool-{writer}", spool, proxy.url)
    client = launch(heir)
    client.open(proxy, spool=str(spool))
    assert client("flush") is None

    assert readings(service, "acme") == READINGS_OF_ACME
    assert service.count("acme") == 2
    assert_has_event_and_refused_items(service)
    assert list(spool.iterdir()) == [spool / "spool.json"]


def folder_in_0_11(url: str, key: str) -> str:
    """Where release 0.11 has the default spool of a URL and a key, below `XDG_STATE_HOME`."""
    return "headcount/" + hashlib.sha256(f"{url}\n{key}".encode()).hexdigest()[:32]


@pytest.mark.parametrize("heir", ["python", "typescript", "rust"])
@pytest.mark.parametrize("writer", ["python", "typescript", "rust"])
def test_default_spools_of_0_11_are_found_and_delivered(
    launch: Callable[[str], Driver], writer: str, heir: str, service: Service, proxy: Proxy, home: Path
) -> None:
    fixture = ROOT / "tests/fixtures/8ed20c3e"
    key = (fixture / "keys/prefix.txt").read_text().strip()
    released = fixture / f"state-{writer}" / folder_in_0_11(RELEASED_URL, key)
    copy_spool(released, home / "state" / folder_in_0_11(proxy.url, key), proxy.url)
    # The service has no keys, so it now accepts what it once refused.
    proxy.headers.remove("Authorization")
    reservation = "00000000-0000-4000-8000-000000000007"
    estimate = {"values": {"tokens": 4000}, "dimensions": {"headcount_reserved": "true", "user": "u1"}}
    opened = {"tenant": "acme", "id": reservation, "time": "2025-05-01T12:00:00Z", **estimate}
    service.http.post("/readings", json=opened).raise_for_status()
    client = launch(heir)
    client.open(proxy, key=key)
    assert client("flush") is None

    assert readings(service, "acme") == [(reservation, 2, {"tokens": "300"}, {"user": "u1"}), *READINGS_OF_ACME]
    assert service.count("acme") == 3
    assert_has_event_and_refused_items(service)
    assert spooled(home) == []


@pytest.mark.parametrize("heir", ["python", "typescript", "rust"])
def test_the_default_spool_of_a_service_of_0_12_is_found_and_delivered(
    launch: Callable[[str], Driver], heir: str, service: Service, proxy: Proxy, home: Path
) -> None:
    [released] = (ROOT / "tests/fixtures/reservations/state-python/headcount").iterdir()
    assert f"headcount/{released.stem}" == folder_in_0_11(RELEASED_URL, "")
    service_id = service.http.get("/tenants").headers["Headcount-Service"]
    copy_spool(released, home / "state" / f"{folder_in_0_11(proxy.url, '')}.{service_id}", proxy.url)
    client = launch(heir)
    client.open(proxy)
    assert client("flush") is None

    assert service.count("acme") == 1
    assert service.http.get("/items/acme/meters/tokens?from=2025-05-01&to=2025-06-01").json()["total"] == "300"
    assert spooled(home) == []
