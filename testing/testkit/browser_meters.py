"""The scenario of browser.py for the meters on a tenant's page."""

import csv
import io
import re
from typing import Any

from browser_usage import total, visit
from pages import check_accessible, new_page
from playwright.sync_api import Browser, Page, Route, expect

DAYS = "from=2025-05-01&to=2025-05-03&step=day"
ODD = '-1,"<b>x</b>"'
# Day, model and cost. A float has neither the first amount nor the sum of the last two.
COSTS = [
    (1, "a", "9007199254740993"),
    (1, ODD, "-7.5"),
    (1, None, "5"),
    (1, "b", "40"),
    (2, "b", "-40"),
    (2, "c", "3"),
    (2, "d\ne", "2"),
    (2, "f", "0.1"),
    (2, "g", "0.2"),
]


def post(page: Page, url: str, readings: list[dict[str, Any]]) -> None:
    answer = page.request.post(f"{url}/readings", data=readings)
    assert answer.ok, answer.text()


def reading(number: int, day: int, model: str | None, cost: str) -> dict[str, Any]:
    time, values = f"2025-05-0{day}T12:00:0{number}Z", {"cost": cost, "tokens": 1}
    return {"tenant": "acme", "id": number, "time": time, "values": values, "dimensions": {"model": model}}


def saved(page: Page, button: str = "Download CSV") -> list[list[str]]:
    with page.expect_download() as started:
        page.get_by_role("button", name=button).click()
    return list(csv.reader(io.StringIO(started.value.path().read_text(encoding="utf-8-sig"))))


def stacks_exact_amounts(page: Page, url: str) -> None:
    visit(page, url, "")
    page.get_by_role("link", name="Show the months with readings").click()
    expect(total(page)).to_have_text("9,007,199,254,740,995.8 sum of cost · 1 May – 31 May 2025 · UTC")
    visit(page, url, DAYS)
    expect(page.get_by_label("Meter")).to_have_value("cost")
    page.get_by_label("Group by").select_option("model")
    legend = ["(none) 5", f"{ODD} -7.5", "a 9,007,199,254,740,993", "b 0", "c 3", "d e 2", "other (2) 0.3"]
    expect(page.locator(".legend li")).to_have_text(legend)
    assert page.url.endswith("&meter=cost&measure=sum&by=model"), page.url
    page.get_by_text("Table", exact=True).click()
    expect(page.locator(".bars tbody tr").last.locator(".number")).to_have_text("-34.7 0 0 0 -40 3 2 0.3".split())
    head, *rows = saved(page)
    assert head == "tenant meter measure model from to value exact".split(), head
    amounts = [(row[3], row[6]) for row in rows if row[6] != "0"]
    expected = [(f"'{ODD}" if model == ODD else model or "", cost) for _, model, cost in COSTS]
    assert sorted(amounts) == sorted(expected), rows
    page.emulate_media(color_scheme="dark")
    page.set_viewport_size({"width": 360, "height": 900})
    check_accessible(page, "a meter by model")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360


def stacks_only_what_adds_up(page: Page) -> None:
    page.get_by_label("Measure").select_option("max")
    expect(page.locator(".bars tbody tr").last.locator(".number")).to_have_text("3 – – – -40 3 2 0.2".split())
    page.get_by_label("Measure").select_option("latest")
    expect(page.locator(".legend li")).to_have_count(6)
    expect(page.locator(".groups tbody th")).to_have_text(["a", "(none)", "c", "d e", "g", "f", ODD, "b"])
    expect(page.locator(".share")).to_have_count(0)
    expect(page.locator(".total")).to_have_text("0.2")
    page.get_by_label("Meter").select_option("")
    expect(total(page)).to_contain_text("0 distinct ids")
    page.reload()
    expect(total(page)).to_contain_text("0 distinct ids")


def saves_all_pages_of_groups(page: Page, url: str) -> None:
    def small_page(route: Route) -> None:
        route.continue_(url=re.sub(r"limit=\d+", "limit=3", route.request.url))

    visit(page, url, f"{DAYS}&meter=tokens&by=model")
    expect(page.locator(".legend li").last).to_have_text("other (2) 2")
    whole = saved(page)
    page.route(lambda address: "by=model" in address, small_page)
    page.get_by_role("button", name="Show").click()
    expect(page.locator(".legend li").last).to_have_text("other 2")
    assert saved(page) == whole


