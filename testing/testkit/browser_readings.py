"""The scenario of browser.py that goes from a tenant's numbers to the readings behind them."""

import csv
import io
import json
from datetime import datetime, timedelta, timezone
from itertools import count
from typing import Any

from browser_meters import post
from browser_taking_back import submit
from browser_usage import visit
from pages import check_accessible, holding, new_page
from playwright.sync_api import Browser, Locator, Page, expect

DAYS = "from=2025-05-01&to=2025-05-03&step=day&tz=Europe/Berlin&meter=tokens&by=model"
ODD = '=1,"revision":2,<b>x</b>'
# A float has neither.
REVISION, AMOUNT = "9223372036854775807", "6000000.000000000001"
LOOK_UP = "Is an id counted?"
OLDER_COUNTER = {"type": "urn:headcount:problem:older-counter", "title": "A node must be upgraded"}
# The left edge of each cell's last whole digit.
UNITS = """cells => cells.map(({ firstChild: text }) => {
  const [range, end] = [new Range(), text.data.split(".")[0].length];
  range.setStart(text, end - 1);
  range.setEnd(text, end);
  return range.getBoundingClientRect().left;
})"""


def reading(name: str, time: str, tokens: str, model: str | None) -> dict[str, Any]:
    return {"tenant": "acme", "id": name, "time": time, "values": {"tokens": tokens}, "dimensions": {"model": model}}


def is_list(address: str) -> bool:
    return "/tenant/readings?" in address


def expect_ids(page: Page, ids: list[str]) -> None:
    expect(page.locator(".readings :not([inert]) > table td.id")).to_have_text(ids)


def numbered(first: int, last: int) -> list[str]:
    return [f"r{number}" for number in range(first, last - 1, -1)]


def button(page: Page, name: str) -> Locator:
    return page.get_by_role("button", name=name)


def saved(page: Page) -> list[list[str]]:
    with page.expect_download() as started:
        button(page, "Download readings").click()
    head, *rows = csv.reader(io.StringIO(started.value.path().read_text(encoding="utf-8-sig")))
    assert head == "tenant id time revision meter value dimensions".split(), head
    return rows


def leads_with_the_selection_and_finds_both_kinds_of_id(page: Page, url: str) -> None:
    page.goto(f"{url}/#/tenants")
    expect(page.locator("tbody td")).to_have_text(["acme", "6,000,027.500000000001 sum of tokens", ""])
    page.get_by_role("link", name="acme").click()
    lead = page.locator(".figures .lead:visible")
    expect(lead).to_contain_text("0 sum of tokens")
    visit(page, url, "from=2025-04-30T23:00:30.250Z&to=2025-05-03T00:00:00Z&meter=tokens&measure=max")
    period = "30 Apr 2025, 23:00:30.250 – 3 May 2025, 00:00 UTC"
    expect(lead).to_have_text(f"6,000,000.000000000001 max of tokens · {period}")
    expect(page.locator(".big")).to_be_hidden()
    expect(page.get_by_label("First day")).to_have_value("2025-04-30")
    expect(page.get_by_label("Last day")).to_have_value("2025-05-02")
    page.get_by_label("Time zone").fill("Europe/Berlin")
    page.keyboard.press("Enter")
    expect(lead).to_contain_text("1 May 2025, 01:00:30.250 – 3 May 2025, 02:00 UTC+02:00 · Europe/Berlin")
    expect(page.get_by_label("First day")).to_have_value("2025-05-01")
    version = f"6,000,000.000000000001 tokens · 2025-05-01T22:30:00.250Z · revision {REVISION} · model: {ODD}"
    submit(page, LOOK_UP, ODD, f"As a reading, {ODD} is counted: {version}")
    submit(page, "Count an id", "gone", "gone is new")
    expect(page.locator(".big:visible")).to_have_text(["1"])
    submit(page, LOOK_UP, "gone", "As an item, gone is counted. As a reading, gone is voided")
    page.route("**/tenant/reading?*", lambda route: route.fulfill(status=503, json=OLDER_COUNTER), times=1)
    submit(page, LOOK_UP, "r1", "The readings could not be searched. A node must be upgraded")


