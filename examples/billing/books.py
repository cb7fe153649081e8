"""A customer's folder: the closings of `headcount close`, and a record of the invoices that were issued from them."""

import hashlib
import json
import os
import re
import subprocess
from datetime import date, datetime, tzinfo
from pathlib import Path
from typing import Optional
from urllib.parse import quote, unquote

from invoices import Closing, Invoices, changes, local
from prices import GROUP_BY
from subscriptions import Subscription, billing_months


def billed_tenants(root: Path) -> set[str]:
    return {unquote(folder.name.removeprefix("tenant-")) for folder in root.glob("tenant-*")}


def timestamp(text: str) -> datetime:
    """Parses a date, or a time with an optional offset."""
    # Before Python 3.11, a fraction needs three or six digits, and Z is no offset.
    text = re.sub(r"\.\d+", lambda fraction: fraction[0].ljust(7, "0"), text)
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


def final_flags(boundaries: list[str], before: datetime, zone: tzinfo) -> list[str]:
    """Makes each period final that starts before `before`, because an expiry at that time would cut into it."""

    def zoned(time: datetime) -> datetime:
        return time if time.tzinfo else time.replace(tzinfo=zone)

    ends = [end for start, end in zip(boundaries, boundaries[1:]) if zoned(timestamp(start)) < zoned(before)]
    return [f"--final-before={ends[-1]}"] if ends else []


class Books:
    def __init__(self, root: Path, tenant: str) -> None:
        self.tenant = tenant
        self.folder = root / f"tenant-{quote(tenant, safe='')}"
        self.issued = self.folder / "issued.json"

    def closings(self) -> list[Closing]:
        """The finished closings, oldest first."""
        return [self.read_closing(path) for path in sorted(self.folder.glob("[0-9]*Z"))]

    def read_closing(self, path: Path) -> Closing:
        try:
            manifest = json.loads((path / "closing.json").read_bytes())
            totals = (path / "totals.ndjson").read_bytes()
            if hashlib.sha256(totals).hexdigest() != manifest["files"]["totals.ndjson"]:
                raise ValueError("totals.ndjson was changed")
            closing = Closing(manifest["from"], manifest["to"], [json.loads(row) for row in totals.splitlines()])
        except (KeyError, TypeError, ValueError) as error:
            raise ValueError(f"{path} is damaged ({error}); restore it from a backup") from None
        if manifest.get("tenant") != self.tenant or manifest.get("version") == 1:
            raise ValueError(f"{path} must be closed with --tenant {self.tenant!r}, by Headcount 0.6 or later")
        return closing

    def close_due(self, history: list[Subscription], today: date, final_before: Optional[datetime]) -> None:
        """Closes up to each month's end, starting where the books end."""
        closings = self.closings()
        start = closings[-1].end if closings else str(history[0].start)
        boundaries = [*(closing.start for closing in closings), start]
        for month in billing_months(history, today):
            if local(start).date() < month.end <= today:
                boundaries.append(str(month.end))
                command = ["headcount", "close", f"--tenant={self.tenant}", f"--tz={history[0].zone}"]
                command += [f"--from={start}", f"--to={month.end}", *(f"--meter={meter}" for meter in month.plan.tiers)]
                command += [f"--by={','.join(GROUP_BY)}"] if GROUP_BY else []
                command += final_flags(boundaries, final_before, history[0].zone) if final_before else []
                if subprocess.run([*command, "--", str(self.folder)], stdout=subprocess.DEVNULL).returncode != 0:
                    raise ValueError(f"closing the period up to {month.end} failed; see the error above")
                start = str(month.end)

    def issue(self, invoices: Invoices) -> None:
        """Records the invoices, unless they contradict the recorded ones."""
        try:
            issued = json.loads(self.issued.read_bytes()) if self.issued.exists() else {}
            changed = changes(issued, invoices)
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise ValueError(f"{self.issued} is damaged ({error}); restore or delete it") from None
        if changed:
            message = (
                "issued invoices would change. Restore the rows, prices and closings, and date your change "
                f"{max(issued)[:10]} or later; or delete {self.issued} to accept these differences:"
            )
            raise ValueError("\n  ".join([message, *changed]))
        if invoices != issued:
            draft = self.folder / f"issued.{os.getpid()}.tmp"
            try:
                with draft.open("w") as file:
                    json.dump(invoices, file)
                    file.flush()
                    os.fsync(file.fileno())
                draft.replace(self.issued)
            finally:
                draft.unlink(missing_ok=True)
