"""`examples/billing` and usage that no invoice would have.

Invariant: such usage fails the run and is named, unless it is free on purpose. A correct run prints no warning.
"""

import shutil
import stat
from pathlib import Path

import pytest
from harness import Service
from test_billing import Shop, amounts

ROW = "acme,2025-01-01,UTC,"


@pytest.fixture
def shop(service: Service, tmp_path: Path) -> Shop:
    return Shop(service, tmp_path)


def set_free(shop: Shop, setting: str, *names: str) -> None:
    shop.edit("prices.py", f"{setting}: list[str] = []", f"{setting} = {list(names)}")


def test_tenants_with_usage_and_no_row_are_named_and_the_others_are_billed(shop: Shop) -> None:
    for tenant in ["acme", "-demo", "trial-1"]:
        shop.post("2025-01-10", 2000, tenant, user="ann")
    shop.post("2024-03-01", 1, "trial-2", meter="images", carry="bag")
    lines = shop.bill("2025-02-01", ROW, status=1)
    assert amounts(lines, "tokens", "quantity") == ["2000 10.00"]
    assert shop.errors.endswith("not billed: -demo, trial-1, trial-2\n")
    set_free(shop, "FREE_TENANTS", "-demo", "trial-*", "acme")
    assert shop.bill("2025-02-01", ROW) == lines and shop.errors == ""


def test_tenants_without_billable_usage_need_no_row(shop: Shop) -> None:
    set_free(shop, "FREE_METERS", "latency")
    shop.service.http.post("/items", json={"tenant": "ids", "id": 1}).raise_for_status()
    shop.post("2025-01-10", 4000, "running", headcount_reserved="true")
    shop.post("2025-01-10", 0, "cancelled")
    shop.post("2025-01-01", -5, "carried", carry="in-2025-01-01T00:00:00Z")
    shop.post("2025-01-10", 7, "monitor", meter="latency")
    shop.post("2025-02-02", 7, "new")
    assert len(shop.bill("2025-02-01", ROW)) == 1 and shop.errors == ""


def test_a_removed_row_is_missed_once_its_tenant_has_new_usage(shop: Shop) -> None:
    shop.post("2025-01-10", 2000, "left", user="ann")
    shop.bill("2025-02-01", ROW, "left,2025-01-01,UTC,")
    shop.bill("2025-03-01", ROW)
    shop.post("2025-02-10", 1, "left", user="ann")
    shop.bill("2025-03-01", ROW, status=1)
    assert "'left': has usage of 'tokens', but no subscription" in shop.errors


def test_a_removed_row_is_missed_once_a_closed_month_changes(shop: Shop) -> None:
    shop.post("2025-01-10", 2000, "left", user="ann")
    shop.bill("2025-02-01", ROW, "left,2025-01-01,UTC,")
    shop.bill("2025-03-01", ROW)
    shop.post("2025-01-30", 1, "left", user="ann")
    shop.bill("2025-03-01", ROW, status=1)
    assert "'left': has late usage or refunds of 'tokens', but no subscription" in shop.errors


def test_a_plan_must_not_misname_a_meter_that_another_plan_has(shop: Shop) -> None:
    shop.edit("prices.py", '"gb:max"', '"gigabytes:max"')
    shop.edit("prices.py", 'tiers={"tokens": By(', 'tiers={"gb": [(0, "1")], "tokens": By(')
    shop.post("2025-01-10", 5, user="ann")
    shop.post("2025-01-10", 7, meter="gb")
    assert shop.bill("2025-02-01", ROW + ",pro", status=1) == []
    assert "prices 'gigabytes', which nobody sends, but not 'gb'" in shop.errors
    set_free(shop, "FREE_METERS", "gb")
    assert shop.bill("2025-02-01", ROW + ",pro") and shop.errors == ""


def test_an_outage_does_not_look_like_an_absence_of_tenants(shop: Shop) -> None:
    lines = shop.bill("2025-02-01", ROW)
    shop.service.kill()
    assert shop.bill("2025-02-01", ROW, status=1) == lines
    assert "cannot look for tenants without a subscription" in shop.errors


