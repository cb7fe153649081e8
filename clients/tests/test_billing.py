"""The program in `examples/billing`, against a real service: every fee and reading is billed once, at its own price."""

import gzip
import json
import os
import random
import re
import shutil
import struct
import subprocess
from collections import Counter
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from harness import PROGRAM, PYTHON, ROOT, WAIT_MAX_S, run

EXAMPLE = ROOT / "examples/billing"
HEADER = "tenant,start,tz,cancelled,plan"
USERS = "tokens:distinct:user"
DAY = timedelta(days=1)


class Shop:
    """A user's copy of the example."""

    def __init__(self, service, home):
        self.service, self.home, self.ids = service, shutil.copytree(EXAMPLE, home / "billing"), 0
        (home / "headcount").symlink_to(Path(PROGRAM).resolve())
        env = {**os.environ, "PATH": f"{home}:{os.environ['PATH']}", "HEADCOUNT_URL": f"unix:{service.socket}"}
        self.options = {"cwd": self.home, "env": env}

    def post(self, when, tokens, tenant="acme", meter="tokens", **dimensions):
        self.ids += 1
        reading = {"tenant": tenant, "id": self.ids, "time": when if "T" in when else f"{when}T11:00:00Z"}
        reading |= {"values": {meter: tokens}, "dimensions": dimensions}
        self.service.http.post("/readings", json=reading).raise_for_status()
        return self.ids

    def close(self, end, *flags):
        meters = ["--meter=tokens", f"--meter={USERS}"]
        run("headcount", "close", "books/tenant-acme", "--tenant=acme", f"--to={end}", *meters, *flags, **self.options)

    def bill(self, today, *rows, content=None, status=0, final_before=None, flags=()):
        (self.home / "rows.csv").write_bytes("\n".join([HEADER, *rows]).encode() if content is None else content)
        command = [PYTHON, "-B", "bill.py", "rows.csv", "books", f"--today={today}", *flags]
        command += [f"--final-before={final_before}"] if final_before else []
        done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_MAX_S, **self.options)
        assert done.returncode == status and "Traceback" not in done.stderr, done.stderr
        lines, self.errors = [json.loads(line) for line in done.stdout.splitlines()], done.stderr
        assert len({line["key"] for line in lines}) == len(lines)
        return lines

    def expire(self, before):
        run("headcount", "expire", f"--before={before}", "--tz=UTC", "--yes", "--force", **self.options)

    def edit(self, name, old, new):
        path = self.home / name
        assert old in path.read_text()
        path.chmod(0o644)
        path.write_text(path.read_text().replace(old, new))


@pytest.fixture
def shop(service, tmp_path):
    return Shop(service, tmp_path)


def amounts(lines, item, by="key", tenant="acme"):
    return [f"{line[by]} {line['amount']}" for line in lines if (line["tenant"], line["item"]) == (tenant, item)]


def test_the_readme_changes_a_plan_and_brings_a_customer_back(shop):
    blocks = dict(re.findall(r"```(\w+)\n(.*?)```", (EXAMPLE / "README.md").read_text(), re.S))
    shop.post("2025-02-10", 9000, user="ann")
    for day in ["2025-04-09", "2025-04-11"]:
        shop.post(day, 11_000, user="ann")
    assert json.loads(blocks["json"]) in shop.bill("2025-05-10", content=blocks["csv"].encode())
    shop.post("2025-02-11", 2000, user="ann")
    lines = shop.bill("2025-09-01", content=blocks["csv"].encode())
    assert amounts(lines, "fee", "period")[2:5] == ["2025-03-31 20.00", "2025-04-10 100.00", "2025-05-10 100.00"]
    assert amounts(lines, "tokens", "period")[1:] == ["2025-03-31 95.00", "2025-04-10 4.00", "2025-01-31 15.00"]
    assert amounts(lines, USERS, "period")[1:] == ["2025-03-31 0.00", "2025-04-10 0.00"]
    assert amounts(lines, "fee", "period", "globex") == ["2025-02-15 20.00", "2025-08-01 20.00"]


