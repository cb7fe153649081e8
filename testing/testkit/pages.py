"""What the scenarios of browser.py share."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Page, Route

# As long as every other wait of the tests: a debug build on two busy processors.
TIMEOUT_MS = 120_000


def new_page(browser: Browser, messages: list[str], **options: Any) -> Page:
    """A page in a context of its own, whose errors are added to `messages`."""
    context = browser.new_context(**options)
    context.set_default_timeout(TIMEOUT_MS)
    page = context.new_page()
    page.on("pageerror", lambda error: messages.append(str(error)))
    page.on("console", lambda message: messages.append(message.text) if message.type == "error" else None)
    return page


@contextmanager
def holding(page: Page, part: str) -> Iterator[Callable[[], None]]:
    """Holds back the requests with `part` in their URL until the block ends. Yields a function that waits for one."""
    held: list[Route] = []
    is_holding = True

    def wait() -> None:
        deadline = time.monotonic() + TIMEOUT_MS / 1000
        while not held:
            assert time.monotonic() < deadline, f"no request for {part}"
            # Playwright calls the handler only while it is asked something.
            page.wait_for_timeout(20)

    page.route(lambda address: part in address, lambda route: held.append(route) if is_holding else route.fallback())
    yield wait
    is_holding = False
    for route in held:
        route.continue_()


def check_accessible(page: Page, where: str) -> None:
    found = Axe().run(page)
    assert found.violations_count == 0, f"{where}: {found.generate_report()}"


def sign_in(page: Page, key: str) -> None:
    page.get_by_label("API key").fill(key)
    page.get_by_role("button", name="Sign in").click()
