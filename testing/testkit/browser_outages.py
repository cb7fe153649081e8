"""The scenarios of browser.py in which the service stops and starts. Each prints "stop" and "start" to ask for that."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from browser_all_usage import open_usage, saved
from browser_readings import button
from browser_selection import amounts, select_and_save
from pages import check_accessible, holding, new_page, sign_in
from playwright.sync_api import Browser, Page, expect

USAGE = "from=2025-05-01&to=2025-06-01&meter=tokens&measure=sum"
# Half of the pause between two reads of usage, so that no such read can be what the page has waited for.
PROMPT_MS = 30_000


def post_tokens(page: Page, url: str, tokens: int, key: str = "") -> None:
    reading = {"tenant": "acme", "id": tokens, "time": "2025-05-20T12:00:00Z", "values": {"tokens": tokens}}
    headers = {"Authorization": f"Bearer {key}"} if key else {}
    assert page.request.post(f"{url}/readings", data=reading, headers=headers).ok


@contextmanager
def outage(page: Page, post: Callable[[], None], fresh: str) -> Iterator[None]:
    """The service is down during the block. Afterwards, the page is not called live until it shows what was posted."""
    connection, total = page.locator("#connection"), page.locator(".total")
    expect(connection).to_have_text("Live")
    # Before the post, because the page may read again at any moment.
    with holding(page, "/meters") as wait_for_read:
        post()
        print("stop", flush=True)
        expect(connection).to_have_text("No connection. Values are old.", timeout=PROMPT_MS)
        expect(page.locator("main")).to_have_class("old")
        old = total.inner_text()
        yield
        print("start", flush=True)
        expect(connection).to_have_text("Updating…")
        wait_for_read()
        assert connection.inner_text() != "Live"
        expect(total).to_have_text(old)
    expect(connection).to_have_text("Live")
    assert total.inner_text() == fresh
    expect(page.locator(".old")).to_have_count(0)


def names_what_is_wrong_with_a_key(page: Page, key: str) -> None:
    alert = page.get_by_role("alert")
    flaws = [(f"“{key}”", "The key has quotes: “ ”."), (f"'{key}'", "quotes: '."), (f"{key}\u200b", "U+200B")]
    for pasted, message in flaws:
        sign_in(page, pasted)
        expect(alert).to_contain_text(message)


def probes_without_the_key(page: Page, url: str, key: str) -> None:
    """A key over its rate limit stays connected, and one that is no longer accepted is noticed."""
    with page.expect_response(f"{url}/healthz") as probed:
        pass
    assert probed.value.ok
    session = f"{url}/dashboard/session"
    page.route(session, lambda route: route.fulfill(status=429))
    with page.expect_response(lambda response: response.status == 429):
        page.route(f"{url}/healthz", lambda route: route.fulfill(status=503), times=1)
    expect(page.locator("#connection")).to_have_text("Live")
    page.unroute(session)
    page.context.clear_cookies()
    expect(page.get_by_label("API key")).to_be_visible(timeout=PROMPT_MS)
    sign_in(page, key)


def outlasts_a_proxy_without_a_route(page: Page) -> None:
    meters = re.compile("/meters")
    page.route(meters, lambda route: route.fulfill(status=404, body="404 page not found"))
    button(page, "Show").click()
    expect(page.get_by_role("alert")).to_contain_text("This page tries again.")
    page.unroute(meters)


def opens_a_tenant_during_an_outage(page: Page) -> None:
    """The tenant's page needs modules that have not been loaded yet."""
    print("stop", flush=True)
    expect(page.locator("#connection")).to_have_text("No connection. Values are old.", timeout=PROMPT_MS)
    page.get_by_role("link", name="acme").click()
    expect(page.locator("main .trouble")).to_contain_text("This page tries again.")
    print("start", flush=True)
    expect(page.locator(".lead")).to_contain_text("12 sum of tokens", timeout=PROMPT_MS)
    page.go_back()
    expect(amounts(page, "leaders")).to_have_text(["12"])


def run_outage(browser: Browser, url: str, write: str, read: str) -> None:
    """`url` may have TLS and a path. The key `read` has no scope but read, so its page gets no events."""
    page = new_page(browser, [], ignore_https_errors=True, viewport={"width": 360, "height": 560})
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    post_tokens(page, url, 5, write)
    page.goto(f"{url}/#/usage?{USAGE}")
    names_what_is_wrong_with_a_key(page, read)
    sign_in(page, read)
    expect(amounts(page, "leaders")).to_have_text(["5"])
    [cookie] = page.context.cookies()
    assert cookie["secure"] == url.startswith("https:") and url.endswith(cookie["path"].rstrip("/")), cookie
    assert saved(page, "Download tenants")[1][1][6] == "5"
    with outage(page, lambda: post_tokens(page, url, 7, write), "12"):
        expect(page.locator("#connection")).to_be_in_viewport()
        button(page, "Sign out").click()
        expect(page.get_by_text("You are still signed in")).to_be_in_viewport()
        check_accessible(page, "old numbers")
    opens_a_tenant_during_an_outage(page)
    probes_without_the_key(page, url, read)
    outlasts_a_proxy_without_a_route(page)
    page.get_by_role("link", name="Tenants", exact=True).click()
    expect(page.locator("td.sums")).to_have_text("12 sum of tokens")
    page.route("**/tenants?*", lambda route: route.fulfill(status=503))
    expect(page.locator("#connection")).to_have_text("Some values are old.")
    button(page, "Sign out").click()
    expect(page.get_by_label("API key")).to_be_visible()
    expect(page.get_by_text("You are still signed in")).to_have_count(0)
    assert page.context.cookies() == []
    outside = [it for it in asked if not it.startswith((f"{url}/", "blob:", "data:"))]
    assert outside == [], outside


def run_cluster_usage(browser: Browser, url: str) -> None:
    messages: list[str] = []
    page = new_page(browser, messages)
    select_and_save(page, url)
    assert messages == [], messages
    open_usage(page, url, USAGE)
    expect(page.locator(".total")).to_have_text("201")
    with outage(page, lambda: post_tokens(page, url, 9), "210"):
        expect(page.locator(".total")).to_be_visible()
