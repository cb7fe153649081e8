"""The prices of `examples/billing`, against a real service.

Invariant: a period's lines add up to the price of its final readings, or the program says why not.
"""

import random
import re
from collections import Counter, defaultdict
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest
from harness import Service
from test_billing import EXAMPLE, Shop, amounts

TIERS = '[(0, "0"), (1000, "0.01")]'
ROW = "acme,2025-01-01,UTC,,own"
VALUES = {"model": ["large", "small"], "region": ["eu", "us"], "kind": ["input"]}
METERS = ["tokens", "calls", "tokens:max", "tokens:distinct:region"]


@pytest.fixture
def shop(service: Service, tmp_path: Path) -> Shop:
    return Shop(service, tmp_path)


def set_prices(shop: Shop, group_by: object = (), **plans: str) -> None:
    """Each plan is the source of its arguments."""
    added = "".join(f"PLANS[{name!r}] = Plan({plan})\n" for name, plan in plans.items())
    (shop.home / "prices.py").write_text(f"{(EXAMPLE / 'prices.py').read_text()}{added}GROUP_BY = {group_by!r}\n")


def tokens_at(price: str) -> str:
    return f'Decimal("5.00"), {{"tokens": {price}}}'


def post_in_regions(shop: Shop, day: str) -> None:
    for region in ["asia", "eu", "us"]:
        shop.post(day, 900, model="small", region=region)


def usage_costs(lines: list[dict[str, Any]]) -> Counter[str]:
    costs: Counter[str] = Counter()
    for line in lines:
        costs[line["period"]] += Decimal(line["amount"]) * (line["item"] != "fee")
    return costs


def test_another_models_prices_by_region_do_not_multiply_free_units(shop: Shop) -> None:
    set_prices(shop, own=tokens_at(f'By("model", {{"large": By("region", {{"eu": {TIERS}}}), "small": {TIERS}}})'))
    post_in_regions(shop, "2025-01-10")
    shop.post("2025-01-10", 900, model="large", region="eu")
    assert usage_costs(shop.bill("2025-02-01", ROW)) == {"2025-01-01": 17}


def test_a_period_keeps_its_group_by_and_inherits_none(shop: Shop) -> None:
    for month in [1, 2, 3]:
        post_in_regions(shop, f"2025-0{month}-10")
    set_prices(shop, ["region"], own=tokens_at(TIERS))
    shop.bill("2025-02-01", ROW)
    set_prices(shop, own=tokens_at(TIERS))
    shop.post("2025-01-11", 200, region="eu")
    shop.post("2025-02-11", 1, "demo", user="ann")
    shop.edit("prices.py", "FREE_TENANTS: list[str] = []", 'FREE_TENANTS = ["demo"]')
    # A manual closing does inherit --by.
    shop.close("2025-03-01")
    lines = shop.bill("2025-04-01", ROW)
    assert usage_costs(lines) == {"2025-01-01": 1, "2025-02-01": 17, "2025-03-01": 17}
    assert "dimensions" not in lines[-1]
    (shop.home / "books/tenant-acme/issued.json").unlink()
    assert shop.bill("2025-04-01", ROW) == lines
    shop.edit("books/tenant-acme/pricing.json", '["region"]', '"region"')
    assert shop.bill("2025-04-01", ROW, status=1) == []
    assert "pricing.json is damaged" in shop.errors


def test_a_first_plan_needs_no_meter(shop: Shop) -> None:
    set_prices(shop, own='Decimal("9.00"), {}')
    for day in ["2025-01-10", "2025-03-10"]:
        shop.post(day, 2000, user="ann")
    lines = shop.bill("2025-04-01", ROW, "acme,2025-03-01,UTC,,standard")
    assert amounts(lines, "fee", "period") == ["2025-01-01 9.00", "2025-02-01 9.00", "2025-03-01 20.00"]
    assert amounts(lines, "tokens", "period") == ["2025-03-01 10.00"]


