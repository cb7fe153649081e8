"""The scenarios of browser.py for usage on a tenant's page."""

import csv
import json
import os
import subprocess
import urllib.request
from datetime import datetime, timezone
from urllib.parse import quote

from pages import check_accessible, new_page, sign_in
from playwright.sync_api import Browser, Locator, Page, Route, expect

# In Berlin, 26 October 2025 has the hour from 02:00 twice, and the first event is on the 25th.
EVENTS = [
    ("a", "2025-10-24T22:30:00Z"),
    ("a", "2025-10-26T00:30:00Z"),
    ("b", "2025-10-26T01:30:00Z"),
    ("c", "2025-10-26T01:45:00Z"),
    ("c", "2025-10-27T12:00:00Z"),
]
DAYS = "from=2025-10-24&to=2025-10-28&step=day"
BERLIN = f"{DAYS}&tz=Europe/Berlin"
# It is 1 November in Berlin, and 31 October in UTC and in the browser.
NOW = datetime(2025, 10, 31, 23, 30, tzinfo=timezone.utc)
ODD = ['=1+1,"<b>x</b>"', "it's $(echo x) `echo y` !! \\n", "  a/b?c#d%\u202e\u00a0🦀"]
NO_EVENTS = "This tenant has no events yet."


def post(url: str, tenant: str, events: list[tuple[str, str]], route: str = "events") -> None:
    body = json.dumps([{"id": name, "tenant": tenant, "time": time} for name, time in events])
    request = urllib.request.Request(f"{url}/{route}", body.encode(), {"Content-Type": "application/json"})
    urllib.request.urlopen(request).read()


def visit(page: Page, url: str, query: str, tenant: str = "acme") -> None:
    page.goto("about:blank")
    page.goto(f"{url}/#/tenants/{quote(tenant, safe='')}?{query}")


def is_usage(address: str) -> bool:
    return "/usage?" in address


def total(page: Page) -> Locator:
    return page.locator("p:has(.total)")


def expect_counts(page: Page, counts: list[int]) -> None:
    if page.locator("details[open]").count() == 0:
        page.get_by_text("Table", exact=True).click()
    expect(page.locator(".bars tbody .number")).to_have_text([str(count) for count in counts])


def saved(page: Page) -> list[list[str]]:
    with page.expect_download() as started:
        page.get_by_role("button", name="Download CSV").click()
    text = started.value.path().read_text(encoding="utf-8")
    assert text.startswith("\ufefftenant,measure,from,to,count,exact\n"), text
    return list(csv.reader(text.splitlines()[1:]))


def follow_advice(page: Page, key: str = "") -> None:
    """Runs the command that the page shows, which gives the tenant its first event."""
    expect(page.get_by_text(NO_EVENTS)).to_be_visible()
    command = page.locator("pre").inner_text()
    subprocess.run(["sh", "-c", command], env={**os.environ, "HEADCOUNT_KEY": key}, check=True, capture_output=True)
    page.get_by_role("button", name="Show").click()
    expect(total(page)).to_contain_text("1 distinct id ·")
    expect(page.get_by_text(NO_EVENTS)).to_have_count(0)


def keeps_the_choice_in_the_address(page: Page, url: str) -> None:
    visit(page, url, DAYS)
    expect(total(page)).to_have_text("3 distinct ids · 24 Oct – 27 Oct 2025 · UTC")
    expect(page.get_by_text("The total is not the sum")).to_be_visible()
    expect_counts(page, [1, 0, 3, 1])
    page.get_by_label("Time zone").fill("Europe/Berlin")
    page.keyboard.press("Enter")
    expect_counts(page, [0, 1, 3, 1])
    expect(page.get_by_label("Time zone")).to_be_focused()
    page.get_by_label("Measure").select_option("new")
    expect_counts(page, [0, 1, 2, 0])
    expect(page.get_by_text("The total is the sum")).to_be_visible()
    assert page.url.endswith(f"?{BERLIN}&measure=new"), page.url
    page.reload()
    expect_counts(page, [0, 1, 2, 0])
    page.go_back()
    expect(page.get_by_label("Measure")).to_have_value("distinct")
    expect_counts(page, [0, 1, 3, 1])
    page.get_by_label("Last day").fill("2025-10-25")
    page.get_by_role("button", name="Show").click()
    expect_counts(page, [0, 1])
    visit(page, url, "from=2025-10-26T01:00:00Z&to=2025-10-26T01:45:00Z")
    page.get_by_label("Step").select_option("15m")
    expect_counts(page, [0, 0, 1])