def test_peaks_are_billed_in_each_period_whose_plan_prices_them(shop):
    for day, gb in [("2025-01-02", 50), ("2025-01-12", 30), ("2025-01-22", 70)]:
        shop.post(day, gb, meter="gb")
    shop.post("2025-01-22", 1, user="ann")
    lines = shop.bill("2025-02-20", "acme,2025-01-01,UTC,,pro", "acme,2025-01-10,UTC,,Pro", "acme,2025-01-20,UTC,,")
    assert amounts(lines, "gb:max", "period") == ["2025-01-01 5.00", "2025-01-10 3.00"]


@pytest.mark.parametrize(
    ("zone", "pythons_rules", "day"),
    [
        # Only Python, and then only Headcount, skips the midnight at which the plan changes.
        ("America/Asuncion", "<-04>4<-03>,M10.1.0/0,M3.4.0/0", "2025-10-05"),
        ("Africa/Cairo", "EET-2", "2023-04-28"),
        # Python's midnight is an hour after Headcount's.
        ("Asia/Amman", "EET-2", "2025-02-05"),
    ],
)
def test_other_zone_data_in_python_changes_no_line_and_no_final_period(service, tmp_path, zone, pythons_rules, day):
    # A TZif file without transitions, whose footer has the rules.
    block = b"TZif2" + bytes(15) + struct.pack(">6l", 0, 0, 0, 0, 1, 4) + bytes(6) + b"UTC\0"
    rules = tmp_path / "zones" / zone
    rules.parent.mkdir(parents=True)
    rules.write_bytes(block * 2 + f"\n{pythons_rules}\n".encode())
    shop = Shop(service, tmp_path)
    shop.options["env"]["PYTHONTZPATH"] = str(tmp_path / "zones")
    change = date.fromisoformat(day)
    start, end = (change.replace(month=change.month + months) for months in (-1, 1))
    shop.post(str(change + DAY), 11_000, user="ann")
    rows = [f"acme,{start},{zone},,standard", f"acme,{change},{zone},,pro"]
    shop.bill(change, *rows)
    lines = shop.bill(end, *rows, final_before=change)
    assert amounts(lines, "fee", "invoice") == [f"{change} 20.00", f"{end} 100.00"]
    assert amounts(lines, "tokens", "period") == [f"{change} 4.00"]
    last = max(shop.home.glob("books/tenant-acme/*/closing.json"))
    assert json.loads(last.read_text())["final_before"].startswith(day)


def test_a_meter_that_never_had_a_price_is_refused(shop):
    shop.post("2025-01-02", 5, meter="calls")
    shop.close("2025-02-01", "--from=2025-01-01", "--meter=calls")
    assert shop.bill("2025-02-01", "acme,2025-01-01,UTC,", status=1) == []
    assert "no price for calls" in shop.errors


def test_manual_closings_leave_one_fee_a_month_under_the_keys_of_0_6(shop):
    shop.close("2025-08-15", "--from=2025-08-01T09:00:00Z")
    shop.close("2025-10-20")
    lines = shop.bill("2025-12-01", "acme,2025-08-01,UTC,")
    assert [(line["key"], line["period"]) for line in lines] == [
        ("acme/2025-08-15/fee/2025-08-01", "2025-08-01"),
        ("acme/2025-10-20/fee/2025-08-15", "2025-09-01"),
        ("acme/2025-10-20/fee/2025-10-01", "2025-10-01"),
        ("acme/2025-12-01/fee/2025-11-01", "2025-11-01"),
    ]


def test_a_return_that_0_6_closed_on_the_old_anniversary_is_not_billed_again(shop):
    for month in [1, 2, 3]:
        shop.close(f"2025-0{month + 1}-10", f"--from=2025-0{month}-10")
    lines = shop.bill("2025-05-18", "acme,2025-01-10,UTC,2025-02-05", "acme,2025-03-18,UTC,")
    printed_by_0_6 = ["acme/2025-02-10/fee/2025-01-10", "acme/2025-04-10/fee/2025-03-10"]
    assert [line["key"] for line in lines] == [*printed_by_0_6, "acme/2025-05-18/fee/2025-04-18"]


