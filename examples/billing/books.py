"""A customer's folder: the closings of `headcount close`, and a record of the invoices that were issued from them."""

import hashlib
import json
import os
import re
from collections.abc import Iterator
from datetime import date, datetime, timedelta, tzinfo
from pathlib import Path
from subprocess import CompletedProcess
from typing import Optional
from urllib.parse import quote, unquote

from groups import plan_dimensions
from invoices import PLACEHOLDER_METER, Closing, GroupBy, Invoices, changes, local
from months import Billed, Month, billing_months
from price_list import FREE_METERS, GROUP_BY, Plan, meter_name, priced_meters
from service import is_sent, run, timestamp, used_meter
from subscriptions import Subscription

UNPRICED_REMEDY = "To bill such a meter, add it to the customer's plan in prices.py; otherwise add it to FREE_METERS"


def billed_tenants(root: Path) -> set[str]:
    return {unquote(folder.name.removeprefix("tenant-")) for folder in root.glob("tenant-*")}


def final_flags(boundaries: list[str], before: datetime, zone: tzinfo) -> list[str]:
    """Makes each period final that starts before `before`, because an expiry at that time would cut into it."""

    def is_before(start: datetime) -> bool:
        if not before.tzinfo:
            # Python's zone data may put this local time an hour after the books' boundary of the same day.
            return start.replace(tzinfo=None) < before
        return (start if start.tzinfo else start.replace(tzinfo=zone)) < before

    ends = [end for start, end in zip(boundaries, boundaries[1:]) if is_before(timestamp(start))]
    return [f"--final-before={ends[-1]}"] if ends else []


def group_by(plan: Plan) -> str:
    return ",".join(dict.fromkeys([*GROUP_BY, *plan_dimensions(plan.tiers)]))


def closed_meters(plan: Plan, earlier: list[list[str]]) -> list[str]:
    """The meters of the next closing, given those of each earlier closing."""
    return list(dict.fromkeys([*(earlier[-1] if earlier else []), *plan.tiers])) or [PLACEHOLDER_METER]


def ignored_meters(meters: list[str]) -> list[str]:
    """The known meters that this closing lacks. `close` refuses the usage of any further meter."""
    return sorted({*priced_meters(), *FREE_METERS} - set(map(meter_name, meters)))


def is_routine(warning: str, month: Month) -> bool:
    """Whether the rows and plans explain a warning of `close`. Warnings have no codes; an unknown text is shown."""
    if about := re.match(r'"(.*?)" (bills 0 for|does not count)', warning):
        is_idle = about[2] == "bills 0 for" and not month.has_fee
        return is_idle or about[1] not in month.plan.tiers
    # `check_plan_meters` has looked at the meters that nobody uses.
    return warning.startswith("no tenant has the meter ")


def check_plan_meters(tenant: str, plan: Plan, start: datetime, end: datetime) -> None:
    """Another plan's meter is free, so `close` cannot tell that this plan has the wrong name for it."""
    own = set(map(meter_name, plan.tiers))
    others = priced_meters() - own - set(FREE_METERS)
    unsent = [meter for meter in sorted(own) if others and not is_sent(meter)]
    if unsent and (used := used_meter(tenant, others.__contains__, start, end.isoformat())):
        raise ValueError(
            f"the plan prices {unsent[0]!r}, which nobody sends, but not {used!r}, which the customer uses; "
            f"correct the plan, or add {used!r} to FREE_METERS in prices.py"
        )


def write_json(path: Path, content: object) -> None:
    draft = path.with_suffix(f".{os.getpid()}.tmp")
    try:
        with draft.open("w") as file:
            json.dump(content, file)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)