def resolves_ranges_in_the_zone(page: Page, url: str) -> None:
    visit(page, url, "tz=Europe/Berlin")
    expect(total(page)).to_contain_text("3 Oct – 1 Nov 2025")
    for name, span in [
        ("Today", "· 1 Nov 2025"),
        ("Last 7 days", "26 Oct – 1 Nov 2025"),
        ("This month", "· 1 Nov 2025"),
        ("Last 90 days", "4 Aug – 1 Nov 2025"),
        ("Last 12 months", "1 Dec 2024 – 1 Nov 2025"),
        ("Last month", "1 Oct – 31 Oct 2025"),
    ]:
        page.get_by_label("Range").select_option(label=name)
        expect(total(page)).to_contain_text(span)
    assert "?from=2025-10-01&to=2025-11-01&tz=" in page.url, page.url
    page.get_by_label("Step").select_option(label="Whole range")
    expect_counts(page, [3])


def labels_times_in_the_zone(page: Page, url: str) -> None:
    visit(page, url, "from=2025-10-26&to=2025-10-27&tz=Europe/Berlin")
    chart, reading = page.get_by_role("slider"), page.locator(".reading")
    expect(chart).to_have_attribute("aria-valuemax", "25")
    page.wait_for_function("() => window.drawn.includes('26 Oct')")
    drawn = page.evaluate("window.drawn")
    assert drawn[:4] == ["00:00", "26 Oct", "02:00", "03:00"], drawn
    page.get_by_role("button", name="Download CSV").focus()
    for key in ["Tab", "ArrowRight", "ArrowRight"]:
        page.keyboard.press(key)
    expect(reading).to_have_text("26 Oct 2025, 02:00 UTC+02:00 – 02:00 UTC+01:00 · 1 id")
    page.keyboard.press("ArrowRight")
    expect(chart).to_have_attribute("aria-valuetext", "26 Oct 2025, 02:00 – 03:00 UTC+01:00 · 2 ids")
    page.locator(".u-over").hover()
    expect(reading).to_have_text("26 Oct 2025, 11:00 – 12:00 UTC+01:00 · 0 ids")


def shows_only_the_latest_answer(page: Page, url: str) -> None:
    held: list[Route] = []
    visit(page, url, BERLIN)
    expect_counts(page, [0, 1, 3, 1])
    page.route(is_usage, lambda route: held.append(route), times=1)
    page.get_by_label("Measure").select_option("new")
    expect(page.get_by_role("button", name="Download CSV")).to_be_disabled()
    with page.expect_event("requestfailed", lambda request: "measure=new" in request.url):
        page.get_by_label("Step").select_option("week")
    expect_counts(page, [3])
    held[0].continue_()
    assert [row[4] for row in saved(page)] == ["3"]


def reads_again_once_a_minute(page: Page, url: str) -> None:
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    visit(page, url, BERLIN)
    expect_counts(page, [0, 1, 3, 1])
    page.get_by_label("Time zone").fill("half of a")
    # A jump of the clock looks like a lost connection, and a new connection would read at once.
    page.route("**/dashboard/session", lambda route: route.fulfill(status=503))
    page.clock.fast_forward(20_000)
    page.route(is_usage, lambda route: route.fulfill(status=503, json={"title": "Busy"}), times=1)
    assert len(list(filter(is_usage, asked))) == 1, asked
    page.clock.fast_forward(60_000)
    expect(page.get_by_text("Busy. The numbers below are old.")).to_be_visible()
    post(url, "acme", [("d", "2025-10-24T12:00:00Z")])
    page.clock.fast_forward(60_000)
    expect_counts(page, [1, 1, 3, 1])
    expect(page.locator(".usage .trouble")).to_have_count(0)
    expect(page.get_by_label("Time zone")).to_have_value("half of a")


def says_what_is_wrong(page: Page, url: str) -> None:
    for query, message in [
        ("tz=new york", "such as America/New_York"),
        ("tz=<b>x</b>", '"<b>x</b>" is not a time zone'),
        ("range=12mo&step=15m", "more than 10000 buckets"),
        ("from=2025-10-26T01:05:00Z", "not on a quarter-hour"),
        ("from=2025-13-01", "does not exist"),
        ("to=2025-10-26", "from is missing"),
        ("step=constructor", "step must be"),
        ("range=constructor", "unknown range"),
    ]:
        visit(page, url, query)
        expect(page.get_by_role("alert")).to_contain_text(message)
        expect(total(page)).to_be_hidden()
    page.get_by_label("Range").select_option("90d")
    expect(total(page)).to_contain_text("3 distinct ids")
    expect(page.locator(".trouble")).to_have_count(0)

    def inexact(route: Route) -> None:
        route.fulfill(json={**route.fetch().json(), "exact": False, "missing_partitions": [1, 3]})

    page.route(is_usage, inexact)
    visit(page, url, DAYS)
    expect(page.get_by_role("alert")).to_contain_text("not exactPartitions that did not answer: 1, 3.")
    expect(total(page)).to_contain_text("(not exact)")
    assert {row[5] for row in saved(page)} == {"false"}
    check_accessible(page, "usage that is not exact")
    visit(page, url, DAYS, "nobody")
    expect(page.get_by_text("No events were found in this period.")).to_be_visible()
    page.unroute(is_usage)