def test_a_name_with_a_space_keeps_its_books(shop):
    flags = ["--tenant=acme ", "--meter=tokens", "--from=2025-01-01", "--to=2025-02-01"]
    run("headcount", "close", "books/tenant-acme%20", *flags, **shop.options)
    assert [line["key"] for line in shop.bill("2025-02-01", "acme ,2025-01-01,UTC,")] == [
        "acme /2025-02-01/fee/2025-01-01"
    ]


def test_each_group_has_a_key_and_the_first_keeps_the_key_of_0_6(shop):
    shop.edit("prices.py", "GROUP_BY: list[str] = []", 'GROUP_BY = ["model"]')
    shop.post("2025-01-02", 12_000, model="large", user="ann")
    shop.post("2025-01-02", 5000, model="small/1", user="ann")
    lines = shop.bill("2025-02-01", "acme,2025-01-01,UTC,")
    key = "acme/2025-02-01/tokens/2025-01-01"
    assert amounts(lines, "tokens") == [f"{key} 100.00", f"{key}/model=small%2F1 40.00"]
    assert [line.get("dimensions") for line in lines] == [None, {"model": "large"}, {"model": "small/1"}, None]


def test_closings_of_the_same_day_have_different_keys(shop):
    for hour, flags in [(12, ["--from=2025-01-01"]), (13, []), (14, [])]:
        shop.post("2025-01-02", 2000, user="ann")
        shop.close(f"2025-01-15T{hour}:00:00Z", *flags)
    lines = shop.bill("2025-02-01", "acme,2025-01-01,UTC,")
    assert amounts(lines, "tokens", "period") == ["2025-01-01 10.00", "2025-01-01 20.00", "2025-01-01 20.00"]


def test_a_month_can_start_on_a_day_without_midnight(shop):
    lines = shop.bill("2025-10-07", "acme,2025-08-07,America/Santiago,")
    assert amounts(lines, "fee") == ["acme/2025-09-07/fee/2025-08-07 20.00", "acme/2025-10-07/fee/2025-09-07 20.00"]


def test_edits_of_the_past_are_refused_before_anything_is_closed(shop):
    row = "acme,2025-01-10,UTC,2025-02-05"
    issued = shop.bill("2025-03-10", row)
    for edited, error in {
        "acme,2025-03-18,UTC,": "the books start on 2025-01-10",
        "acme,2025-01-10,UTC,": "fee/2025-02-10: no line becomes 20.00",
        "acme,2025-01-10,UTC,2025-01-10": "fee/2025-01-10: 20.00 becomes no line",
        f"{row},pro": "20.00 becomes 100.00",
    }.items():
        assert shop.bill("2025-06-01", edited, status=1) == []
        assert error in shop.errors
    assert len(list(shop.home.glob("books/*/*Z"))) == 2
    assert shop.bill("2025-03-10", row) == issued
    (shop.home / "books/tenant-acme/issued.json").unlink()
    assert amounts(shop.bill("2025-03-10", f"{row},pro"), "fee", "period") == ["2025-01-10 100.00"]


def test_damaged_books_stop_only_their_customer(shop):
    rows = [f"{tenant},2025-01-01,UTC," for tenant in ["acme", "b", "c", "-d/e"]]
    shop.post("2025-01-02", 2000, user="ann")
    issued = shop.bill("2025-02-01", *rows)
    shop.edit("books/tenant-acme/2025-02-01T000000.000Z/totals.ndjson", "2000", "1000")
    shop.edit("books/tenant-b/issued.json", "}", "")
    shutil.rmtree(shop.home / "books/tenant-c/2025-02-01T000000.000Z")
    assert shop.bill("2025-02-01", *rows, status=1) == issued[-1:]
    assert re.search("totals.ndjson was changed.*issued.json is damaged.*not billed: acme, b, c\n", shop.errors, re.S)


