"""The scenario of browser.py for the usage of all tenants, and for a tenant's windows and cohorts."""

import csv
import io
import subprocess
from datetime import datetime, timezone

from browser_usage import expect_counts, post, total, visit
from pages import check_accessible, new_page
from playwright.sync_api import Browser, Page, Route, expect

NOW = datetime(2025, 3, 10, 11, 50, tzinfo=timezone.utc)
ODD = '=1+1,"<b>x</b>"'
# Until NOW, March has three ids. February has two until the same day and hour, and one after it.
EVENTS = [
    ("a", "2025-02-03T12:00:00Z"),
    ("b", "2025-02-04T12:00:00Z"),
    ("a", "2025-02-10T11:59:00Z"),
    ("c", "2025-02-10T12:00:00Z"),
    ("a", "2025-03-01T12:00:00Z"),
    ("c", "2025-03-02T12:00:00Z"),
    ("d", "2025-03-10T09:00:00Z"),
]
# Tenant, and its cost in January and in February. A float can't tell the first two apart.
COSTS = [("shop", "9007199254740992", "9007199254740993"), (ODD, "-2.5", "-7.75"), ("trial", "0", "0.1")]
MANY = 1_005


def open_usage(page: Page, url: str, query: str) -> None:
    page.goto("about:blank")
    page.goto(f"{url}/#/usage?{query}")


def saved(page: Page, button: str) -> tuple[str, list[list[str]]]:
    with page.expect_download() as started:
        page.get_by_role("button", name=button).click()
    text = started.value.path().read_text(encoding="utf-8-sig")
    return started.value.suggested_filename, list(csv.reader(io.StringIO(text)))


def expect_row(page: Page, tenant: str, numbers: list[str]) -> None:
    row = page.locator(".totals tr", has=page.get_by_role("link", name=tenant, exact=True))
    expect(row.locator(".number")).to_have_text(numbers)


def check_narrow_and_dark(page: Page, where: str) -> None:
    check_accessible(page, where)
    page.emulate_media(color_scheme="dark")
    page.set_viewport_size({"width": 360, "height": 900})
    check_accessible(page, f"{where}, narrow and dark")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360, where
    page.emulate_media(color_scheme="light")
    page.set_viewport_size({"width": 1280, "height": 900})


def begins_with_a_command(page: Page, url: str) -> None:
    page.goto(url)
    subprocess.run(["sh", "-c", page.locator("pre").inner_text()], check=True, capture_output=True)
    expect_row(page, "acme", ["1", "0", "↑ +1"])
    expect(page.locator("pre")).to_have_count(0)


def compares_like_with_like(page: Page, url: str) -> None:
    post(url, "shop", EVENTS)
    page.get_by_label("Range").select_option("this-month")
    expect_row(page, "shop", ["3", "2", "↑ +50.0%"])
    expect(page.get_by_text("Still running. Compared with 1 Feb 2025, 00:00 – 10 Feb 2025, 12:00 UTC.")).to_be_visible()
    expect(total(page)).to_have_text("4 distinct ids · ↑ +100.0% · 2 tenants · 1 Mar – 10 Mar 2025 · UTC")
    name, rows = saved(page, "Download live totals")
    assert name == "usage-distinct-2025-03-01-to-2025-03-10-so-far.csv", name
    assert [row[4] for row in rows] == ["count", "1", "3"], rows
    for query, before in [
        ("range=last-month", "1 Jan – 31 Jan 2025"),
        ("from=2025-02-02&to=2025-03-02", "5 Jan – 1 Feb 2025"),
        ("range=7d&tz=America/New_York", "25 Feb 2025, 00:00 – 3 Mar 2025, 08:00 UTC-05:00"),
        ("from=2025-03-01T06:00:00Z&to=2025-03-01T08:00:00Z", "1 Mar 2025, 04:00 – 06:00 UTC"),
    ]:
        open_usage(page, url, query)
        expect(page.get_by_text(f"Compared with {before}.")).to_be_visible()


