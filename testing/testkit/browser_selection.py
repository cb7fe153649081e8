"""The scenarios of browser.py in which the address holds a selection, and every panel and download obeys it."""

from typing import Any

from browser_all_usage import check_narrow_and_dark, expect_row, open_usage, saved
from browser_meters import post
from browser_readings import button, expect_ids
from browser_usage import expect_counts, total, visit
from pages import holding, new_page
from playwright.sync_api import Browser, Locator, Page, expect

DAYS = "from=2025-05-03&to=2025-05-05&step=day&tz=Europe/Berlin"
# The page of all tenants chooses its own step, and has days only for a longer period.
FIVE_DAYS = DAYS.replace("05-03", "04-30")
THIRD = ["2025-05-03T00:00:00+02:00", "2025-05-04T00:00:00+02:00"]
FOURTH = [THIRD[1], "2025-05-05T00:00:00+02:00"]
MONTHS = "from=2025-04-15&to=2025-06-10"
ODD = "=1+1"
# Tenant, day, model and tokens. Each row is also an event, whose id is the model and the day.
ROWS = [
    ("acme", "04-10", "a", 5000),
    ("acme", "04-30", "a", 1000),
    ("acme", "05-03", "a", 10),
    ("acme", "05-03", "b", 20),
    ("acme", "05-04", "a", 100),
    ("acme", "06-01", "a", 7),
    ("globex", "05-03", "b", 75),
    ("globex", "05-04", "a", 1),
    (ODD, "05-03", ODD, -5),
]
LONG = "123456789012345678.123456789012"
# The amounts that take more than one line, or reach beyond the screen.
BROKEN = """() => {
  const [texts, broken] = [document.createTreeWalker(document.querySelector("main"), NodeFilter.SHOW_TEXT), []];
  while (texts.nextNode()) {
    for (const { 0: amount, index } of texts.currentNode.data.matchAll(/\\d+(,\\d{3})+(\\.\\d+)?/g)) {
      const range = new Range();
      range.setStart(texts.currentNode, index);
      range.setEnd(texts.currentNode, index + amount.length);
      const lines = [...range.getClientRects()];
      if (lines.length > 1 || lines.some(({ left, right }) => left < 0 || right > innerWidth)) broken.push(amount);
    }
  }
  return broken;
}"""


def fill(page: Page, url: str) -> None:
    events: list[dict[str, Any]] = [
        {"tenant": tenant, "id": f"{model}{day}", "time": f"2025-{day}T12:00:00Z"} for tenant, day, model, _ in ROWS
    ]
    parts = [{"values": {"tokens": tokens}, "dimensions": {"model": model}} for _, _, model, tokens in ROWS]
    post(page, url, [{**event, **parts[at]} for at, event in enumerate(events)])
    assert page.request.post(f"{url}/events", data=events).ok


def pick(page: Page, key: str) -> None:
    """Picks the first bar with Home, and the last with End."""
    page.get_by_role("slider").press(key)
    page.keyboard.press("Enter")


def amounts(page: Page, table: str) -> Locator:
    return page.locator(f".{table} td.amount")


def a_day_of_all_tenants_reaches_every_panel_and_link(page: Page, url: str) -> None:
    open_usage(page, url, f"{FIVE_DAYS}&meter=tokens&by=model")
    expect(amounts(page, "leaders")).to_have_text(["1,130", "76", "-5"])
    # Five bars, of which the fourth is 3 May.
    box = page.locator(".u-over").bounding_box()
    assert box
    page.locator(".u-over").click(position={"x": box["width"] * 0.7, "y": 100})
    expect(total(page)).to_have_text("100 sum of tokens · ↑ +100 · 3 tenants · 3 May 2025 · Europe/Berlin")
    shared = new_page(page.context.browser, [])
    shared.goto(page.url)
    for each in page, shared:
        expect(each.locator(".leaders tbody th")).to_have_text(["globex", "acme", ODD])
        expect(amounts(each, "leaders")).to_have_text(["75", "30", "-5"])
        expect(amounts(each, "groups")).to_have_text(["95", "10", "-5"])
        assert sorted(each.locator(".legend li").all_text_contents()) == [f"{ODD} -5", "a 10", "b 95"]
        expect(each.get_by_role("slider")).to_have_attribute("aria-valuemax", "5")
    shared.context.close()
    page.get_by_label("Group by").select_option("")
    expect(page.locator(".groups")).to_be_hidden()
    expect(page.locator(".total")).to_have_text("100")
    page.get_by_role("link", name="acme").click()
    expect(page.locator(".lead")).to_have_text("30 sum of tokens · 3 May 2025 · Europe/Berlin")
    expect(page.locator(".readings td.value")).to_have_count(2)
    page.go_back()
    button(page, "Remove the filter 3 May 2025").click()
    expect(amounts(page, "leaders")).to_have_text(["1,130", "76", "-5"])