def test_ordinary_spellings_give_the_same_lines(shop):
    plain = "tenant,start,tz,cancelled\nmüller,2025-01-25,UTC,2025-02-25\n"
    expected = shop.bill("2025-03-25", content=plain.encode())
    assert amounts(expected, "fee", "period", "müller") == ["2025-01-25 20.00"]
    dates = ["2/25/2025", "25.02.2025", "25-Feb-2025", '"February 25th, 2025"', "20250225", "2025/2/25 12:00 AM"]
    dates += ["2025-02-25T00:00:00.000Z", "2025-02-25 00:00:00+00"]
    for content in [
        # Rows with the same start must be equal, so one file checks all dates.
        (plain + "".join(f"müller,2025-01-25,utc,{day}\n" for day in dates)).encode(),
        plain.replace(",", "\t").replace("\n", "\r\n").encode("utf-16"),
        f"Customers\n\n{plain},,,\n{plain}".replace(",", " ; ").replace("cancelled", "Canceled").encode("utf-8-sig"),
    ]:
        assert shop.bill("2025-03-25", content=content) == expected
    assert len(shop.bill("2025-03-25", *(f"acme,2025-01-25,UTC{cell}" for cell in ["", ", ", ",NULL"]))) == 2


def test_a_bad_row_is_named_and_stops_only_its_customer(shop):
    bad = {
        "a,2025-02-01,UTC,3/10/2025": "ambiguous; write 2025-03-10 or 2025-10-03",
        "b,2025-01-01,UTC,,pro": "another row also starts",
        "c,2025-02-01,Asia/Tokyo,": "tz must be UTC",
        "d,2025-02-30,UTC,": "cannot read '2025-02-30'",
        "e,2025-01-01T00:00:00Z,America/New_York,": "ambiguous",
        "f,2025-01-01,Berlin,": "unknown tz",
        "g,2025-01-01,UTC,,gold": "unknown plan",
        "h,2025-01-01,UTC,2024-01-01": "cancelled is before start",
        "i,2025-01-01,UTC,,,pro": "more cells",
        "j,0001-01-01,Asia/Tokyo,": "1970",
        "k\tl,2025-01-01,UTC,": "control character",
        ",2025-01-01,UTC,": "tenant is empty",
        "müller,2025-01-01,UTC,": "not UTF-8",
    }
    rows = [HEADER, *(f"{tenant},2025-01-01,UTC," for tenant in "abc"), *bad, "acme,2025-01-01,UTC,"]
    lines = shop.bill("2025-02-01", content="\n".join(rows).encode("cp1252"), status=1)
    assert [line["tenant"] for line in lines] == ["acme"]
    for number, error in enumerate(bad.values(), 5):
        assert re.search(f"line {number}: .*{error}", shop.errors)
    for text, error in {"": "header is missing", f"{HEADER},plan": "named plan", f'{HEADER}\n"a\nb': "line 2"}.items():
        assert shop.bill("2025-02-01", content=text.encode(), status=1) == []
        assert error in shop.errors


def test_monthly_expiries_change_no_line_if_months_become_final_first(shop, tmp_path):
    rows = ["acme,2025-01-31,Europe/Berlin,", "left,2025-01-01,Pacific/Auckland,2025-01-20"]
    shop.post("2025-01-10", 3000, "left", user="bob")
    for month in range(2, 8):
        shop.post(f"2025-0{month}-10", 1000 * month, user="ann")
    expected = Shop(shop.service, tmp_path / "twin").bill("2025-08-01", *rows)
    for month in range(5, 9):
        lines = shop.bill(f"2025-0{month}-01", *rows, final_before=f"2025-0{month - 2}-01")
        assert shop.errors == ""
        shop.expire(f"2025-0{month - 4}-01")
    assert lines == expected


