"""The scenario of browser.py for a meter of sampled seats, whose sum means nothing."""

from browser_all_usage import check_narrow_and_dark, open_usage
from browser_meters import post
from browser_usage import total, visit
from pages import new_page
from playwright.sync_api import Browser, Page, expect

DAYS = "from=2025-05-01&to=2025-05-04&step=day"
PERIOD = "1 May – 3 May 2025 · UTC"
BLOCK_STORAGE = "Object.defineProperty(window, 'localStorage', { get() { throw new DOMException('Blocked'); } })"


def expect_listed(page: Page, url: str, seats: str) -> None:
    page.goto(f"{url}/#/tenants")
    expect(page.locator("th")).to_have_text(["Tenant", "Readings, all time", "Distinct ids, all time"])
    expect(page.locator("td.sums > span")).to_have_text([seats, "15 sum of tokens"])


def names_the_measure_and_period(page: Page, url: str) -> None:
    expect_listed(page, url, "67 sum of seats")
    visit(page, url, f"{DAYS}&meter=seats&measure=max&by=team")
    expect(page.locator("caption")).to_have_text(f"max of seats · {PERIOD}")
    expect(page.locator(".groups .amount")).to_have_text(["Maximum", "25"])
    visit(page, url, f"{DAYS}&meter=seats&measure=max")
    page.get_by_role("slider").press("End")
    expect(page.locator(".reading")).to_contain_text("3 May 2025 · Maximum: 22")
    page.get_by_text("Table", exact=True).click()
    expect(page.locator(".bars th")).to_have_text(["Period", "Maximum"])
    open_usage(page, url, f"{DAYS}&by=team&meter=seats")
    expect(page.locator("caption")).to_have_text([f"sum of seats · {PERIOD}"] * 2)
    page.get_by_label("Meter").select_option("")
    expect(page.locator("caption")).to_have_text([f"distinct ids · {PERIOD}"])


def remembers_a_measure_for_each_meter(page: Page, url: str) -> None:
    visit(page, url, DAYS)
    expect(total(page)).to_contain_text("67 sum of seats")
    page.get_by_label("Measure").select_option("latest")
    for meter, figure in [("tokens", "15 sum of tokens"), ("seats", "22 latest of seats")]:
        page.get_by_label("Meter").select_option(meter)
        expect(total(page)).to_contain_text(figure)
    tab = page.context.new_page()
    for query in [DAYS, f"{DAYS}&meter=seats"]:
        visit(tab, url, query)
        expect(total(tab)).to_have_text(f"22 latest of seats · {PERIOD}")
        open_usage(tab, url, query)
        expect(tab.locator(".leaders .amount")).to_have_text(["Latest", "22"])
    tab.get_by_label("Measure").select_option("max")
    tab.close()
    expect_listed(page, url, "25 max of seats")


def follows_a_link_without_remembering_its_measure(page: Page, url: str) -> None:
    visit(page, url, f"{DAYS}&meter=seats&measure=count")
    page.get_by_label("Step").select_option("none")
    expect(total(page)).to_contain_text("3 count of seats")
    expect_listed(page, url, "25 max of seats")


def remembers_the_counted_dimension(page: Page, url: str) -> None:
    visit(page, url, DAYS)
    expect(total(page)).to_contain_text("25 max of seats")
    page.get_by_label("Measure").select_option("distinct")
    page.get_by_label("Values of").select_option("team")
    page.get_by_role("link", name="sales").click()
    expect(page.locator(".readings td.id")).to_have_text(["3", "2", "1"])
    expect_listed(page, url, "1 distinct value of team in seats")
    check_narrow_and_dark(page, "a distinct count in the list of tenants")
    tab = page.context.new_page()
    tab.route(lambda address: "measure=distinct" in address, lambda route: route.fulfill(status=400))
    expect_listed(tab, url, "3 count of seats")
    tab.close()


def works_with_damaged_or_blocked_storage(page: Page, url: str) -> None:
    page.evaluate("for (const key of Object.keys(localStorage)) localStorage.setItem(key, 'measure=median')")
    visit(page, url, DAYS)
    expect(total(page)).to_contain_text("67 sum of seats")
    page.add_init_script(BLOCK_STORAGE)
    visit(page, url, f"{DAYS}&meter=seats")
    page.get_by_label("Measure").select_option("max")
    expect(total(page)).to_contain_text("25 max of seats")


def hides_estimates_unless_grouped_by_their_dimension(page: Page, url: str) -> None:
    estimate = {"tenant": "acme", "id": "running", "time": "2025-05-02T13:00:00Z", "values": {"tokens": 4000}}
    post(page, url, [{**estimate, "dimensions": {"user": "u4", "headcount_reserved": "true"}}])
    expect_listed(page, url, "67 sum of seats")
    visit(page, url, f"{DAYS}&meter=tokens&measure=distinct&of=user")
    expect(total(page)).to_contain_text("3 distinct values")
    expect(page.locator(".counted li")).to_have_count(3)
    for by, figure, estimates in [("user", "15", 0), ("headcount_reserved", "4,015", 1)]:
        query = f"{DAYS}&meter=tokens&measure=sum&by={by}"
        visit(page, url, query)
        expect(total(page)).to_have_text(f"{figure} sum of tokens · {PERIOD}")
        expect(page.locator(".readings")).to_contain_text("u3")
        expect(page.locator(".readings").get_by_text("running")).to_have_count(estimates)
        open_usage(page, url, query)
        expect(page.locator(".leaders .amount")).to_have_text(["Sum", figure])


def run_measures(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages)
    for day, seats in enumerate([20, 25, 22], 1):
        sample = {"tenant": "acme", "id": day, "time": f"2025-05-0{day}T12:00:00Z"}
        dimensions = {"team": "sales", "user": f"u{day}"}
        post(page, url, [{**sample, "values": {"seats": seats, "tokens": 5}, "dimensions": dimensions}])
    names_the_measure_and_period(page, url)
    hides_estimates_unless_grouped_by_their_dimension(page, url)
    remembers_a_measure_for_each_meter(page, url)
    follows_a_link_without_remembering_its_measure(page, url)
    remembers_the_counted_dimension(page, url)
    works_with_damaged_or_blocked_storage(page, url)
    assert messages == [], messages