def test_a_faulty_plan_is_named_with_its_remedy_and_closes_nothing(shop: Shop) -> None:
    prices = {
        '[(0, "0.01"), (1000, "0,5")]': "price '0,5'; write a number",
        '[(0, "NaN")]': "price 'NaN'; write a number",
        "[(0, None)]": "price None; write a number",
        '[(0, "1e200")]': "price '1e200'; write a number",
        '[(Decimal(0), 0), (Decimal("0.01"), 1000)]': "prices before its thresholds; write tiers",
        "[(0, 0.015)]": 'from a float.*write "0.015"',
        "[(0, Decimal(0.15) / 1000)]": 'from a float.*write "0.00015"',
        '[("0", "0"), ("1000", "2")]': "threshold '0'; write whole numbers",
        '[(0, "0"), (1e6, "2")]': "threshold 1000000.0; write whole numbers",
        '[(-1, "2")]': "threshold -1",
        '[(1000, "0.02"), (float("inf"), "0.01")]': "threshold inf.*above each threshold",
        '[(1000, "0.02"), (Decimal("inf"), "0.01")]': "threshold Decimal.*above each threshold",
        '[(1000, "0.02"), (None, "0.01")]': "threshold None.*above each threshold",
        '[(1000, "0.02"), (2**63 - 1, "0.01")]': "upper bounds; write tiers",
        '[(0, "1"), (0, "2")]': "same threshold; keep one",
        '"0.01"': "has '0.01'; write tiers",
        "[]": "write tiers",
        '(0, "0.01")': "write tiers",
        '[(0, 1000, "0.01")]': "write tiers",
        '[(0, "1"), [5, "2"]]': "write tiers",
        'By("model", {"large": Decimal("0.03")})': "model='large' has .*write tiers",
        f'By("size", {{7: {TIERS}}})': "key 7; write text",
        f'By("model,region", {{"large": {TIERS}}})': "write one dimension",
        f'By("model", {TIERS})': "write one dimension",
    }
    faults = {tokens_at(price): error for price, error in prices.items()} | {
        "Decimal(19.99), {}": "fee is .*write whole cents",
        '"5,00", {}': "fee is '5,00'; write whole cents",
        "Decimal(5), None": "tiers={} for a plan without meters",
        f'Decimal(5), {{"tokens:sum": {TIERS}}}': "is no meter; write NAME",
    }
    plans = {f"p{number}": plan for number, plan in enumerate(faults)}
    set_prices(shop, **plans)
    lines = shop.bill("2025-02-01", *(f"{name},2025-01-01,UTC,,{name}" for name in [*plans, "pro"]), status=1)
    assert [line["tenant"] for line in lines] == ["pro"]
    assert [folder.name for folder in shop.home.glob("books/*")] == ["tenant-pro"]
    for name, error in zip(plans, faults.values()):
        assert re.search(f"plan '{name}': .*{error}", shop.errors)


def test_a_fault_of_the_whole_price_list_closes_nothing(shop: Shop) -> None:
    set_prices(shop, "region", own=tokens_at(TIERS))
    assert shop.bill("2025-02-01", ROW, status=1) == []
    assert "GROUP_BY is 'region'; write a list" in shop.errors
    set_prices(shop, own='Decimal("5,00"), {}')
    assert shop.bill("2025-02-01", ROW, status=1) == []
    assert re.search(r"prices.py, line \d+: write numbers.*5,00", shop.errors)
    assert not (shop.home / "books").exists()


def test_unusual_but_exact_prices_are_billed(shop: Shop) -> None:
    costs = {
        '[(1000, "2"), (0, Decimal("0.015"))]': "17.00",
        "([0, 0], [Decimal(1000), 0.25])": "0.25",
        '[(1000, "3")]': "3.00",
        '[(0, 0), (Decimal("0.5"), 2)]': "2001.00",
        "[(0, Decimal(1) / 3)]": "333.67",
        '[(0, "-1e-2")]': "-10.01",
    }
    plans = {f"p{number}": f'19.99, {{"tokens": {price}}}' for number, price in enumerate(costs)}
    set_prices(shop, **plans)
    for name in plans:
        shop.post("2025-01-10", 1001, name)
    lines = shop.bill("2025-02-01", *(f"{name},2025-01-01,UTC,,{name}" for name in plans))
    assert [line["amount"] for line in lines] == [amount for cost in costs.values() for amount in ["19.99", cost]]


def test_tiers_that_could_be_upper_bounds_are_refused(shop: Shop) -> None:
    set_prices(shop, own=tokens_at('By("model", {None: [(1000, "0.02"), (999_999_999, "0.01")]})'))
    shop.post("2025-01-10", 1001)
    assert shop.bill("2025-02-01", ROW, status=1) == []
    assert re.search("plan 'own': tokens.* would be free up to 1000", shop.errors)
    shop.edit("prices.py", "None: [", 'None: [(0, "0"), ')
    assert amounts(shop.bill("2025-02-01", ROW), "tokens", "quantity") == ["1001 0.02"] and shop.errors == ""


def test_a_fee_is_printed_as_a_number(shop: Shop) -> None:
    set_prices(shop, own='" 1_000.00", {}')
    assert amounts(shop.bill("2025-02-01", ROW), "fee", "period") == ["2025-01-01 1000.00"]


def test_a_negative_sum_is_reported_until_it_is_corrected(shop: Shop) -> None:
    set_prices(shop, own=tokens_at('[(0, "0.03")]'))
    shop.post("2025-01-10", 5000)
    refund = shop.post("2025-02-10", -2000)
    assert usage_costs(shop.bill("2025-03-01", ROW)) == {"2025-01-01": 150, "2025-02-01": 0}
    assert "'acme': warning: tokens is negative (-2000) in the period from 2025-02-01" in shop.errors
    moved = {"tenant": "acme", "id": refund, "revision": 1, "time": "2025-01-10T12:00:00Z", "values": {"tokens": -2000}}
    shop.service.http.post("/readings", json=moved).raise_for_status()
    assert usage_costs(shop.bill("2025-04-01", ROW)) == Counter({"2025-01-01": 90})
    assert shop.errors == ""