def test_an_expiry_of_open_months_refunds_nothing_and_names_the_flag(shop):
    row, horizon = "acme,2025-01-01,Europe/Berlin,", "2025-02-01T00:00:00Z"
    for month in [1, 2, 3]:
        shop.post(f"2025-0{month}-10", 2000, user="ann")
    issued = shop.bill("2025-04-01", row)
    # In Berlin, this is an hour into February.
    shop.expire(horizon)
    shop.post("2025-03-11", 500, user="ann")
    assert shop.bill("2025-05-01", row, status=1) == []
    assert "--final-before 2025-03-01" in shop.errors
    assert shop.bill("2025-05-01", row, final_before="2052-02-01", status=2) == []
    lines = shop.bill("2025-05-01", row, "late,2025-01-15,UTC,", final_before=horizon, status=1)
    assert re.search("final unread.*start a new folder.*not billed: late\n", shop.errors, re.S)
    assert lines[: len(issued)] == issued
    assert amounts(lines[len(issued) :], "tokens", "period") == ["2025-03-01 5.00"]


def model_price(plan, tokens, users):
    if plan == "pro":
        return max(tokens - 10_000, 0) * Decimal("0.004") + max(users - 5, 0) * 4
    return max(tokens - 1000, 0) * Decimal("0.01") - max(tokens - 10_000, 0) * Decimal("0.005") + max(users - 1, 0) * 5


def model(rows, manual, readings, today):
    """Walks through the days, and returns the fees and the cost of usage of each finished period."""
    periods, day, anchor, paid = [], min(rows), min(rows).day, False
    while day <= today:
        start = max(start for start in rows if start <= day)
        cancelled, plan = rows[start]
        renews = day.day == anchor or (day.day < anchor and (day + DAY).day == 1)
        if day == start and not (renews and paid):
            anchor, renews = day.day, True
        if renews:
            paid = day < (cancelled or date.max)
        if renews or day in manual:
            periods.append((day, plan, renews and paid, []))
        periods[-1][3].extend(reading for reading in readings if reading[0] == day)
        day += DAY
    fees = [f"{day} {100 if plan == 'pro' else 20}.00" for day, plan, has_fee, _ in periods[:-1] if has_fee]
    costs = {
        str(day): model_price(plan, sum(tokens for _, tokens, _ in used), len({user for *_, user in used}))
        for day, plan, _, used in periods[:-1]
    }
    return fees, costs


@pytest.mark.parametrize("seed", range(8))
def test_random_histories_bill_each_month_and_reading_once(shop, seed):
    rng = random.Random(seed)
    zone = rng.choice(["UTC", "Europe/Berlin", "America/Havana", "Pacific/Auckland"])
    first = today = date(2024, 1, rng.choice([1, 10, 29, 30, 31]))
    rows, manual, readings, lines = {first: (None, "standard")}, set(), {}, []

    def bill():
        texts = [f"acme,{start},{zone},{cancelled or ''},{plan}" for start, (cancelled, plan) in rows.items()]
        printed = shop.bill(today, *rng.sample(texts, len(texts)))
        assert printed[: len(lines)] == lines
        return printed

    for _ in range(7):
        day, (cancelled, plan) = today + rng.randrange(1, 20) * DAY, rows[max(rows)]
        today = day + rng.randrange(30) * DAY
        event = rng.choice(["cancel", "subscribe", "close"])
        if event == "cancel":
            rows[max(rows)] = (cancelled or day, plan)
        elif event == "subscribe":
            rows[day] = (None, rng.choice(["standard", "pro"]))
        for _ in range(5):
            day = first + rng.randrange((today - first).days) * DAY
            tokens, user = rng.randrange(1, 900) * 10, rng.choice("abcdefgh")
            when = datetime.combine(day, rng.choice([time(1), time(23, 59)]), ZoneInfo(zone))
            readings[shop.post(when.isoformat(), tokens, user=user)] = (day, tokens, user)
        del readings[voided := rng.choice(list(readings))]
        shop.service.http.post("/readings/voids", json=[{"tenant": "acme", "id": voided}]).raise_for_status()
        lines = bill()
        if event == "close" and lines:
            shop.close(today)
            manual.add(today)
    # One more closing takes the last adjustments.
    today += 31 * DAY
    lines, billed = bill(), Counter()
    for line in lines:
        billed[line["period"]] += Decimal(line["amount"]) * (line["item"] != "fee")
    fees, costs = model(rows, manual, readings.values(), today)
    assert amounts(lines, "fee", "period") == fees
    assert billed == Counter(costs)


