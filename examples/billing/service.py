"""Runs `headcount`, and finds usage that no closing would bill.

Invariant: a command that fails raises an error with its cause, so a failure never looks like an absence of usage.
"""

import functools
import json
import re
import subprocess
import tempfile
from collections.abc import Callable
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


@functools.cache
def is_sent(meter: str, start: str) -> bool:
    """Whether any tenant has a reading of the meter from `start` on."""
    question = [f"--meter={meter}", "--measure=count", f"--from={start}"]
    done = run("usage", *question, "--format=ndjson", "--consistency=strong")
    if done.returncode != 0:
        raise ValueError(f"cannot read the meter {meter!r}: {done.stderr.strip()}")
    return any(json.loads(line)["total"] != "0" for line in done.stdout.split("\n") if line)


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
    command = ["headcount", "readings", "--format=ndjson", "--order=desc", "--consistency=strong", f"--to={end}"]
    with tempfile.TemporaryFile("w+", encoding="utf-8") as errors:
        with subprocess.Popen([*command, "--", tenant], stdout=subprocess.PIPE, stderr=errors) as listing:
            for reading in map(json.loads, listing.stdout or []):
                is_earlier = start is not None and timestamp(reading["time"]) < start
                meter = next(filter(is_wanted, billable_meters(reading)), None)
                if is_earlier or meter:
                    listing.kill()
                    return None if is_earlier else meter
        if listing.returncode != 0:
            errors.seek(0)
            raise ValueError(f"cannot list the readings: {errors.read().strip()}")
    return None