def a_day_narrows_the_counts_of_ids(page: Page, url: str) -> None:
    open_usage(page, url, "from=2025-05-01&to=2025-05-05&measure=distinct")
    expect_row(page, "acme", ["3", "1", "↑ +200.0%"])
    pick(page, "End")
    expect_row(page, "acme", ["1", "2", "↓ -50.0%"])
    page.get_by_role("link", name="acme").click()
    expect(page.locator(".lead")).to_have_text("1 distinct id · 4 May 2025 · UTC")
    page.get_by_label("Step").select_option("week")
    expect(page.locator(".lead")).to_have_text("3 distinct ids · 1 May – 4 May 2025 · UTC")
    visit(page, url, f"{DAYS}&bar=2020-01-01")
    expect(button(page, "is not a bar of this period")).to_be_visible()
    # As it is typed, with a + that the address takes for a space.
    for view, tokens in [("usage", "100"), ("tenants/acme", "30")]:
        page.goto(f"{url}/#/{view}?{FIVE_DAYS}&meter=tokens&bar={THIRD[0]}")
        expect(page.locator(".total")).to_have_text(tokens)


def history_has_each_selection(page: Page, url: str) -> None:
    def expect_state(lead: str, groups: list[str], ids: list[str]) -> None:
        expect(page.locator(".lead")).to_have_text(lead)
        expect(amounts(page, "groups")).to_have_text(groups)
        expect(page.locator(".readings :not([inert]) > table td.id")).to_have_count(len(ids))
        assert sorted(page.locator(".readings td.id").all_text_contents()) == ids

    states = [
        ("130 sum of tokens · 3 May – 4 May 2025 · Europe/Berlin", ["110", "20"], ["a05-03", "a05-04", "b05-03"]),
        ("100 sum of tokens · 4 May 2025 · Europe/Berlin", ["100"], ["a05-04"]),
        ("30 sum of tokens · 3 May 2025 · Europe/Berlin", ["20", "10"], ["a05-03", "b05-03"]),
        ("20 sum of tokens · 3 May 2025 · Europe/Berlin · model: b", ["20", "10"], ["b05-03"]),
    ]
    visit(page, url, f"{DAYS}&meter=tokens&by=model")
    expect_state(*states[0])
    # Another browser may remember another measure.
    expect(page).to_have_url(f"{url}/#/tenants/acme?{DAYS}&meter=tokens&by=model&measure=sum")
    pick(page, "End")
    expect_state(*states[1])
    pick(page, "Home")
    expect_state(*states[2])
    expect(page.locator(".legend li")).to_have_text(["a 10", "b 20"])
    button(page, "b 20").click()
    expect_state(*states[3])
    page.reload()
    expect_state(*states[3])
    for state in states[2::-1]:
        page.go_back()
        expect_state(*state)
    page.go_forward()
    expect_state(*states[1])


def a_choice_during_the_first_load_keeps_the_day(page: Page, url: str) -> None:
    page.goto("about:blank")
    with holding(page, "/meter") as wait_for_read:
        page.goto(f"{url}/#/tenants/acme?{DAYS}&meter=tokens&bar={THIRD[0]}")
        wait_for_read()
        button(page, "Show").click()
    expect(page.locator(".total")).to_have_text("30")