def test_quotes_after_a_space_are_not_part_of_the_cell(shop):
    shop.post("2025-01-10", 20_000, user="ann")
    plain = shop.bill("2025-02-01", "acme,2025-01-01,UTC,,pro")
    for content in [
        b'start, tenant, tz, cancelled, plan\n2025-01-01, "acme", UTC, , pro',
        b'tenant, start, tz, cancelled, "plan"\nacme, 2025-01-01, UTC, , pro',
        b'"start", "tenant", "tz", "cancelled", "plan"\n"2025-01-01", "acme", "UTC", "", "pro"',
    ]:
        assert shop.bill("2025-02-01", content=content) == plain


def fee_days(lines, tenant):
    return " ".join(line["period"][5:] for line in lines if (line["tenant"], line["item"]) == (tenant, "fee"))


def test_each_model_has_its_own_tiers_only_while_the_plan_applies(shop):
    rows = ["acme,2025-01-01,UTC,,models", "acme,2025-02-01,UTC,,standard"]
    for day in ["2025-01-02", "2025-02-02"]:
        shop.post(day, 12_000, model="large")
        shop.post(day, 5000, model="small", user="ann")
    shop.bill("2025-02-01", *rows)
    shop.post("2025-01-03", 1000, model="large")
    expected = ["12000 340.00", "5000 10.00", "1000 20.00", "17000 125.00"]
    assert amounts(shop.bill("2025-03-01", *rows), "tokens", "quantity") == expected


def test_another_meters_prices_by_model_do_not_multiply_free_units(shop):
    shop.edit("prices.py", '"tokens": By("model", ', '"tokens": [(0, "0"), (100, "1")], "gb": By("model", ')
    row = "acme,2025-01-01,UTC,,models"
    shop.post("2025-01-02", 80, model="large")
    shop.post("2025-01-02", 70, model="small")
    shop.bill("2025-02-01", row)
    shop.post("2025-01-03", 5, model="large")
    shop.post("2025-02-03", 90, model="large")
    lines = amounts(shop.bill("2025-03-01", row), "tokens", "quantity")
    assert sorted(lines) == ["5 5.00", "70 50.00", "80 0.00", "90 0.00"]


def test_a_group_without_a_price_stops_its_customer_unless_it_is_zero(shop):
    rows = [f"{tenant},2025-01-01,UTC,,models" for tenant in ["acme", "unnamed", "zero"]]
    shop.post("2025-01-02", 7, model="new", kind="input")
    shop.post("2025-01-02", 7, "unnamed")
    shop.post("2025-01-02", 0, "zero", model="unused")
    shop.edit("prices.py", '"small":', '"new": By("kind", {"output": [(0, "3")]}), "small":')
    assert [line["tenant"] for line in shop.bill("2025-02-01", *rows, status=1)] == ["zero"]
    assert re.search("no price for tokens with model='new', kind='input'.*model=None", shop.errors, re.S)
    shop.edit("prices.py", '"3")]}),', '"3")], "input": [(0, "2")]}), None: [(0, "1")],')
    lines = shop.bill("2025-02-01", *rows)
    assert [line["amount"] for line in lines if line["item"] == "tokens"] == ["14.00", "7.00"]


@pytest.mark.parametrize(
    ("edited", "error"), [('"gb:max": By("model", ', "only sums have groups"), ('"tokens": (', "name no dimension")]
)
def test_unusable_group_prices_are_refused_before_anything_is_closed(shop, edited, error):
    shop.edit("prices.py", '"tokens": By("model", ', edited)
    assert shop.bill("2025-02-01", "acme,2025-01-01,UTC,,models", status=1) == []
    assert error in shop.errors and not (shop.home / "books").exists()


