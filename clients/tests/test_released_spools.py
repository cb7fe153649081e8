"""Either client delivers all that the clients of release 0.10 left in their spools, refused items included."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from harness import ROOT, Driver, Proxy, Service

RELEASED_URL = "http://127.0.0.1:25012"


@pytest.mark.parametrize("heir", ["python", "typescript"])
@pytest.mark.parametrize("writer", ["python", "typescript"])
def test_open_renamed_and_refused_files_are_delivered(
    launch: Callable[[str], Driver], writer: str, heir: str, service: Service, proxy: Proxy, tmp_path: Path
) -> None:
    spool = shutil.copytree(ROOT / f"tests/fixtures/e70b870a/spool-{writer}", tmp_path / "spool")
    manifest = spool / "spool.json"
    manifest.write_text(manifest.read_text().replace(RELEASED_URL, proxy.url))
    client = launch(heir)
    client.open(proxy, spool=str(spool))
    assert client("flush") is None

    def readings(tenant: str) -> list[tuple[object, ...]]:
        listed = service.http.get(f"/items/{tenant}/readings").json()["readings"]
        return sorted((it["id"], int(it["revision"]), it["values"], it["dimensions"]) for it in listed)

    assert readings("acme") == [
        ("1", 0, {"cost": "0.0125", "tokens": "820"}, {"model": "é😀"}),
        ("2", 2, {"tokens": "1250"}, {}),
    ]
    assert readings("globex") == [("1", 0, {"tokens": "7"}, {})]
    assert (service.count("acme"), service.count("globex")) == (2, 1)
    assert service.http.get("/items/acme/usage?from=2025-05-01&to=2025-05-02").json()["total"] == 1
    assert list(spool.iterdir()) == [manifest]