def pages_narrows_and_downloads(page: Page, url: str) -> None:
    visit(page, url, DAYS)
    expect_ids(page, [ODD, "none", *numbered(21, 4)])
    first = ["2025-05-02 00:30:00.250", ODD, f"model: {ODD}", REVISION, "6,000,000.000000000001"]
    expect(page.locator(".readings tbody tr").first.locator("td")).to_have_text(first)
    edges = page.locator(".readings td.value").evaluate_all(UNITS)
    assert max(edges) - min(edges) < 1, edges
    button(page, "Older").click()
    expect_ids(page, numbered(3, 0))
    expect(button(page, "Older")).to_be_disabled()
    rows = saved(page)
    assert rows[0][:6] == ["acme", f"'{ODD}", "2025-05-01T22:30:00.250Z", REVISION, "tokens", AMOUNT], rows
    assert (json.loads(rows[0][6]), len(rows)) == ({"model": ODD}, 24), rows
    page.get_by_role("slider").press("End")
    page.keyboard.press("Enter")
    expect_ids(page, [ODD, "none"])
    button(page, "(none) 5.5").click()
    expect_ids(page, ["none"])
    page.reload()
    expect_ids(page, ["none"])
    assert [row[1] for row in saved(page)] == ["none"]
    page.locator(".u-over").click(position={"x": 100, "y": 100})
    expect(page.get_by_text("No readings.")).to_be_visible()
    button(page, "Remove the filter model").click()
    expect_ids(page, numbered(21, 2))
    button(page, "other (3)").click()
    expect_ids(page, ["r20", "r19", "r18", "r13", "r12", "r11", "r6", "r5", "r4"])


def fits_a_phone(page: Page) -> None:
    page.emulate_media(color_scheme="dark")
    page.set_viewport_size({"width": 360, "height": 900})
    check_accessible(page, "narrowed readings")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    parts = [".plot", ".fields", ".readings"]
    tops = [page.locator(part).evaluate("it => it.getBoundingClientRect().top") for part in parts]
    assert tops == sorted(tops), tops


def goes_on_after_empty_pages_and_failures(page: Page, url: str) -> None:
    hashed = {**reading("", "2025-05-01T12:00:00Z", "1", "a"), "id": None, "revision": 0}
    answers: list[dict[str, Any]] = [{"readings": [], "next_cursor": "more"}] * 6 + [{"readings": [hashed]}]
    page.route(is_list, lambda route: route.fulfill(json={**answers.pop(0), "exact": True}), times=len(answers))
    visit(page, url, DAYS)
    expect(page.get_by_text("None found so far.")).to_be_visible()
    button(page, "Older").click()
    expect_ids(page, ["(hashed)"])
    page.route(is_list, lambda route: route.fulfill(status=503, json=OLDER_COUNTER), times=1)
    button(page, "Newer").click()
    expect(page.locator(".readings .trouble")).to_contain_text("A node must be upgraded")
    expect_ids(page, [])
    expect(page.locator("canvas")).to_be_visible()


def is_live_only_with_fresh_rows(browser: Browser, url: str) -> None:
    """The page's timers stand still, so it reads only because its clock has jumped."""
    messages: list[str] = []
    page = new_page(browser, messages)
    connection, last = page.locator("#connection"), page.locator(".readings td.value").last
    days = (datetime(2025, 6, 1, tzinfo=timezone.utc) + timedelta(days=day) for day in count())

    def wake() -> None:
        page.clock.set_system_time(next(days))
        page.clock.run_for(1000)

    page.clock.install(time=next(days))
    page.clock.pause_at(next(days))
    visit(page, url, DAYS)
    button(page, "Older").click()
    expect_ids(page, numbered(3, 0))
    expect(connection).to_have_text("Live")
    post(page, url, [{**reading("r0", "2025-05-01T12:00:00Z", "8", "m0"), "revision": 1}])
    with holding(page, "/tenant/readings?") as wait_for_list:
        wake()
        wait_for_list()
        assert connection.inner_text() == "Updating…"
    expect(connection).to_have_text("Live")
    assert last.inner_text() == "8"
    # An answer without buckets makes the page's code throw.
    page.route("**/tenant/meter?*", lambda route: route.fulfill(json={"exact": True}), times=1)
    wake()
    expect(connection).to_have_text("Some values are old.")
    wake()
    expect(connection).to_have_text("Live")
    assert len(messages) == 1, messages


def run_readings(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages, timezone_id="America/Los_Angeles")
    post(page, url, [reading(f"r{at}", f"2025-05-01T12:00:{at:02}Z", "1", f"m{at % 7}") for at in range(22)])
    # In Berlin, these two are of the second day.
    corrected = {**reading(ODD, "2025-05-01T22:30:00.250Z", AMOUNT, ODD), "revision": REVISION}
    post(page, url, [corrected, reading("none", "2025-05-01T22:00:00Z", "5.5", None)])
    assert page.request.delete(f"{url}/items/acme/readings/gone").ok
    leads_with_the_selection_and_finds_both_kinds_of_id(page, url)
    pages_narrows_and_downloads(page, url)
    fits_a_phone(page)
    goes_on_after_empty_pages_and_failures(page, url)
    assert all("status of 503" in it for it in messages), messages
    is_live_only_with_fresh_rows(browser, url)