def a_filtered_file_names_its_filter(page: Page, url: str) -> None:
    def expect_marked(label: str, name: str, column: str, text: str) -> list[list[str]]:
        found, (head, *rows) = saved(page, label)
        assert (found, head[-1], {row[-1] for row in rows}) == (name, column, {text}), (found, head, rows)
        return rows

    visit(page, url, f"{DAYS}&meter=tokens&where=model:a")
    expect(page.locator(".total")).to_have_text("110")
    end = "2025-05-03-to-2025-05-04-utc+0200-where-model_a.csv"
    rows = expect_marked("Download CSV", f"tokens-acme-{end}", "where", "model:a")
    assert [row[5] for row in rows] == ["10", "100"], rows
    assert saved(page, "Download readings")[0] == f"readings-tokens-acme-{end}"
    visit(page, url, f"{DAYS}&meter=tokens&by=user&where=model:a")
    expect_marked("Download groups", f"tokens-acme-groups-by-user-{end}", "where", "model:a")
    visit(page, url, f"{DAYS}&meter=tokens&measure=distinct&of=model&where=model:a")
    expect_marked("Download values", f"model-tokens-acme-{end}", "where", "model:a")
    open_usage(page, url, f"{DAYS}&meter=tokens&by=model&prefix=ac")
    end = "2025-05-03-to-2025-05-04-utc+0200-prefix-ac.csv"
    for label, kind in [("CSV", "bars-by-model"), ("groups", "groups-by-model"), ("tenants", "tenants")]:
        expect_marked(f"Download {label}", f"tokens-{kind}-{end}", "prefix", "ac")
    assert saved(page, "Download live totals")[0] == f"tokens-by-model-{end}"
    page.goto(f"{url}/#/tenants?prefix=ac")
    expect_marked("Download this page", "tenants-page-from-acme-prefix-ac.csv", "prefix", "ac")


def months_are_those_of_the_calendar(page: Page, url: str) -> None:
    labels = ["15 Apr – 30 Apr 2025", "1 May – 31 May 2025", "1 Jun – 9 Jun 2025"]
    for chosen, counts, whole in [("meter=tokens", ["1,000", "130", "7"], "1,137"), ("measure=new", [1, 3, 1], "5")]:
        visit(page, url, f"{MONTHS}&tz=America/New_York&{chosen}")
        page.get_by_label("Step").select_option("month")
        expect_counts(page, counts)
        expect(page.locator(".bars td:first-child")).to_have_text(labels)
        expect(page.locator(".total")).to_have_text(whole)
    # These periods are long enough for months without a choice.
    for chosen, first, whole in [("meter=tokens", "1000", "1,208"), ("measure=distinct", "1", "8")]:
        open_usage(page, url, f"from=2025-04-15&to=2026-01-01&{chosen}")
        expect(page.locator(".total")).to_have_text(whole)
        row = saved(page, "Download CSV")[1][1]
        assert row[2:5] == ["2025-04-15T00:00:00Z", "2025-05-01T00:00:00Z", first], row
    visit(page, url, f"{MONTHS}&measure=cohorts&step=month")
    expect(page.locator(".heat tbody th").first).to_have_text("1 Apr – 30 Apr 2025")