def test_the_error_of_a_corrected_unpriced_reading_names_the_way_out(shop: Shop) -> None:
    row = "acme,2025-01-01,UTC,,models"
    reading = {"tenant": "acme", "id": shop.post("2025-01-10", 1000, model="lrage"), "time": "2025-01-10T11:00:00Z"}
    shop.bill("2025-02-01", row, status=1)
    reading |= {"revision": 1, "values": {"tokens": 1000}, "dimensions": {"model": "large"}}
    shop.service.http.post("/readings", json=reading).raise_for_status()
    assert shop.bill("2025-03-01", row, status=1) == []
    assert "model='lrage'; add one to prices.py, even if you have since corrected" in shop.errors
    shop.edit("prices.py", '"small":', '"lrage": [(0, "1")], "small":')
    assert usage_costs(shop.bill("2025-03-01", row)) == Counter({"2025-01-01": 30})


def random_price(rng: random.Random, dimensions: list[str], scale: int) -> Any:
    """Tiers, or a dimension with a price for each of its values."""
    if dimensions and rng.random() < 0.25 * len(dimensions):
        name, *others = rng.sample(dimensions, len(dimensions))
        return name, {value: random_price(rng, others, scale) for value in [*VALUES[name], None]}
    thresholds = [0, *rng.sample(range(1, scale), rng.randint(1, 2))]
    return [(threshold, f"0.{rng.randrange(1000):03}") for threshold in rng.sample(thresholds, len(thresholds))]


def source(price: Any) -> str:
    if isinstance(price, list):
        return repr(price)
    return f"By({price[0]!r}, {{{', '.join(f'{value!r}: {source(inner)}' for value, inner in price[1].items())}}})"


def naive_cost(meter: str, price: Any, readings: list[dict[str, Any]]) -> Fraction:
    """Hands the readings down the price tree, and prices each leaf unit by unit."""
    if not isinstance(price, list):
        name, prices = price
        parts = {value: [each for each in readings if each["dimensions"].get(name) == value] for value in prices}
        return sum(naive_cost(meter, prices[value], part) for value, part in parts.items())
    values = [reading["values"][meter.split(":")[0]] for reading in readings]
    quantity = {
        "tokens:max": max(values, default=0),
        "tokens:distinct:region": len({reading["dimensions"].get("region") for reading in readings} - {None}),
    }.get(meter, sum(values))
    cost = sum(Fraction(max(tier for tier in price if tier[0] <= unit)[1]) for unit in range(quantity))
    return Fraction(int(cost * 100 + Fraction(1, 2)), 100)


@pytest.mark.parametrize("seed", range(8))
def test_random_prices_add_up_to_a_naive_pricing_of_the_final_readings(shop: Shop, seed: int) -> None:
    rng = random.Random(seed)
    plans: dict[str, dict[str, Any]] = {"flat": {}}
    for name in ["a", "b", "c"]:
        plans[name] = {
            meter: random_price(rng, [], 3) if ":" in meter else random_price(rng, list(VALUES), 60)
            for meter in rng.sample(METERS, 3)
        }
    sources = {
        name: f"Decimal({fee}), {{{', '.join(f'{meter!r}: {source(price)}' for meter, price in plan.items())}}}"
        for fee, (name, plan) in enumerate(plans.items())
    }
    rows, periods, readings, lines = [], {}, {}, []
    for month in range(1, 6):
        start, group_by = f"2025-0{month}-01", rng.choice([[], [], ["region"], ["kind", "model"]])
        if not rows or rng.random() < 0.5:
            plan = rng.choice(list(plans))
            rows.append(f"acme,{start},UTC,,{plan}")
        periods[start] = (plan, group_by)
        # A repeated id is a correction, which can move its reading to another month or group.
        for number in rng.sample(range(50), 20):
            groups = {name: rng.choice([*values, None]) for name, values in VALUES.items()}
            readings[number] = {
                "tenant": "acme",
                "id": f"{number}",
                "revision": month,
                "time": f"2025-0{rng.choice([month, rng.randint(1, month)])}-15T00:00:00Z",
                "values": {"tokens": rng.randint(-10, 60), "calls": rng.randint(0, 40)},
                "dimensions": {name: value for name, value in groups.items() if value},
            }
        shop.service.http.post("/readings", json=list(readings.values())).raise_for_status()
        set_prices(shop, group_by, **sources)
        issued, lines = lines, shop.bill(f"2025-0{month + 1}-01", *rows)
        assert lines[: len(issued)] == issued

    billed, expected = Counter(), Counter()
    for line in lines:
        billed[line["period"], line["item"]] += Fraction(line["amount"])
    for start, (plan, group_by) in periods.items():
        expected[start, "fee"] = list(plans).index(plan)
        for meter, price in plans[plan].items():
            parts = defaultdict(list)
            for reading in readings.values():
                if reading["time"][:7] == start[:7]:
                    parts[tuple(reading["dimensions"].get(name) for name in group_by if ":" not in meter)] += [reading]
            expected[start, meter] = sum(naive_cost(meter, price, part) for part in parts.values())
    assert billed == expected
