"""The scenarios of browser.py in which each view is reached by its address, after any clicks, Back and reloads."""

import random
from collections.abc import Callable
from datetime import datetime, timezone

from browser_all_usage import open_usage
from browser_downloads import MAY, READINGS
from browser_meters import post
from browser_readings import LOOK_UP, button, expect_ids
from browser_selection import pick
from browser_taking_back import submit
from browser_usage import total, visit
from pages import new_page
from playwright.sync_api import Browser, Locator, Page, expect

JUNE, JULY = (datetime(2025, month, 10, tzinfo=timezone.utc) for month in (6, 7))
SEEDS, STEPS = 4, 20
STARTS = [f"usage?{MAY}&by=model", f"tenants/acme?{MAY}&by=user", "usage?range=90d", "tenants/acme?range=90d"]
# Whatever is still being read.
BUSY = "main .pending, main [inert]:visible, main :text-is('Loading…'):visible"
# What a view consists of. Rates, and the totals that a list of tenants reads one by one, change by themselves.
VIEW = """() => [
  ...[...document.querySelectorAll("h1, .lead, .usage :is(.summary, .ranking, .readings, .trouble, .pages)")]
    .filter((part) => part.checkVisibility()).map((part) => part.innerText.replace(/Click a bar.*|.*\\d ids?$/gm, "")),
  ...[...document.querySelectorAll(".fields :is(select, input)")]
    .filter((field) => field.checkVisibility()).map((field) => field.value),
]"""
CLICKS = ".usage :is(a, [data-where], .filters button, .pages button:enabled, .ranking > button):visible"


def shows_the_first_item(page: Page, url: str) -> None:
    page.goto(url)
    expect(page.get_by_text("Nothing is counted yet")).to_be_visible()
    assert page.request.post(f"{url}/items", data={"id": "5", "tenant": "asd"}).ok
    expect(total(page)).to_have_text("1 distinct id · all time")
    page.get_by_role("link", name="asd").click()
    expect(page.locator(".big")).to_have_text("1")


def post_events(page: Page, url: str) -> None:
    events = [{"tenant": "acme", "id": day, "time": f"2025-05-{day:02}T12:00:00Z"} for day in range(1, 10)]
    assert page.request.post(f"{url}/events", data=events).ok


def names_the_ids_of_a_rolling_bar(page: Page, url: str) -> None:
    post_events(page, url)
    visit(page, url, "from=2025-05-05&to=2025-05-10&window=7")
    pick(page, "End")
    expect(page.locator(".lead")).to_have_text("7 distinct ids · 7 days that end with 9 May 2025 · UTC")


def lists_tenants_with_a_bar_and_no_chart(page: Page, url: str) -> None:
    open_usage(page, url, MAY)
    pick(page, "Home")
    page.get_by_role("link", name="All tenants by name").click()
    expect(page.get_by_role("heading", name="Tenants by name")).to_be_visible()


def keeps_a_look_up_a_page_and_a_month(page: Page, url: str) -> None:
    visit(page, url, "meter=cost")
    page.get_by_label("Range").select_option("last-month")
    expect(page.locator(".readings td.id")).to_have_count(20)
    first = page.locator(".readings td.id").all_text_contents()
    button(page, "Older").click()
    expect(page.locator(".readings :not([inert]) > table td.id").first).not_to_have_text(first[0])
    second = page.locator(".readings td.id").all_text_contents()
    submit(page, LOOK_UP, "5-7", "As a reading, 5-7 is counted")
    page.clock.set_system_time(JULY)
    page.reload()
    expect_ids(page, second)
    expect(page.get_by_text("As a reading, 5-7 is counted")).to_be_visible()
    expect(page.locator(".lead")).to_contain_text("1 May – 31 May 2025")
    page.go_back()
    page.go_back()
    expect_ids(page, first)
    expect(page.get_by_label(LOOK_UP)).to_have_value("")


def turns_back_one_page_after_a_reload(page: Page, url: str) -> None:
    visit(page, url, MAY)
    ids, pages = page.locator(".readings :not([inert]) > table td.id"), []
    for _ in range(3):
        expect(ids).to_have_count(20)
        pages.append(ids.all_text_contents())
        button(page, "Older").click()
    page.reload()
    button(page, "Newer").click()
    expect_ids(page, pages[-1])


def view_of(page: Page) -> list[str]:
    # The page follows a new address only after the click that made it has returned.
    page.evaluate("new Promise((resolve) => setTimeout(resolve, 50))")
    expect(page.locator("h1")).to_be_visible()
    expect(page.locator(BUSY)).to_have_count(0)
    page.mouse.move(0, 0)
    return page.evaluate(VIEW)


def walk(page: Page, url: str, messages: list[str], seed: int) -> None:
    """After each step, a tab that opens the address must show the same view."""
    chance = random.Random(seed)
    other = page.context.new_page()
    steps: list[str] = []

    def any_of(selector: str, act: Callable[[Locator], object]) -> None:
        found = page.locator(selector).all()
        if found:
            act(chance.choice(found))

    def choose(field: Locator) -> None:
        values = field.evaluate("it => [...it.options].map((option) => option.value)")
        # Neither "Another…" nor "Custom" is a choice yet.
        unfinished = ["/", ""] if "30d" in values else ["/"]
        field.select_option(chance.choice([value for value in values if value not in unfinished]))

    def back() -> None:
        page.go_back()
        if not page.url.startswith(url):
            page.go_forward()

    def click_bar(chart: Locator) -> None:
        chart.click(position={"x": chance.randrange(10, 900), "y": 50})

    actions: list[tuple[str, Callable[[], object]]] = [
        *[("click", lambda: any_of(CLICKS, Locator.click))] * 3,
        *[("choose", lambda: any_of(".fields select:visible:enabled", choose))] * 2,
        *[("bar", lambda: any_of(".u-over:visible", click_bar))] * 2,
        ("back", back),
        ("reload", page.reload),
    ]
    page.goto("about:blank")
    page.goto(f"{url}/#/{STARTS[seed % len(STARTS)]}")
    view_of(page)
    for _ in range(STEPS):
        name, act = chance.choice(actions)
        act()
        shown = view_of(page)
        steps.append(f"{name}: {page.url}")
        other.goto("about:blank")
        other.goto(page.url)
        assert view_of(other) == shown, (steps, shown, view_of(other))
        # A step can be too fine for its range.
        assert all("status of 400" in it for it in messages), (steps, messages)
    other.close()


def run_addresses(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages)
    page.clock.install(time=JUNE)
    shows_the_first_item(page, url)
    post(page, url, READINGS)
    names_the_ids_of_a_rolling_bar(page, url)
    lists_tenants_with_a_bar_and_no_chart(page, url)
    turns_back_one_page_after_a_reload(page, url)
    keeps_a_look_up_a_page_and_a_month(page, url)
    assert messages == [], messages


def run_walks(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages)
    page.context.on("weberror", lambda error: messages.append(str(error.error)))
    page.clock.install(time=JUNE)
    post(page, url, READINGS)
    post_events(page, url)
    for seed in range(SEEDS):
        walk(page, url, messages, seed)