def every_table_is_saved_as_it_is_shown(page: Page, url: str) -> None:
    def expect_saved(label: str, head: str, rows: list[list[str]]) -> None:
        found = saved(page, label)[1]
        assert found == [head.split(), *rows], found

    open_usage(page, url, "from=2025-05-01&to=2025-05-05&tz=Europe/Berlin&meter=tokens&by=model")
    expect(page.locator(".total")).to_have_text("201")
    head, *rows = saved(page, "Download CSV")[1]
    assert head == f"meter measure from to value model:a model:b model:{ODD} exact".split(), head
    assert rows[2] == ["tokens", "sum", *THIRD, "100", "10", "95", "-5", "true"], rows
    page.get_by_role("slider").press("End")
    page.keyboard.press("ArrowLeft")
    page.keyboard.press("Enter")
    expect(page.locator(".total")).to_have_text("100")
    measured, columns = ["tokens", "sum", "", *THIRD], "meter measure of from to value percent before exact"
    groups = [("b", "95", "95.0"), ("a", "10", "10.0"), (f"'{ODD}", "-5", "")]
    expect_saved("Download groups", f"model {columns}", [[name, *measured, *it, "", "true"] for name, *it in groups])
    tenants = [("globex", "75", "75.0"), ("acme", "30", "30.0"), (f"'{ODD}", "-5", "")]
    rows = [[name, *measured, *it, "0", "true"] for name, *it in tenants]
    expect_saved("Download tenants", f"tenant {columns}", rows)
    totals = [(row[0], row[3], row[6]) for row in saved(page, "Download live totals")[1][1:]]
    assert totals == [(f"'{ODD}", f"'{ODD}", "-5"), ("acme", "a", "10"), ("acme", "b", "20"), ("globex", "b", "75")]
    visit(page, url, f"{DAYS}&meter=tokens&by=model")
    pick(page, "End")
    expect(amounts(page, "groups")).to_have_text(["100"])
    row = ["acme", "a", "tokens", "sum", "", *FOURTH, "100", "100.0", "", "true"]
    expect_saved("Download groups", f"tenant model {columns}", [row])
    page.goto(f"{url}/#/tenants")
    sums = [(f"'{ODD}", "1", "-5"), ("acme", "6", "6137"), ("globex", "2", "76")]
    rows = [[name, ids, "tokens", "sum", "", "", value, "0", "true"] for name, ids, value in sums]
    expect_saved("Download this page", "tenant ids meter measure of since value more_meters exact", rows)


def nothing_is_saved_during_a_load(page: Page, url: str) -> None:
    for view, labels in [("usage", ["groups", "tenants"]), ("tenants/acme", ["groups"])]:
        page.goto("about:blank")
        page.goto(f"{url}/#/{view}?{FIVE_DAYS}&meter=tokens&by=model")
        expect(button(page, "Download groups")).to_be_enabled()
        with holding(page, "/meter"):
            pick(page, "End")
            assert [label for label in labels if button(page, f"Download {label}").is_enabled()] == [], view
        for label in labels:
            assert FOURTH[0] in saved(page, f"Download {label}")[1][1], (view, label)


def the_growing_tenants_are_saved(page: Page, url: str) -> None:
    page.goto(f"{url}/#/")
    head, first, *_ = saved(page, "Download CSV")[1]
    assert (head, first[:2]) == (["tenant", "new", "seconds", "approximate"], ["acme", "12"]), (head, first)


def the_focus_stays_in_its_row(page: Page, url: str) -> None:
    visit(page, url, f"{DAYS}&meter=tokens&by=model")
    row = page.locator(".groups").get_by_role("button", name="b", exact=True)
    for is_pressed, lead in [("true", "20"), ("false", "130")]:
        row.press("Enter")
        expect(page.locator(".total")).to_have_text(lead)
        expect(row).to_have_attribute("aria-pressed", is_pressed)
        expect(row).to_be_focused()
    row.press("Enter")
    expect_ids(page, ["b05-03"])
    check_narrow_and_dark(page, "a picked group")
    button(page, "Remove the filter model: b").press("Enter")
    expect(page.locator(".total")).to_have_text("130")
    expect(page.get_by_role("slider")).to_be_focused()
    visit(page, url, f"{DAYS}&meter=tokens&where=model:unknown")
    expect(page.get_by_text("No amounts were found")).to_be_visible()
    button(page, "Remove the filter model: unknown").press("Enter")
    expect(page.locator(".total")).to_have_text("130")
    expect(page.locator(".summary")).to_be_focused()
    page.goto(f"{url}/#/tenants")
    page.get_by_label("Order").press("ArrowDown")
    expect(page.locator("tbody a")).to_have_text(["acme", "globex", ODD])
    expect(page.get_by_label("Order")).to_be_focused()