def compares_exact_amounts(page: Page, url: str) -> None:
    readings = [
        {"tenant": tenant, "id": month, "time": f"2025-0{month}-15T00:00:00Z", "values": {"cost": cost}}
        for tenant, *costs in COSTS
        for month, cost in enumerate(costs, 1)
    ]
    assert page.request.post(f"{url}/readings", data=readings).ok
    open_usage(page, url, "range=last-month")
    page.get_by_label("Meter").select_option("cost")
    expect_row(page, "shop", ["9,007,199,254,740,993", "9,007,199,254,740,992", "↑ <0.1%"])
    expect_row(page, ODD, ["-7.75", "-2.5", "↓ -5.25"])
    expect_row(page, "trial", ["0.1", "0", "↑ +0.1"])
    check_narrow_and_dark(page, "a meter of all tenants")
    name, (head, *rows) = saved(page, "Download live totals")
    assert (name, head) == ("cost-2025-02-01-to-2025-02-28.csv", "tenant meter measure from to value exact".split())
    assert [(row[0], row[5]) for row in rows] == [(f"'{ODD}", "-7.75"), ("shop", COSTS[0][2]), ("trial", "0.1")], rows
    page.get_by_label("Meter").select_option(label="Another…")
    page.get_by_label("Its name").fill("a?b")
    page.keyboard.press("Enter")
    expect(page.get_by_text("No tenant has this meter.")).to_be_visible()


def reads_a_page_and_saves_all(page: Page, url: str) -> None:
    events = [{"id": "1", "tenant": f"t-{number:04}", "time": "2025-02-01T00:00:00Z"} for number in range(MANY)]
    assert page.request.post(f"{url}/events", data=events).ok
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    open_usage(page, url, "range=last-month&prefix=t-")
    page.get_by_role("link", name="Next page").click()
    expect_row(page, "t-0039", ["1", "0", "↑ +1"])
    assert sum(address.startswith(f"{url}/usage?") for address in asked) == 4, asked
    expect(page.locator(".total")).to_have_count(0)

    def inexact(route: Route) -> None:
        route.fulfill(json={**route.fetch().json(), "exact": False})

    page.route(lambda address: "cursor=t-0999" in address, inexact, times=1)
    page.get_by_role("button", name="Download live totals").click()
    expect(page.get_by_text("Nothing was downloaded")).to_be_visible()
    _, (_, *rows) = saved(page, "Download live totals")
    assert [row[0] for row in rows] == [event["tenant"] for event in events], rows
    page.route(lambda address: "from=2025-01-01" in address, inexact, times=1)
    page.get_by_role("button", name="Show").click()
    expect_row(page, "t-0000", ["1", "–", "–"])


def rolls_a_window(page: Page, url: str) -> None:
    visit(page, url, "from=2025-03-04&to=2025-03-10", "shop")
    page.get_by_label("Rolling window").select_option(label="7 days")
    expect_counts(page, [2, 2, 2, 2, 1, 0])
    assert page.url.endswith("&window=7"), page.url
    _, (head, first, *_) = saved(page, "Download CSV")
    assert (head[4:], first[4:]) == (["count", "exact", "window"], ["2", "true", "7"]), (head, first)


def maps_cohorts(page: Page, url: str) -> None:
    page.get_by_label("Measure").select_option("cohorts")
    expect(page.get_by_text("No new ids in this period.")).to_be_visible()
    visit(page, url, "from=2025-02-03&to=2025-03-01&measure=cohorts&step=hour", "shop")
    page.get_by_role("link", name="Use a step that fits the range").click()
    cells = page.locator(".heat tbody tr").first.locator("td")
    expect(cells).to_have_text(["2", "50% 1", "0% 0", "0%* 0"])
    page.get_by_label("Last day").fill("2025-03-02")
    page.get_by_role("button", name="Show").click()
    expect(cells).to_have_text(["2", "50% 1", "0% 0", "50% 1"])
    check_narrow_and_dark(page, "cohorts")
    _, (head, *rows) = saved(page, "Download CSV")
    assert head == "tenant from to size later active exact".split(), head
    assert ["".join(row[3:6]) for row in rows[:5]] == ["202", "211", "220", "231", "101"], rows


def run_all_usage(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages, timezone_id="Asia/Tokyo")
    page.clock.install(time=NOW)
    for scenario in [
        begins_with_a_command,
        compares_like_with_like,
        compares_exact_amounts,
        reads_a_page_and_saves_all,
        rolls_a_window,
        maps_cohorts,
    ]:
        page.clock.set_system_time(NOW)
        scenario(page, url)
    assert all("status of 400" in it for it in messages), messages
