"""The scenario of browser.py that voids an id, erases its tenant, and reopens the name."""

from urllib.parse import quote

from pages import check_accessible, new_page
from playwright.sync_api import Browser, Page, expect

TENANT = "<b>a/b?c</b>"
UNFOLD = "Void, erase or reopen"


def submit(page: Page, label: str, text: str, answer: str) -> None:
    page.get_by_label(label).fill(text)
    page.get_by_label(label).press("Enter")
    expect(page.locator("p[role=status]", has_text=answer)).to_be_visible()


def voids(page: Page) -> None:
    page.once("dialog", lambda dialog: dialog.dismiss())
    submit(page, "Id to void", "x/2", "Nothing was voided.")
    page.once("dialog", lambda dialog: dialog.accept())
    submit(page, "Id to void", "x/1", "x/1 is voided.")
    expect(page.locator(".big")).to_have_text("2")
    expect(page.locator(".total")).to_have_text("2")
    submit(page, "Is an id counted?", "x/1", "x/1 is voided, and never counts.")
    submit(page, "Is an id counted?", "x/2", "x/2 is counted.")
    submit(page, "Count an id", "x/1", "x/1 is voided, and never counts.")


def voids_only_what_it_finds(page: Page, url: str) -> None:
    """No dialog is expected, and Playwright dismisses one: the answer would then lack its reason."""
    values = [{"tokens": 900}, {"tokens": 1, "gpu": 2}, {"gpu": 3}]
    readings = [{"id": f"<i>r{number}", "tenant": TENANT, "values": each} for number, each in enumerate(values)]
    assert page.request.post(f"{url}/readings", data=readings).ok
    submit(page, "Id to void", "x/l", "Nothing was voided: x/l is unknown")
    submit(page, "Id to void", "x/1", "x/1 was voided already.")
    submit(page, "Is an id counted?", "x/l", "x/l is not counted.")
    expect(page.get_by_text("It has 2 ids and 3 readings.")).to_be_visible()
    many = [{"id": number, "tenant": TENANT, "values": {"tokens": 1}} for number in range(10_500)]
    assert page.request.post(f"{url}/readings", data=many).ok
    submit(page, "Type its name to confirm", "other", "Nothing was erased.")
    expect(page.get_by_text("It has 2 ids and at least 10,502 readings.")).to_be_visible()


def voids_a_reading_and_asks_if_it_is_an_item_too(page: Page, url: str) -> None:
    def choose(name: str, label: str, answer: str) -> None:
        assert page.request.post(f"{url}/events", data={"id": name, "tenant": TENANT}).ok
        submit(page, "Id to void", name, f"{name} is both an item and a reading. Choose which to void.")
        page.once("dialog", lambda dialog: dialog.accept())
        page.get_by_role("button", name=label).click()
        expect(page.get_by_text(answer)).to_be_visible()

    submit(page, "Is an id counted?", "<i>r0", "As a reading, <i>r0 is counted")
    page.once("dialog", lambda dialog: dialog.accept())
    submit(page, "Id to void", "<i>r0", "The reading <i>r0 is voided.")
    expect(page.get_by_text("As a reading, <i>r0 is voided")).to_be_visible()
    submit(page, "Id to void", "<i>r0", "<i>r0 was voided already.")
    choose("7", "Void the item", "The item 7 is voided. The reading still counts.")
    choose("8", "Void the reading", "The reading 8 is voided. The item still counts.")
    choose("9", "Void both", "The item 9 is voided. The reading 9 is voided.")
    page.route("**/readings/voids?*", lambda route: route.fulfill(status=503), times=1)
    choose("10", "Void both", "The item 10 is voided. The reading 10 may not be voided.")
    states = [("7", "voided", "counted"), ("8", "counted", "voided"), ("9", "voided", "voided")]
    for name, as_item, as_reading in states:
        submit(page, "Is an id counted?", name, f"As a reading, {name} is {as_reading}")
        expect(page.get_by_text(f"As an item, {name} is {as_item}")).to_be_visible()


def erases_and_reopens(page: Page, tenant: str = TENANT) -> None:
    submit(page, "Type its name to confirm", "other", "Nothing was erased.")
    submit(page, "Type its name to confirm", tenant, "The erasure is done.")
    expect(page.get_by_text("This tenant is erased")).to_be_visible()
    expect(page.locator(".big")).to_have_text("0")
    expect(page.get_by_label("Count an id")).to_be_hidden()
    check_accessible(page, "an erased tenant")
    page.get_by_role("button", name="Reopen", exact=True).click()
    expect(page.get_by_text("The name is open again, and empty.")).to_be_visible()
    expect(page.get_by_text("This tenant is erased")).to_be_hidden()
    expect(page.locator(".total")).to_have_text("0")
    submit(page, "Count an id", "x/1", "x/1 is new, and counted.")


def run_proxied(browser: Browser, url: str, tenant: str) -> None:
    """The tenant has the events x/1, x/2 and x//1. A proxy at `url` would change these names in a path."""
    messages: list[str] = []
    page = new_page(browser, messages)
    page.goto(f"{url}/#/tenants/{quote(tenant, safe='')}?from=2025-05-01&to=2025-05-02")
    expect(page.locator(".big")).to_have_text("3")
    expect(page.locator(".total")).to_have_text("3")
    page.get_by_text(UNFOLD).click()
    voids(page)
    submit(page, "Is an id counted?", "x//1", "x//1 is counted.")
    submit(page, "Id to void", "x" * 513, "Nothing was voided: the id")
    erases_and_reopens(page, tenant)
    assert messages == [], messages


def run_taking_back(browser: Browser, url: str) -> None:
    messages: list[str] = []
    loaded: list[str] = []
    page = new_page(browser, messages, viewport={"width": 360, "height": 900})
    page.on("request", lambda request: loaded.append(request.url))
    events = [{"id": f"x/{number}", "tenant": TENANT} for number in range(3)]
    assert page.request.post(f"{url}/events", data=events).ok
    page.goto(f"{url}/#/tenants/{quote(TENANT, safe='')}")
    expect(page.locator(".total")).to_have_text("3")
    assert not any("taking-back" in address for address in loaded), "it is not part of the first load"
    page.get_by_text(UNFOLD).click()
    voids(page)
    voids_only_what_it_finds(page, url)
    voids_a_reading_and_asks_if_it_is_an_item_too(page, url)
    check_accessible(page, "the forms that take back")
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    erases_and_reopens(page)
    assert len(messages) == 1 and "status of 503" in messages[0], messages
    of_cluster = {"erased": False, "can_reopen": False}
    page.route(lambda address: "dry_run" in address, lambda route: route.fulfill(json=of_cluster))
    page.reload()
    page.get_by_text(UNFOLD).click()
    expect(page.get_by_text("are refused. A cluster can never use the name again.")).to_be_visible()
