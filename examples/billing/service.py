"""Runs `headcount`, and finds usage that no closing would bill.

Invariant: a command that fails raises an error with its cause, so a failure never looks like an absence of usage.
"""

import contextlib
import functools
import json
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from datetime import datetime
from decimal import Decimal
from typing import Any, Optional

# What `expire --carry` writes into the dimension `carry`. Any other text there is the sender's own.
CARRY_TAG = re.compile(r"(in|out)-\d{4}-\d\d-\d\dT[\d:.]+Z")


def timestamp(text: str) -> datetime:
    """Parses a date, or a time with an optional offset."""
    # Before Python 3.11, a fraction needs three or six digits, and Z is no offset.
    text = re.sub(r"\.\d+", lambda fraction: fraction[0].ljust(7, "0"), text)
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["headcount", *arguments], capture_output=True, encoding="utf-8")


def tenants() -> list[str]:
    done = run("export", "--format=ndjson", "--consistency=strong")
    if done.returncode != 0:
        raise ValueError(done.stderr.strip())
    return [json.loads(line)["tenant"] for line in done.stdout.split("\n") if line]


@contextlib.contextmanager
def listing(*arguments: str) -> Iterator[Iterator[dict[str, Any]]]:
    """The output of `headcount readings`, which is stopped when the block ends."""
    command = ["headcount", "readings", "--format=ndjson", "--consistency=strong", *arguments]
    with tempfile.TemporaryFile("w+", encoding="utf-8") as errors:
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors) as process:

            def readings() -> Iterator[dict[str, Any]]:
                yield from map(json.loads, process.stdout or [])
                if process.wait() != 0:
                    errors.seek(0)
                    raise ValueError(f"cannot list the readings: {errors.read().strip()}")

            try:
                yield readings()
            finally:
                process.kill()


@functools.cache
def is_sent(meter: str) -> bool:
    """Whether any tenant has a reading of the meter."""
    with listing(f"--meter={meter}") as readings:
        return any(readings)


def billable_meters(reading: dict[str, Any]) -> list[str]:
    """A list also has estimates, carried balances and cancelled spends, which have only zeros. Those are no usage."""
    dimensions = reading["dimensions"]
    is_estimate = reading["revision"] == 0 and dimensions.get("headcount_reserved") == "true"
    if is_estimate or CARRY_TAG.fullmatch(dimensions.get("carry", "")):
        return []
    return [meter for meter, value in reading["values"].items() if Decimal(value) or dimensions]


def used_meter(tenant: str, is_wanted: Callable[[str], bool], start: Optional[datetime], end: str) -> Optional[str]:
    """A wanted meter that the tenant used in the period. Reads from the newest reading on, until it finds one."""
    # The start is not a flag, because it may have expired.
    with listing("--order=desc", f"--to={end}", "--", tenant) as readings:
        for reading in readings:
            if start is not None and timestamp(reading["time"]) < start:
                break
            if meter := next(filter(is_wanted, billable_meters(reading)), None):
                return meter
    return None