class Books:
    def __init__(self, root: Path, tenant: str) -> None:
        self.tenant = tenant
        self.folder = root / f"tenant-{quote(tenant, safe='')}"
        self.issued = self.folder / "issued.json"
        # The GROUP_BY of each period, which outlasts a deletion of issued.json.
        self.pricing = self.folder / "pricing.json"
        # Exists if the operator has confirmed that a similar name is another customer.
        self.separate = self.folder / "separate"

    def closing_paths(self) -> list[Path]:
        return sorted(self.folder.glob("[0-9]*Z"))

    def closings(self) -> list[Closing]:
        """The finished closings, oldest first."""
        return [self.read_closing(path) for path in self.closing_paths()]

    def read_closing(self, path: Path) -> Closing:
        try:
            manifest = json.loads((path / "closing.json").read_bytes())
            totals = (path / "totals.ndjson").read_bytes()
            if hashlib.sha256(totals).hexdigest() != manifest["files"]["totals.ndjson"]:
                raise ValueError("totals.ndjson was changed")
            rows = [json.loads(row) for row in totals.splitlines()]
            start, end, meters, by = (manifest[field] for field in ["from", "to", "meters", "by"])
            closing = Closing(start, end, meters, by, manifest.get("final_before"), rows)
        except (KeyError, TypeError, ValueError) as error:
            raise ValueError(f"{path} is damaged ({error}); restore it from a backup") from None
        if manifest.get("tenant") != self.tenant or manifest.get("version") == 1:
            raise ValueError(f"{path} must be closed with --tenant {self.tenant!r}, by Headcount 0.6 or later")
        return closing

    def read_issued(self) -> Invoices:
        try:
            issued: Invoices = json.loads(self.issued.read_bytes()) if self.issued.exists() else {}
            for line in (line for lines in issued.values() for line in lines):
                date.fromisoformat(line["period"])
                if not all(isinstance(line[name], str) for name in ["key", "item", "amount"]):
                    raise ValueError("a line has a field that is not text")
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise ValueError(f"{self.issued} is damaged ({error}); restore or delete it") from None
        return issued

    def read_group_by(self) -> GroupBy:
        try:
            recorded: GroupBy = json.loads(self.pricing.read_bytes())["group_by"] if self.pricing.exists() else {}
            for names in recorded.values():
                if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
                    raise ValueError("expected lists of dimensions")
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise ValueError(f"{self.pricing} is damaged ({error}); restore it from a backup") from None
        return recorded

    def billed(self, closings: list[Closing]) -> Billed:
        fees = [line for lines in self.read_issued().values() for line in lines if line["item"] == "fee"]
        ends = {local(closing.end): timestamp(closing.end) for closing in closings}
        return Billed(ends, {date.fromisoformat(fee["period"]) for fee in fees})

    def delete_final_entries(self) -> None:
        """Entries hold the ids and dimensions of readings. Later closings need only the entries of open periods."""
        closings = self.closings()
        if closings and (final_before := closings[-1].final_before):
            for path, closing in zip(self.closing_paths(), closings):
                if timestamp(closing.end) <= timestamp(final_before):
                    (path / "entries.ndjson.gz").unlink(missing_ok=True)

    def close_due(self, history: list[Subscription], today: date, final_before: Optional[datetime]) -> Iterator[str]:
        """Closes up to each month's end, starting where the books end. Yields the warnings."""
        closings, zone = self.closings(), history[0].zone
        start = closings[-1].end if closings else str(history[0].start)
        boundaries = [*(closing.start for closing in closings), start]
        earlier = [closing.meters for closing in closings]
        for month in billing_months(history, today, self.billed(closings)):
            if local(start).date() < month.end <= today:
                meters = closed_meters(month.plan, earlier)
                span = [timestamp(start), timestamp(str(month.end))]
                check_plan_meters(self.tenant, month.plan, *(it.replace(tzinfo=it.tzinfo or zone) for it in span))
                boundaries.append(str(month.end))
                flags = [f"--tenant={self.tenant}", f"--tz={zone}", f"--from={start}", f"--to={month.end}"]
                flags += [f"--ignore-meter={meter}" for meter in ignored_meters(meters)]
                # An empty --by clears the dimensions that the closing would inherit.
                flags += [f"--by={group_by(month.plan)}"]
                flags += final_flags(boundaries, final_before, zone) if final_before else []
                meters, done = self.close(flags, meters, month.plan)
                if done.returncode != 0:
                    remedy = f"\n  {UNPRICED_REMEDY}" if "--ignore-meter" in done.stderr else ""
                    raise ValueError(f"closing the period up to {month.end} failed: {done.stderr.strip()}{remedy}")
                for warning in (line.split("warning: ", 1)[-1] for line in done.stderr.splitlines()):
                    if not is_routine(warning, month):
                        yield f"closing up to {month.end}: {warning}"
                earlier.append(meters)
                start = str(month.end)

    def close(self, flags: list[str], meters: list[str], plan: Plan) -> tuple[list[str], CompletedProcess[str]]:
        """Also returns the closed meters. A former plan's meter is stopped if nobody sends its dimension any more."""
        done = run("close", *flags, *(f"--meter={meter}" for meter in meters), "--", str(self.folder))
        former = [meter for meter in meters if ":distinct:" in meter and meter not in plan.tiers]
        if done.returncode == 0 or not former or "--stop-meter" not in done.stderr:
            return meters, done
        kept = [meter for meter in meters if meter not in former] or [PLACEHOLDER_METER]
        return self.close([*flags, *(f"--stop-meter={meter}" for meter in former)], kept, plan)

    def unbilled_adjustment(self, end: str) -> Optional[str]:
        """A meter whose closed periods have changed since the last closing, which ends at `end`."""
        soon = (timestamp(end) + timedelta(milliseconds=1)).isoformat()
        # Periods that have expired are skipped only if they become final.
        flags = ["--dry-run", "--json", "--ignore-other-meters", f"--to={soon}", f"--final-before={end}"]
        done = run("close", *flags, "--", str(self.folder))
        if done.returncode != 0 and "have expired" not in done.stderr:
            raise ValueError(done.stderr.strip())
        rows = (json.loads(line) for line in done.stdout.split("\n") if line)
        return next((row["meter"] for row in rows if row["adjustment"] and row["value"] != "0"), None)

    def issue(self, invoices: Invoices, groups: GroupBy) -> None:
        """Records the invoices, unless they contradict the recorded ones."""
        issued = self.read_issued()
        if changed := changes(issued, invoices):
            message = (
                "issued invoices would change. Restore the rows, prices and closings, and date your change "
                f"{max(issued)[:10]} or later; or delete {self.issued} to accept these differences:"
            )
            raise ValueError("\n  ".join([message, *changed]))
        # The groups go first, so that no crash leaves an issued period without them.
        if groups != self.read_group_by():
            write_json(self.pricing, {"group_by": groups})
        if invoices != issued:
            write_json(self.issued, invoices)
