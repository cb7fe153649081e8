"""The scenarios of browser.py behind the nginx of tests/it/dashboard/sub_paths.conf."""

from browser_all_usage import saved
from pages import new_page, sign_in
from playwright.sync_api import Browser, Page, expect

LOGIN = "://ops:sesame@"
WRONG = "This key is wrong, revoked or expired."


def expect_user(page: Page, name: str | None) -> None:
    """Who is signed in after a reload; None for nobody."""
    page.reload()
    if name:
        expect(page.locator("#session span")).to_have_text(name)
    else:
        expect(page.get_by_label("API key")).to_be_visible()


def enter(page: Page, url: str, key: str) -> None:
    page.goto(url)
    sign_in(page, key)
    expect(page.get_by_text("Live", exact=True)).to_be_visible()


def leave(page: Page) -> None:
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_label("API key")).to_be_visible()


def stays_below_its_path(page: Page, url: str, key: str) -> None:
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    enter(page, url, key)
    expect(page.get_by_text(f"curl '{url}/events'")).to_be_visible()
    page.goto(f"{url}/#/tenants/acme")
    page.get_by_label("Count an id").fill("1")
    page.get_by_role("button", name="Add").click()
    expect(page.locator(".big")).to_have_text("1")
    page.goto(f"{url}/#/tenants")
    assert saved(page, "Download CSV")[1][1] == ["acme", "1"]
    links = page.locator("a").evaluate_all("links => links.map((link) => link.href)")
    outside = [it for it in asked[1:] + links if not it.startswith((f"{url}/", "blob:", "data:"))]
    assert outside == [], outside


def keeps_sessions_apart(first: Page, url: str, other: str, key_a: str, key_b: str) -> None:
    second = first.context.new_page()
    with second.expect_request(f"{url}/second/dashboard/live") as live:
        enter(second, f"{url}/second/", key_b)
    sent = live.value.all_headers()["cookie"]
    assert key_b in sent and key_a not in sent
    expect_user(first, "key-a")
    leave(second)
    expect_user(first, "key-a")
    # This port is sent the first one's cookie, and its service would accept the key.
    enter(second, f"{other}/headcount/", key_a)
    cookies = first.context.cookies()
    assert [(it["path"], it["httpOnly"], it["sameSite"]) for it in cookies] == [("/headcount/", True, "Strict")] * 2
    leave(first)
    expect_user(second, "key-a")
    expect_user(first, None)


def works_behind_a_password(page: Page, url: str, key: str) -> None:
    # The password is given once, as by a person. Playwright's http_credentials would repeat it.
    page.goto(f"{url.replace('://', LOGIN)}/open/")
    expect(page.get_by_text("Live", exact=True)).to_be_visible()
    expect(page.get_by_text(f"curl '{url}/open/events'")).to_be_visible()
    page.goto(f"{url}/locked/")
    sign_in(page, "hck_wrong")
    expect(page.get_by_text(WRONG)).to_be_visible()
    sign_in(page, key)
    expect(page.get_by_text("Live", exact=True)).to_be_visible()
    leave(page)
    page.route("**/dashboard/session", lambda route: route.fulfill(status=401, body="<html>"), times=1)
    sign_in(page, key)
    expect(page.get_by_text("A proxy refused the request")).to_be_visible()


def run_sub_paths(browser: Browser, url: str, other: str, key_a: str, key_b: str) -> None:
    page = new_page(browser, [])
    stays_below_its_path(page, f"{url}/headcount", key_a)
    keeps_sessions_apart(page, url, other, key_a, key_b)
    works_behind_a_password(page, url, key_a)


def run_sub_path_docs(browser: Browser, url: str) -> None:
    page = new_page(browser, [])
    page.goto(f"{url}/headcount/docs")
    assert page.url == f"{url}/headcount/docs/", page.url
    page.locator('.opblock-summary-path[data-path="/healthz"]').click()
    page.get_by_role("button", name="Try it out").click()
    with page.expect_response(lambda response: response.url.endswith("/healthz")) as answered:
        page.get_by_role("button", name="Execute").click()
    assert (answered.value.url, answered.value.status) == (f"{url}/headcount/healthz", 200)
    expect(page).to_have_title("API reference · Headcount")
    page.get_by_role("link", name="Back to the dashboard").click()
    expect(page.get_by_label("API key")).to_be_visible()
    assert page.url == f"{url}/headcount/", page.url