def test_a_subscription_that_ends_at_a_renewal_pays_no_further_month(shop):
    cases = {
        "same,2025-02-15 09:23:41,UTC,2025-04-15 09:23:41": "02-15 03-15",
        "summer,2025-02-15T10:23:41+01:00,Europe/Berlin,2025-04-15T11:23:44+02:00": "02-15 03-15",
        "date,2025-03-15,UTC,2025-04-15 09:23:41": "03-15",
        "next-day,2025-03-15 09:23:41,UTC,2025-04-16 00:00:01": "03-15 04-15",
        "evening,2025-03-15 09:00,UTC,2025-04-15 21:00": "03-15 04-15",
        "midnight,2025-03-15 23:30,Europe/Berlin,2025-04-16 00:30": "03-15",
        "hours,2025-04-15 09:00,UTC,2025-04-15 17:00": "04-15",
        "never,2025-04-15 09:00,UTC,2025-04-15 09:00": "",
    }
    lines = shop.bill("2025-05-15", *cases)
    assert {row: fee_days(lines, row.split(",")[0]) for row in cases} == cases


def test_a_change_on_a_renewal_keeps_the_anniversary(shop):
    # The first row's cancellation, the starts of the later rows, and the fees.
    cases = {
        "once": ("", ["04-30"], "01-31 02-28 03-31 04-30 05-31"),
        "twice": ("", ["02-28", "04-30"], "01-31 02-28 03-31 04-30 05-31"),
        "ended": ("2025-04-30 09:00", ["04-30 09:00"], "01-31 02-28 03-31 04-30 05-31"),
        "returned": ("2025-02-10", ["04-30"], "01-31 04-30 05-30"),
        "early": ("", ["03-30"], "01-31 02-28 03-30 04-30 05-30"),
    }
    for tenant, (cancelled, starts, fees) in cases.items():
        rows = [f"{tenant},2025-01-31,UTC,{cancelled}", *(f"{tenant},2025-{start},UTC,,pro" for start in starts)]
        assert fee_days(shop.bill("2025-06-30", *rows), tenant) == fees


@pytest.mark.parametrize("other", ["Süd ag", "su\u0308d ag", "süd\u00a0 ag", "süd ag\u200b"])
def test_two_spellings_of_a_tenant_are_named(shop, other):
    rows = ["süd ag,2025-01-01,UTC,", f"{other},2025-02-10,UTC,,pro"]
    assert shop.bill("2025-03-10", *rows, status=1) == []
    assert "'süd ag'" in shop.errors and repr(other) in shop.errors
    issued = shop.bill("2025-02-01", rows[0])
    assert shop.bill("2025-03-10", rows[1], status=1) == []
    assert shop.bill("2025-03-10", *rows, status=1) == issued
    assert "later months wait" in shop.errors
    (shop.home / re.search(r"create the folder (\S+)", shop.errors)[1]).mkdir()
    assert [line["amount"] for line in shop.bill("2025-03-10", *rows)] == ["20.00", "20.00", "100.00"]
    assert shop.errors == ""
    assert len(shop.bill("2025-03-10", *rows)) == 3 and shop.errors == ""


def test_a_plan_in_another_column_is_named(shop):
    def table(columns, cells):
        return f"tenant,start,tz,cancelled,{columns}\nacme,2025-01-01,UTC,,{cells}".encode()

    shop.post("2025-01-10", 1, user="ann")
    for column, cell in {"plan_id": "pro", "PlanName": "gold", "Price ID": "price_1", "level": "Pro"}.items():
        assert shop.bill("2025-02-01", content=table(column, cell), status=1) == []
        assert f"line 2: the column {column.lower()!r} has {cell!r}" in shop.errors
    for columns, cells in {"planned_seats": "5", "plan_id,plan": "7,"}.items():
        assert amounts(shop.bill("2025-02-01", content=table(columns, cells)), "fee", "period") == ["2025-01-01 20.00"]
        assert shop.errors == ""