def tells_no_events_from_none_in_the_period(page: Page, url: str) -> None:
    visit(page, url, "from=2020-01-01&to=2020-02-01")
    expect(page.get_by_text("No events in this period.")).to_be_visible()
    page.get_by_role("link", name="Show the months with events").click()
    expect(total(page)).to_have_text("3 distinct ids · 1 Oct – 31 Oct 2025 · UTC")
    for tenant in ODD:
        post(url, tenant, EVENTS, "items")
        visit(page, url, "", tenant)
        follow_advice(page)
        rows = saved(page)
        name = f"'{tenant}" if tenant.startswith("=") else tenant
        assert rows[-1] == [name, "distinct", "2025-10-31T00:00:00Z", "2025-11-01T00:00:00Z", "1", "true"], rows
        assert len(rows) == 30, rows


def fits_every_screen(page: Page, url: str) -> None:
    for tenant, last in [("acme", page.locator("canvas")), ("x" * 256, page.locator("pre"))]:
        visit(page, url, BERLIN, tenant)
        expect(last).to_be_visible()
        if tenant == "acme":
            expect_counts(page, [0, 1, 3, 1])
        for is_dark, width in [(False, 1600), (True, 360)]:
            page.emulate_media(color_scheme="dark" if is_dark else "light")
            page.set_viewport_size({"width": width, "height": 900})
            check_accessible(page, f"usage of {tenant}, {width}")
            assert page.evaluate("document.documentElement.scrollWidth") <= width
            box = last.bounding_box()
            assert box and width / 2 < box["width"] < width, box


def run_usage(browser: Browser, url: str) -> None:
    messages: list[str] = []
    post(url, "acme", EVENTS)
    page = new_page(browser, messages, timezone_id="America/Los_Angeles")
    page.clock.install(time=NOW)
    # The axes are on a canvas, so their labels are noted as they are drawn.
    page.add_init_script("""
        window.drawn = [];
        const { fillText } = CanvasRenderingContext2D.prototype;
        CanvasRenderingContext2D.prototype.fillText = function (text, ...rest) {
          window.drawn.push(text);
          fillText.call(this, text, ...rest);
        };""")
    for scenario in [
        keeps_the_choice_in_the_address,
        resolves_ranges_in_the_zone,
        labels_times_in_the_zone,
        shows_only_the_latest_answer,
        says_what_is_wrong,
        tells_no_events_from_none_in_the_period,
        fits_every_screen,
        reads_again_once_a_minute,
    ]:
        page.clock.set_system_time(NOW)
        scenario(page, url)
    assert all("status of 400" in it or "status of 503" in it for it in messages), messages


def run_usage_keys(browser: Browser, url: str, write: str, read: str) -> None:
    page = new_page(browser, [])
    page.goto(url)
    sign_in(page, read)
    expect(page.get_by_text("The tenants of this key have no items yet.")).to_be_visible()
    visit(page, url, "range=7d")
    expect(page.get_by_label("Range")).to_have_value("7d")
    follow_advice(page, write)
    other = {"id": "1", "tenant": "other"}
    assert page.request.post(f"{url}/events", data=other, headers={"Authorization": f"Bearer {write}"}).ok
    page.get_by_role("link", name="Usage").click()
    expect(page.locator(".totals tbody th")).to_have_text(["acme"])
    with page.expect_download() as started:
        page.get_by_role("button", name="Download live totals").click()
    assert [row.split(",")[0] for row in started.value.path().read_text("utf-8").splitlines()[1:]] == ["acme"]
    readings = [{"id": "1", "tenant": tenant, "values": {"tokens": 5}} for tenant in ("acme", "other")]
    assert page.request.post(f"{url}/readings", data=readings, headers={"Authorization": f"Bearer {write}"}).ok
    page.reload()
    expect(total(page)).to_contain_text("5 sum of tokens · ↑ +5 · 1 tenant")
    visit(page, url, "", "other")
    expect(page.get_by_role("alert")).to_contain_text("The API key does not allow this")
    expect(total(page)).to_be_hidden()
