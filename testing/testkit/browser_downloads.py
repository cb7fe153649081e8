"""The scenario of browser.py in which files have every row of their selection, and any group can be found."""

from typing import Any

from browser_all_usage import check_narrow_and_dark, open_usage, saved
from browser_meters import post
from browser_readings import button
from browser_usage import visit
from pages import holding, new_page
from playwright.sync_api import Browser, Download, Page, expect

MAY = "from=2025-05-01&to=2025-06-01&meter=cost"
PERIOD = "2025-05-01-to-2025-05-31"
TENANTS, MODELS, USERS = 30, 14, 226


def reading(tenant: str, number: int, month: int = 5) -> dict[str, Any]:
    named = {"tenant": tenant, "id": f"{month}-{number}", "time": f"2025-0{month}-{1 + number % 28:02}T12:00:00Z"}
    dimensions = {"model": f"m{number % MODELS:02}", "user": f"u{number:03}"}
    return {**named, "values": {"cost": number + 1}, "dimensions": dimensions}


READINGS = [
    *(reading("acme", number) for number in range(USERS)),
    *(reading(f"t{number:02}", number) for number in range(1, TENANTS)),
]


def expected(key: str, tenant: str = "") -> dict[str, str]:
    """The cost in May by a dimension, or by tenant."""
    sums: dict[str, int] = {}
    for each in READINGS:
        if tenant in ("", each["tenant"]):
            name = each["dimensions"].get(key, each["tenant"])
            sums[name] = sums.get(name, 0) + each["values"]["cost"]
    return {name: str(cost) for name, cost in sums.items()}


def table(page: Page, label: str, name: str) -> list[dict[str, str]]:
    found, (head, *rows) = saved(page, label)
    assert found == f"cost-{name}-{PERIOD}.csv", found
    return [dict(zip(head, row, strict=True)) for row in rows]


def expect_ranked(rows: list[dict[str, str]], key: str, tenant: str = "") -> None:
    assert {row[key]: row["value"] for row in rows} == expected(key, tenant), rows
    values = [int(row["value"]) for row in rows]
    assert values == sorted(values, reverse=True), values


def saves_all_groups_and_tenants(page: Page, url: str) -> None:
    for by in "model", "user":
        visit(page, url, f"{MAY}&by={by}")
        expect_ranked(table(page, "Download groups", f"acme-groups-by-{by}"), by, "acme")
        open_usage(page, url, f"{MAY}&by={by}")
        expect_ranked(table(page, "Download groups", f"groups-by-{by}"), by)
        bars = table(page, "Download CSV", f"bars-by-{by}")
        sums = {name: str(sum(int(bar[f"{by}:{name}"]) for bar in bars)) for name in expected(by)}
        assert (sums, len(bars)) == (expected(by), 31), sums
        assert int(bars[27]["value"]) == sum(it["values"]["cost"] for it in READINGS if "-28T" in it["time"])
        totals = table(page, "Download live totals", f"by-{by}")
        assert {row[by]: row["value"] for row in totals if row["tenant"] == "acme"} == expected(by, "acme")
        assert len({row["tenant"] for row in totals}) == TENANTS
    tenants = table(page, "Download tenants", "tenants")
    expect_ranked(tenants, "tenant")
    assert (tenants[-1]["tenant"], tenants[-1]["before"]) == ("t01", "8"), tenants[-1]
    open_usage(page, url, f"{MAY}&prefix=t0")
    head = saved(page, "Download CSV")[1][0]
    assert head[5:14] == [f"tenant:t0{number}" for number in range(9, 0, -1)], head


def takes_a_double_click_for_one(page: Page, url: str) -> None:
    files: list[Download] = []
    page.on("download", lambda file: files.append(file))
    open_usage(page, url, MAY)
    with page.expect_download(), holding(page, "limit=1000") as wait_for_page:
        button(page, "Download live totals").dblclick()
        wait_for_page()
        expect(button(page, "Cancel download")).to_be_visible()
    expect(page.get_by_text(f"Downloaded {TENANTS} tenants.")).to_be_visible()
    assert len(files) == 1, files


def finds_a_user_beyond_the_top(page: Page, url: str) -> None:
    def find(user: str) -> None:
        page.get_by_label("Find a value of user").fill(user)
        page.keyboard.press("Enter")

    last = page.locator(".groups tbody tr").last
    visit(page, url, f"{MAY}&by=user")
    for user, rank, cost in [("u200", "26", "201"), ("u004", "–", "5")]:
        find(user)
        expect(last.locator(".rank, th, .amount")).to_have_text([rank, user, cost])
    page.reload()
    expect(last.locator("th")).to_have_text("u004")
    expect(page.locator(".readings td.id")).to_have_text(["5-4"])
    check_narrow_and_dark(page, "a user that was found")
    open_usage(page, url, f"{MAY}&by=user")
    for user, cost in [("nobody", "0"), ("u004", "10")]:
        find(user)
        expect(page.locator(".total")).to_have_text(cost)
    expect(page.locator(".groups").locator(".rank, .share")).to_have_count(0)
    assert page.locator(".leaders tbody th").all_text_contents()[:2] == ["acme", "t04"]
    page.get_by_role("link", name="t04").click()
    expect(page.locator(".lead")).to_contain_text("user: u004")


def keeps_the_colour_of_a_group(page: Page, url: str) -> None:
    def colours() -> dict[str, str]:
        expect(page.locator(".usage:not(.pending) .legend")).to_be_visible()
        pairs = page.locator(".legend li").evaluate_all("all => all.map((it) => [it.innerText, it.dataset.color])")
        return {text.split()[0]: colour for text, colour in pairs}

    open_usage(page, url, f"{MAY}&by=model&prefix=t0")
    of_all = colours()
    for number in 5, 8:
        visit(page, url, f"{MAY}&by=model", f"t0{number}")
        assert colours() == {f"m0{number}": of_all[f"m0{number}"]}, of_all


def run_downloads(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages)
    post(page, url, [*READINGS, reading("t01", 7, month=4)])
    keeps_the_colour_of_a_group(page, url)
    saves_all_groups_and_tenants(page, url)
    takes_a_double_click_for_one(page, url)
    finds_a_user_beyond_the_top(page, url)
    assert messages == [], messages
