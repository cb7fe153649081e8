"""The scenario of browser.py in which a shipper's items are left out."""

from pages import check_accessible, new_page, sign_in
from playwright.sync_api import Browser, expect

OTHER = "<b>other</b>"


def run_flagged(browser: Browser, url: str, admin: str, customer: str) -> None:
    """The customer's key reads only the tenant acme."""
    page = new_page(browser, [])
    page.goto(url)
    sign_in(page, admin)
    expect(page.get_by_text("Nothing is counted yet")).to_be_visible()
    box = page.locator(".flagged")
    expect(box).to_be_hidden()
    events = [{"id": "secret", "tenant": tenant, "time": "2025-05-01 12:00"} for tenant in ["acme", OTHER, OTHER]]
    page.request.post(f"{url}/events?partial=true", data=events, headers={"Authorization": f"Bearer {admin}"})
    box.get_by_text("3 items left out: time-without-offset").click()
    expect(box.get_by_text(f"2 items of {OTHER} left out")).to_be_visible()
    expect(box).to_contain_text("add tz=")
    expect(box).not_to_contain_text("secret")
    check_accessible(page, "flagged posts")
    page.route(f"{url}/flagged", lambda route: route.fulfill(status=429))
    expect(page.locator("#connection")).to_have_text("Some values are old.")
    page.unroute(f"{url}/flagged")
    expect(page.locator("#connection")).to_have_text("Live")
    page.get_by_role("button", name="Sign out").click()
    sign_in(page, customer)
    expect(box).to_contain_text("1 item of acme left out")
    expect(box).not_to_contain_text("other")