def post_users(page: Page, url: str) -> None:
    rows = [("team", 1, model, "ann") for model in "abcdefg"]
    rows += [("team", 2, "a", "ann"), ("team", 2, "a", None), ("team", 2, "b", ODD), ("team", 1, "a", "cy")]
    rows += [("throng", 1, "a", f"u{number:03}") for number in range(102)]
    readings = [
        {**reading(0, day, model, "0"), "tenant": tenant, "id": number, "dimensions": {"model": model, "user": user}}
        for number, (tenant, day, model, user) in enumerate(rows)
    ]
    post(page, url, readings)


def leads_to_the_counted_users(page: Page, url: str) -> None:
    users = page.locator(".counted a")
    page.unroute_all()
    visit(page, url, f"{DAYS}&meter=cost", "team")
    page.get_by_label("Group by").select_option("model")
    expect(page.get_by_label("Values of")).to_be_hidden()
    page.get_by_label("Measure").select_option("distinct")
    expect(total(page)).to_contain_text("3 distinct values of user in cost")
    assert page.url.endswith("&measure=distinct&of=user&by=model"), page.url
    expect(page.locator(".legend li")).to_have_text(["a 2", "b 2", "c 1", "d 1", "e 1", "f 1"])
    expect(page.get_by_text("so the largest are lines.")).to_be_visible()
    expect(page.locator(".groups td.amount")).to_have_text(list("2211111"))
    assert [row[-3:] for row in saved(page)[:2]] == [["value", "exact", "of"], ["2", "true", "user"]]
    page.get_by_role("button", name="a 2").click()
    expect(users).to_have_text(["ann", "cy"])
    expect(total(page)).to_contain_text("2 distinct values of user in cost · 1 May – 2 May 2025 · UTC · model: a")
    page.get_by_role("button", name="Remove the filter model: a").click()
    page.get_by_title("List the counted values").click()
    expect(users).to_have_text([ODD, "ann", "cy"])
    expect(page.get_by_role("heading", name="Counted values of user")).to_be_focused()
    for key in "End", "Enter":
        page.get_by_role("slider").press(key)
    page.reload()
    expect(users).to_have_text([ODD, "ann"])
    assert [row[3] for row in saved(page, "Download values")] == ["value", f"'{ODD}", "ann"]
    check_accessible(page, "distinct users")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    users.first.click()
    expect(page.locator(".readings td.id")).to_have_text(["9"])


def counts_the_users_of_all_tenants(page: Page, url: str) -> None:
    totals = page.locator(".totals .number a")
    page.goto(f"{url}/#/usage?{DAYS}&prefix=t&meter=cost&measure=distinct&of=model")
    expect(totals).to_have_text(["7", "1"])
    page.get_by_label("Values of").select_option("user")
    expect(totals).to_have_text(["102", "3"])
    expect(page.get_by_text("Each tenant's distinct values of user in cost")).to_be_visible()
    expect(page.locator(".bars")).to_be_hidden()
    assert saved(page, "Download live totals")[1][-3:] == ["3", "true", "user"]
    totals.first.click()
    page.get_by_role("button", name="Next").click()
    expect(page.locator(".counted li")).to_have_text(["u100 1 reading", "u101 1 reading"])
    page.get_by_label("Measure").select_option("count")
    expect(page.get_by_role("button", name="Older")).to_be_enabled()
    assert "of=" not in page.url, page.url


def run_meters(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages)
    post(page, url, [reading(number, *cost) for number, cost in enumerate(COSTS)])
    stacks_exact_amounts(page, url)
    stacks_only_what_adds_up(page)
    saves_all_pages_of_groups(page, url)
    post(page, url, [reading(2, 1, None, "6")])
    page.goto(url)
    expect(page.get_by_label("Meter")).to_have_value("cost")
    page.get_by_role("link", name="See the reasons").click()
    expect(page.locator(".trouble", has_text="Some readings conflict")).to_contain_text("a greater revision")
    expect(page.get_by_text("Nothing is counted yet")).to_be_hidden()
    page.get_by_role("link", name="Counters").click()
    expect(page.locator("dl > div", has_text="Conflicting readings").locator("dd")).to_have_text("1")
    post_users(page, url)
    leads_to_the_counted_users(page, url)
    counts_the_users_of_all_tenants(page, url)
    assert messages == [], messages