def invalid_days_are_named(page: Page, url: str) -> None:
    alert = page.get_by_role("alert")
    open_usage(page, url, "from=2025-02-30&to=2025-03-05")
    expect(alert).to_contain_text("The first day is not a dateThe day “2025-02-30” does not exist.")
    expect(page.get_by_label("First day")).to_have_value("")
    page.get_by_label("First day").fill("2025-02-28")
    button(page, "Show").click()
    expect(alert).to_be_empty()
    page.get_by_label("First day").fill("")
    button(page, "Show").click()
    expect(alert).to_contain_text("The period has no first day")
    visit(page, url, "from=2025-05-01&to=tomorrow")
    expect(alert).to_contain_text("The last day is not a date")
    for which in "first", "last":
        visit(page, url, "from=2025-05-01&to=2025-06-01")
        page.get_by_label(f"{which} day").fill("0025-05-01")
        button(page, "Show").click()
        expect(alert).to_contain_text(f"The year of the {which} day is incomplete")
        expect(page.get_by_label(f"{which} day")).to_have_value("0025-05-01")
    visit(page, url, f"{DAYS}&meter=tokens")
    expect(page.locator(".total")).to_have_text("130")
    # Without its month, the day is empty for a script, and the period would run until now.
    page.get_by_label("Last day").press("Backspace")
    page.get_by_label("Step").select_option("week")
    expect(page.locator(".fields input:invalid")).to_be_focused()
    assert "step=day" in page.url, page.url


def a_phone_shows_whole_amounts_and_errors(page: Page, url: str) -> None:
    values = {"large": LONG, "medium": "1234567890.25"}
    named = {"tenant": "whale", "id": "1", "time": "2025-05-03T12:00:00Z"}
    post(page, url, [{**named, "values": values, "dimensions": {"model": "a-long-name-of-a-model"}}])
    page.set_viewport_size({"width": 360, "height": 560})
    pages = [("usage", ".leaders td.amount"), ("tenants/whale", ".readings td.value")]
    views = [(f"{path}?{DAYS}&meter={meter}&by=model", last) for meter in values for path, last in pages]
    for view, last in [("tenants?prefix=whale", "td.sums > span"), *views]:
        page.goto("about:blank")
        page.goto(f"{url}/#/{view}")
        expect(page.locator(last).first).to_be_visible()
        assert page.evaluate(BROKEN) == [], (view, page.evaluate(BROKEN))
        assert page.evaluate("document.documentElement.scrollWidth") <= 360, view
    page.get_by_label("Last day").fill("2025-05-02")
    button(page, "Show").click()
    error = page.locator(".trouble", has_text="The last day is before the first day")
    expect(error).to_contain_text("Choose a last day on or after 3 May 2025.")
    expect(error).to_be_in_viewport(ratio=0.9)


def select_and_save(page: Page, url: str) -> None:
    """What must hold for a single node, a cluster and a proxy alike."""
    fill(page, url)
    a_day_of_all_tenants_reaches_every_panel_and_link(page, url)
    months_are_those_of_the_calendar(page, url)
    every_table_is_saved_as_it_is_shown(page, url)


def run_selection(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages, timezone_id="Asia/Tokyo")
    select_and_save(page, url)
    a_day_narrows_the_counts_of_ids(page, url)
    history_has_each_selection(page, url)
    a_choice_during_the_first_load_keeps_the_day(page, url)
    a_filtered_file_names_its_filter(page, url)
    nothing_is_saved_during_a_load(page, url)
    assert messages == [], messages


def run_hands(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages)
    fill(page, url)
    # First, because the service forgets growth after some minutes.
    the_growing_tenants_are_saved(page, url)
    the_focus_stays_in_its_row(page, url)
    invalid_days_are_named(page, url)
    a_phone_shows_whole_amounts_and_errors(page, url)
    assert all("status of 400" in it for it in messages), messages
