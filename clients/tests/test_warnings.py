"""What the clients log about a post that the service has acknowledged.

Invariant: a warning fails no call.
"""

from collections.abc import Callable
from pathlib import Path

import httpx
import pytest
from harness import Driver, Proxy

WITH_SPOOL = ["python", "asyncio", "typescript"]


@pytest.mark.parametrize(
    ("name", "has_spool"), [(name, False) for name in [*WITH_SPOOL, "rust"]] + [(name, True) for name in WITH_SPOOL]
)
def test_warnings_are_logged_once(
    launch: Callable[[str], Driver],
    proxy: Proxy,
    tmp_path: Path,
    capfd: pytest.CaptureFixture[str],
    name: str,
    has_spool: bool,
) -> None:
    proxy.faults = [lambda forward: httpx.Response(200, json={**forward().json(), "warnings": ["look here"]})] * 100
    client = launch(name)
    client.open(proxy, **({"spool": str(tmp_path / "spool")} if has_spool else {}))

    def log_of_post(tokens: int, revision: int) -> list[str]:
        reading = {"tenant": "a", "id": "1", "time": 1746100800000, "revision": str(revision)}
        assert client("add_reading", {**reading, "values": {"tokens": tokens}}) is None
        assert client("flush") is None
        return [line for line in capfd.readouterr().err.splitlines() if line.startswith("headcount: ")]

    assert log_of_post(100, 0) == ["headcount: the service warns: look here"]
    assert log_of_post(200, 1) == []