@pytest.mark.parametrize("is_free", [True, False])
def test_a_meter_in_no_plan_stops_its_customer_until_it_is_priced_or_free(shop: Shop, is_free: bool) -> None:
    rows = [ROW, "globex,2025-01-01,UTC,"]
    shop.bill("2025-02-01", *rows)
    shop.post("2025-02-10", 7, meter="images")
    assert {line["tenant"] for line in shop.bill("2025-03-01", *rows, status=1)} == {"globex"}
    assert all(text in shop.errors for text in ["'acme'", '"images"', "FREE_METERS"]), shop.errors
    if is_free:
        set_free(shop, "FREE_METERS", "images")
    else:
        shop.edit("prices.py", '"tokens": [', '"images": [(0, "2")], "tokens": [')
    assert amounts(shop.bill("2025-03-01", *rows), "images", "quantity") == ([] if is_free else ["7 14.00"])
    assert shop.errors == ""


def test_a_year_with_a_trial_changes_of_plan_and_reservations_prints_no_warning(shop: Shop) -> None:
    shop.edit("prices.py", "PLANS = {", 'PLANS = {"trial": Plan(Decimal("0.00"), {}),')
    shop.edit("prices.py", '"gb:max":', '"seats:latest": [(0, "1")], "unused": [(0, "1")], "gb:max":')
    plans = {1: "trial", 2: "standard", 5: "pro", 9: "models"}
    rows = [f"acme,2024-{month:02}-01,UTC,,{plan}" for month, plan in plans.items()]
    for month in range(1, 13):
        day = f"2024-{month:02}-10"
        shop.post(day, 2000, **({"user": "ann"} if month < 9 else {"model": "small"}))
        shop.post(day, 4000, headcount_reserved="true")
        shop.post(day, 3, meter="gb")
        if month < 9:
            shop.post(day, 5, meter="seats")
        lines = shop.bill(f"{2024 + month // 12}-{month % 12 + 1:02}-01", *rows)
        assert shop.errors == ""
    assert [line["quantity"] for line in lines if line["item"] == "tokens"] == ["2000"] * 11
    assert amounts(lines, "gb:max", "quantity") == ["3 0.30"] * 4


def test_a_real_warning_of_a_closing_names_its_customer(shop: Shop) -> None:
    shop.post("2025-01-10", 2000, user="ann")
    shop.post("2025-01-11", 2000, usr="bob")
    shop.bill("2025-02-01", ROW)
    (warning,) = shop.errors.splitlines()
    assert warning.startswith("tenant 'acme': warning: closing up to 2025-02-01: ") and "lack its dimension" in warning


def test_a_plan_that_misspells_another_plans_meter_is_refused(shop: Shop) -> None:
    shop.edit("prices.py", '"tokens": By(', '"tokns": By(')
    shop.post("2025-01-10", 2000, model="small")
    assert shop.bill("2025-02-01", f"{ROW},models", status=1) == []
    assert "'tokns', which nobody sends" in shop.errors


def test_a_manual_closing_that_omits_a_new_plans_meter_is_refused(shop: Shop) -> None:
    rows = [ROW, "acme,2025-02-01,UTC,,pro"]
    shop.bill("2025-02-01", *rows)
    shop.post("2025-02-05", 30, meter="gb")
    shop.close("2025-02-10")
    assert shop.bill("2025-03-01", *rows, status=1) == []
    assert "2025-02-10T000000.000Z omits usage of 'gb'" in shop.errors
    shutil.rmtree(shop.home / "books/tenant-acme/2025-02-10T000000.000Z")
    assert amounts(shop.bill("2025-03-01", *rows), "gb:max", "quantity") == ["30 3.00"]


def test_only_the_owner_can_read_the_books(shop: Shop) -> None:
    shop.options["umask"] = 0o022
    shop.bill("2025-02-01", ROW)
    paths = [shop.home / "books", *shop.home.glob("books/**/*")]
    assert "issued.json" in [path.name for path in paths]
    assert [path for path in paths if path.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO)] == []
