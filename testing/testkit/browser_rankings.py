"""The scenario of browser.py for the top tenants, the total of all tenants, and a tenant's top groups."""

from typing import Any

from browser_all_usage import check_narrow_and_dark, expect_row, open_usage
from browser_meters import post, saved
from browser_usage import total, visit
from pages import new_page
from playwright.sync_api import Browser, Page, expect

DAYS = "from=2025-05-03&to=2025-05-05"
ODD = "zz:<b>x</b>"
TENANTS, USERS = 30, 150


def reading(tenant: str, user: str, tokens: int, model: str = "small", day: int = 3) -> dict[str, Any]:
    named = {"tenant": tenant, "id": f"{user}-{day}", "time": f"2025-05-0{day}T12:00:00Z"}
    return {**named, "values": {"tokens": tokens}, "dimensions": {"user": user, "model": model}}


def fill(page: Page, url: str) -> None:
    """The busiest meter, the greatest tenant and its greatest user each come last by name."""
    post(page, url, [reading(f"t{number:02}", "ann", number) for number in range(1, TENANTS + 1)])
    post(page, url, [reading("zeta", f"u{number:03}", 10, "large") for number in range(USERS)])
    post(page, url, [reading("zeta", ODD, 40, day=4), reading("zeta", "ann", 770, day=1), reading("credit", "cy", -5)])
    post(page, url, [{**reading("zeta", "rare", 0), "values": {"audio": 1_000_000}}])


def opens_on_the_total_and_the_top_tenants(page: Page, url: str) -> None:
    names, shares = page.locator(".leaders tbody th"), page.locator(".leaders td.share")
    open_usage(page, url, "")
    expect(page.get_by_label("Meter")).to_have_value("tokens")
    assert page.request.post(f"{url}/events", data={"tenant": "t01", "id": 1, "time": "2025-05-03T12:00:00Z"}).ok
    open_usage(page, url, DAYS)
    expect(total(page)).to_have_text("2,000 sum of tokens · ↑ +159.7% · 32 tenants · 3 May – 4 May 2025 · UTC")
    expect(names).to_have_text(["zeta", *(f"t{number}" for number in range(30, 11, -1))])
    expect_row(page, "zeta", ["1,540", "770", "↑ +100.0%"])
    expect(shares.first).to_have_text("77.0%")
    page.get_by_label("Group by").select_option("model")
    expect(page.locator(".legend li")).to_have_text(["large 1,500", "small 500"])
    expect(page.locator(".groups td.share")).to_have_text(["75.0%", "25.0%"])
    check_narrow_and_dark(page, "the top tenants")
    assert len({row[0] for row in saved(page, "Download live totals")[1:]}) == 32
    page.get_by_role("button", name="More tenants").click()
    expect(page.get_by_role("link", name="t11")).to_be_focused()
    expect(names.last).to_have_text("credit")
    expect(shares.last).to_have_text("–")


def lists_by_name_if_a_ranking_fails(page: Page, url: str) -> None:
    page.route(lambda address: "top=21" in address, lambda route: route.fulfill(status=503), times=1)
    open_usage(page, url, DAYS)
    expect(page.get_by_role("alert")).to_contain_text("The request failed")
    page.get_by_role("link", name="All tenants by name").click()
    page.get_by_role("link", name="Next page").click()
    expect(page.locator(".leaders tbody th").first).to_have_text("t20")
    expect(page.locator(".total, .rank, .share")).to_have_count(0)
    page.get_by_role("link", name="Rank by total").click()
    expect(page.get_by_role("heading", name="Top 20 tenants")).to_be_visible()


def leads_from_a_top_user_to_the_readings(page: Page, url: str) -> None:
    rows = page.locator(".groups tbody tr")
    visit(page, url, f"{DAYS}&step=day", "zeta")
    expect(page.get_by_label("Meter")).to_have_value("tokens")
    page.get_by_label("Group by").select_option("user")
    expect(rows.first.locator("th, td")).to_have_text(["1", ODD, "", "40", "2.6%"])
    expect(rows).to_have_count(10)
    expect(page.get_by_text("too many groups to stack")).to_be_visible()
    page.get_by_role("button", name=ODD).click()
    expect(page.locator(".readings td.id")).to_have_text([f"{ODD}-4"])
    expect(page.get_by_role("heading", name="Readings")).to_be_focused()
    check_narrow_and_dark(page, "the top users")
    page.get_by_role("button", name="More groups").click()
    expect(rows).to_have_count(100)
    rows.nth(39).get_by_role("button").click()
    page.reload()
    expect(rows.nth(39).get_by_role("button")).to_have_attribute("aria-pressed", "true")
    page.go_back()
    expect(page.locator(".readings td.id")).to_have_text([f"{ODD}-4"])
    _, *lines = saved(page)
    assert (len(lines), sum(int(line[6]) for line in lines)) == (2 * (USERS + 1), 1540), lines
    post(page, url, [reading("zeta", "whale", 5000)])
    page.get_by_role("button", name="Show").click()
    expect(page.locator(".legend li").last).to_have_text("other 1,460")
    expect(page.get_by_role("button", name="other")).to_have_count(0)


def outgrows_the_limits_of_the_service(page: Page, url: str) -> None:
    post(page, url, [reading(f"w{number}", "ann", 1, day=1) for number in range(1000)])
    post(page, url, [reading("wz", f"u{number}", 1) for number in range(2100)])
    open_usage(page, url, f"{DAYS}&meter=tokens&by=user&prefix=w")
    expect_row(page, "wz", ["2,100", "0", "↑ +2,100"])
    expect(page.get_by_role("heading", name="Top 10 by user")).to_be_visible()
    expect(page.locator(".groups .trend")).to_have_count(0)
    post(page, url, [reading("wz", f"v{number}", 1) for number in range(8000)])
    page.get_by_role("button", name="Show").click()
    expect(page.get_by_role("alert")).to_contain_text("This dimension has too many values")
    expect(page.locator(".total")).to_have_text("10,100")
    assert sum(int(row[4]) for row in saved(page)[1:]) == 10_100
    page.get_by_label("Find a value of user").fill("v7999")
    page.keyboard.press("Enter")
    expect(page.locator(".groups td.amount")).to_have_text(["1"])


def run_rankings(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages)
    fill(page, url)
    opens_on_the_total_and_the_top_tenants(page, url)
    lists_by_name_if_a_ranking_fails(page, url)
    leads_from_a_top_user_to_the_readings(page, url)
    outgrows_the_limits_of_the_service(page, url)
    assert all("status of 400" in it or "status of 503" in it for it in messages), messages