def test_the_retention_recipe_deletes_the_names_of_final_months(shop):
    def names():
        files = [path for path in shop.home.glob("books/**/*") if path.is_file()]
        texts = [gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes() for path in files]
        return set(re.findall(rb"(\w+)@example", b"".join(texts)))

    rows = ["acme,2025-01-01,Europe/Berlin,", "removed,2025-01-01,UTC,"]
    for month, tenant, user in [(1, "acme", "ann"), (2, "acme", "bob"), (1, "removed", "cy")]:
        shop.post(f"2025-0{month}-10", 2000, tenant, user=f"{user}@example.com")
    issued = shop.bill("2025-03-01", *rows, final_before="2025-02-01")
    assert names() == {b"ann", b"bob", b"cy"}
    recipe = re.search(r"## Expiring.*?books(.*?)\\", (EXAMPLE / "README.md").read_text(), re.S)[1].split()
    shop.bill("2025-03-01", rows[0], final_before="2025-02-01", flags=recipe)
    assert names() == {b"bob"}
    shop.expire("2025-01-20")
    lines = shop.bill("2025-04-01", *rows, final_before="2025-03-01", flags=recipe)
    assert names() == set() and all(line in lines for line in issued)
    shop.edit("books/tenant-removed/2025-02-01T000000.000Z/totals.ndjson", "2000", "1000")
    assert shop.bill("2025-04-01", rows[0], flags=recipe, status=1)
    assert "'removed': cannot delete the entries" in shop.errors


def test_lines_that_0_7_issued_stay_and_their_customers_are_still_billed(shop):
    """The archive has the books and output of release 0.7 on 2025-05-30, with its prices.py, rows and readings."""
    run("tar", "-xzf", ROOT / "clients/tests/releases/billing-0.7.tar.gz", **shop.options)
    run("headcount", "load", "--readings", "readings.ndjson", **shop.options)

    # Each of the two files has only some of the tenants.
    with (shop.home / "prices.py").open("a") as prices:
        prices.write('FREE_TENANTS = ["*"]\n')

    def bill(name):
        content = (shop.home / f"{name}.csv").read_bytes()
        issued = [json.loads(line) for line in (shop.home / f"{name}.ndjson").read_text().splitlines()]
        assert shop.bill("2025-05-30", content=content) == issued
        lines = shop.bill("2025-08-31", content=content)
        assert [line for line in lines if line["invoice"] <= "2025-05-30"] == issued
        return lines

    shop.post("2025-05-10", 1000, "stays", user="ann")
    lines = bill("plans")
    expected = {
        "times": "03-15 04-15",  # Ends on April 15 at 09:23:41.
        "stays": "03-31 04-30 05-30 06-30 07-31",  # Changes plan on April 30.
        "leaves": "03-31 04-30",  # Changes plan on April 30, and ends on May 31.
        "left": "01-31 02-28 03-28",  # Changes plan on February 28, and ends on March 31.
        "north": "04-10 05-10 06-10 07-10",
        "North": "04-10 05-10 06-10 07-10",
    }
    assert {tenant: fee_days(lines, tenant) for tenant in expected} == expected
    assert amounts(lines, "tokens", "invoice", "stays") == ["2025-05-30 8.00", "2025-06-30 4.00"]
    assert re.findall(r"the fee of (\S+) was issued", shop.errors) == ["2025-04-15", "2025-03-28"]
    assert "also spelled 'North'" in shop.errors

    lines = bill("plan_id")
    assert "warning: line 2: the column 'plan_id'" in shop.errors
    corrected = shop.bill("2025-09-01", "acme,2025-04-01,UTC,,standard", "acme,2025-08-01,UTC,,pro")
    assert corrected[:-1] == lines and corrected[-1]["amount"] == "100.00"
