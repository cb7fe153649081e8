"""The scenario of browser.py in which readings expire while a customer's pages are open."""

from collections.abc import Callable
from typing import Any

from browser_meters import saved
from browser_readings import LOOK_UP, button, expect_ids, numbered
from browser_taking_back import submit
from pages import check_accessible, new_page, sign_in
from playwright.sync_api import Browser, Page, expect

Expire = Callable[[str], None]

MONTHS = "from=2025-01-01&to=2025-09-01"
# Midnight in Berlin.
JUNE = "2025-05-31T22:00:00Z"


def reading(name: str, time: str, tenant: str = "acme", **values: int) -> dict[str, Any]:
    return {"tenant": tenant, "id": name, "time": f"2025-{time}:00:00Z", "values": values, "dimensions": {"user": name}}


READINGS = [
    *(reading(f"r{hour}", f"01-10T{hour:02}", tokens=1000) for hour in range(21)),
    reading("feb", "02-10T12", tokens=400),
    reading("may", "05-31T21", tokens=200),
    reading("edge", "05-31T22", tokens=1),
    reading("jun", "06-30T23", tokens=2),
    reading("jul", "07-10T12", tokens=4),
    reading("may", "07-10T12", cost=7),
    reading("jul", "07-10T12", "other", tokens=50),
]
KEPT = ["jul", "jun", "edge"]


def follows_a_rising_horizon(page: Page, url: str, expire: Expire) -> None:
    expect_ids(page, [*KEPT, "may", "feb", *numbered(20, 6)])
    expire("2025-02-01T00:00:00Z")
    button(page, "Older").click()
    expect(page.locator(".lead")).to_have_text("607 sum of tokens · since 1 Feb 2025, through 31 Aug 2025 · UTC")
    expect_ids(page, [*KEPT, "may", "feb"])
    page.goto(f"{url}/#/usage?{MONTHS}")
    expect(page.locator(".all .total")).to_have_text("607")
    expire("2025-03-15T09:30:00.250Z")
    button(page, "Download live totals").click()
    expect(page.locator(".trouble")).to_contain_text("Readings of this period have expired")
    expect(page.locator(".summary")).to_contain_text("207 sum of tokens · 1 tenant · since 15 Mar 2025, 09:30:00.250")
    rows = saved(page, "Download live totals")[1:]
    assert [row[3:6] for row in rows] == [["2025-03-15T09:30:00.250Z", "2025-09-01T00:00:00Z", "207"]], rows
    page.goto(f"{url}/#/tenants")
    sums = page.locator(".sums")
    expect(sums).to_have_text(["Readings since 15 Mar 2025, 09:30:00.250 (UTC)", "7 sum of cost 207 sum of tokens"])
    expire(JUNE)
    page.clock.fast_forward("01:00:00")
    expect(sums).to_have_text(["Readings since 31 May 2025, 22:00 (UTC)", "7 sum of cost 7 sum of tokens"])


def keeps_calendar_months(page: Page, url: str) -> None:
    page.goto(f"{url}/#/tenants/acme?{MONTHS}&meter=tokens")
    expect_ids(page, KEPT)
    bars = [(row[3], row[5]) for row in saved(page)[1:]]
    assert bars[:3] == [(JUNE, "1"), ("2025-06-01T00:00:00Z", "2"), ("2025-07-01T00:00:00Z", "4")], bars
    assert [row[1] for row in saved(page, "Download readings")[1:]] == KEPT
    submit(page, LOOK_UP, "feb", "As a reading, feb was received: tokens · expired")
    submit(page, LOOK_UP, "may", "is counted: 7 cost · 2025-07-10T12:00:00Z · user: may tokens · expired")
    page.goto(f"{url}/#/tenants/acme?{MONTHS}&meter=tokens&measure=distinct&tz=Europe/Berlin")
    page.get_by_role("link", name="edge").click()
    expect_ids(page, ["edge"])
    expect(page.locator(".lead")).to_contain_text("since 1 Jun 2025, through 31 Aug 2025 · Europe/Berlin")


def compares_only_whole_periods(page: Page, url: str) -> None:
    page.goto(f"{url}/#/usage?from=2025-07-01&to=2025-08-01&meter=tokens")
    expect(page.locator(".change")).to_have_text("↑ +100.0%")
    for period, groups in [("from=2025-06-01&to=2025-07-01", ["jun"]), (MONTHS, KEPT)]:
        page.goto(f"{url}/#/usage?{period}&meter=tokens&by=user")
        expect(page.locator(".groups tbody th")).to_have_text(groups)
        expect(page.get_by_text("before 31 May 2025, 22:00 (UTC) have expired, so no change")).to_be_visible()
        expect(page.locator(".change, .delta, .trouble")).to_have_count(0)


def names_an_expired_period(page: Page, url: str) -> None:
    for view in ["usage", "tenants/acme"]:
        may = f"{url}/#/{view}?from=2025-05-01&to=2025-06-01&tz=Europe/Berlin"
        page.goto(f"{may}&measure=distinct")
        expect(page.locator("main")).to_contain_text("1 distinct id")
        page.goto(f"{may}&meter=tokens")
        expect(page.locator(".expired")).to_contain_text("Readings are kept since 1 Jun 2025 (Europe/Berlin).")
        expect(page.locator(".trouble, .summary:visible")).to_have_count(0)
        check_accessible(page, f"an expired period of {view}")
        page.get_by_role("link", name="Show the readings since then").click()
        expect(page.locator(".total")).to_have_text("7")


def explains_a_tenant_without_meters(page: Page, url: str) -> None:
    for view in ["usage?prefix=left", "tenants/left"]:
        page.goto("about:blank")
        page.goto(f"{url}/#/{view}")
        expect(page.get_by_text("Any readings before 31 May 2025, 22:00 (UTC) have expired.")).to_be_visible()


def offers_a_page_with_a_tenant_without_meters(page: Page, url: str) -> None:
    """The tenant without meters is read first, and acme's sums then bring the horizon into the heading."""
    page.goto(f"{url}/#/tenants?prefix=a")
    expect(page.locator("td.sums")).to_have_text(["", "7 sum of cost 7 sum of tokens"])
    assert button(page, "Download this page").is_enabled()


def run_retention(browser: Browser, url: str, admin: str, customer: str) -> None:
    """The customer's key reads only the tenant acme."""
    messages: list[str] = []
    page = new_page(browser, messages, timezone_id="America/Los_Angeles")

    def post(route: str, data: Any = None) -> None:
        answer = page.request.post(f"{url}/{route}", data=data, headers={"Authorization": f"Bearer {admin}"})
        assert answer.ok, answer.text()

    post("readings", READINGS)
    post("events", [{"tenant": "acme", "id": "ann", "time": "2025-05-10T12:00:00Z"}])
    page.clock.install()
    page.goto(f"{url}/#/tenants/acme?{MONTHS}&meter=tokens")
    sign_in(page, customer)
    follows_a_rising_horizon(page, url, lambda before: post(f"expire?before={before}"))
    keeps_calendar_months(page, url)
    compares_only_whole_periods(page, url)
    names_an_expired_period(page, url)
    post("readings", [reading("late", "01-10T12", "left", tokens=1)])
    button(page, "Sign out").click()
    sign_in(page, admin)
    expect(button(page, "Sign out")).to_be_visible()
    explains_a_tenant_without_meters(page, url)
    post("items", [{"tenant": "abc", "id": "1"}])
    offers_a_page_with_a_tenant_without_meters(page, url)
    assert all("Failed to load resource" in message for message in messages), messages
