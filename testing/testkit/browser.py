"""Uses the dashboard in Chromium, as people do. Prints "ok" if everything is as it should be.

browser.py open URL PROCESS             a service without keys, and the number of its process
browser.py keys URL WRITE READ ADMIN    a service with keys; waits for a line before ADMIN must be revoked
browser.py download URL FILE            a service with more than 10,000 tenants t-…, and its export
browser.py cluster URL NAME             waits for a line before the counter NAME must be dead
browser.py pictures URL DIR             headcount demo; writes the pictures of the docs
browser.py addresses URL                an empty service without keys
browser.py all-usage URL                an empty service without keys
browser.py cluster-usage URL            an empty cluster without keys; asks for a stop and a start
browser.py downloads URL                an empty service without keys
browser.py hands URL                    an empty service without keys
browser.py home URL ADMIN ONE TWO       an empty service; ONE is for the tenant a/b?c#d%, TWO also for other
browser.py measures URL                 an empty service without keys
browser.py meters URL                   an empty service without keys
browser.py outage URL WRITE READ        an empty service; asks twice for a stop and a start
browser.py rankings URL                 an empty service without keys
browser.py readings URL                 an empty service without keys
browser.py retention URL ADMIN READ     an empty service; the key READ is only for the tenant acme
browser.py selection URL                an empty service without keys
browser.py sub-paths URL OTHER A B      nginx as in tests/it/dashboard/sub_paths.conf, and two keys
browser.py sub-path-docs URL            the same nginx
browser.py taking-back URL              an empty service without keys
browser.py usage URL                    an empty service without keys
browser.py usage-keys URL WRITE READ    an empty service; the key READ is only for the tenant acme
browser.py walks URL                    an empty service without keys
"""

import json
import os
import signal
import sys
import urllib.request

from browser_addresses import run_addresses, run_walks
from browser_all_usage import run_all_usage
from browser_downloads import run_downloads
from browser_flagged import run_flagged
from browser_home import run_home
from browser_measures import run_measures
from browser_meters import run_meters
from browser_outages import run_cluster_usage, run_outage
from browser_rankings import run_rankings
from browser_readings import run_readings
from browser_retention import run_retention
from browser_selection import run_hands, run_selection
from browser_sub_paths import run_sub_path_docs, run_sub_paths
from browser_taking_back import UNFOLD, run_proxied, run_taking_back
from browser_usage import run_usage, run_usage_keys
from pages import TIMEOUT_MS, check_accessible, new_page, sign_in
from playwright.sync_api import expect, sync_playwright

CHROMIUM = "/usr/bin/chromium"
expect.set_options(timeout=TIMEOUT_MS)
ODD = ["<script>document.title='run'</script>", "a/b?c#d%", "مرحبا", "🦀", "x" * 256, "  two  spaces"]
VIEWS = ["#/", "#/counters", "#/tenants", "#/tenants/asd"]
PICTURES = [
    ("all-usage", "", "canvas"),
    ("groups", "#/tenants/demo-chat?meter=input_tokens&by=user", ".groups"),
    ("usage", "#/tenants/demo-shop?range=90d", "canvas"),
    ("cohorts", "#/tenants/demo-shop?range=90d&measure=cohorts", ".heat"),
]


OVERVIEW = """
- heading "Overview" [level=1]
- status:
  - strong: ✓ Posts are accepted
  - strong: ✓ Counts are exact
- term: Items
- definition: "120"
- term: Readings
- definition: "0"
- term: Tenants
- definition: "1"
- term: Ingest rate
- definition: /\\d+/
- term: New
- definition: /\\d+/
- term: Commit p99
- definition
- figure "Items and readings per second"
- figure "Commit latency"
- heading "Growing fastest" [level=2]
- table:
  - rowgroup:
    - row "Tenant New"
  - rowgroup:
    - row "asd 120":
      - cell "asd":
        - link "asd"
- paragraph: /120 new items and readings in the last \\d+/
"""
COUNTERS = """
- heading "Counters" [level=1]
- article "Counter local":
  - heading "local ● complete" [level=2]
  - term: Items
  - definition: "120"
  - term: Tenants
  - definition: "1"
  - term: Behind
  - definition: /ms$/
  - term: Batches waiting
  - definition: –
  - term: Disk
  - definition: /MiB$/
  - term: Free disk space
  - definition: /iB$/
  - term: Memory of the store
  - definition: /MiB$/
  - term: Release
  - definition
  - term: Seen
  - definition: now
"""


def post(url, items):
    body = json.dumps(items).encode()
    request = urllib.request.Request(f"{url}/items", body, {"Content-Type": "application/json"})
    urllib.request.urlopen(request).read()


def items(tenant, first, count):
    return [{"id": str(number), "tenant": tenant} for number in range(first, first + count)]


def tile(page, label):
    return page.locator(".tile", has_text=label).locator("dd")


def is_live(page, url):
    """The values change while the page is open, and it says when it has lost the service."""
    page.goto(f"{url}/#/")
    expect(page.get_by_text("Nothing is counted yet")).to_be_visible()
    post(url, items("asd", 0, 120))
    expect(tile(page, "Items")).to_have_text("120")
    expect(page.get_by_text("Posts are accepted")).to_be_visible()
    expect(page.get_by_text("Counts are exact")).to_be_visible()
    expect(page.get_by_text("Nothing is counted yet")).to_be_hidden()
    expect(page.locator("main")).to_match_aria_snapshot(OVERVIEW)
    page.goto(f"{url}/#/counters")
    expect(page.locator("main")).to_match_aria_snapshot(COUNTERS)


def lists_tenants(page, url):
    post(url, [{"id": "1", "tenant": f"t-{number:03}"} for number in range(120)])
    post(url, [{"id": "1", "tenant": tenant} for tenant in ODD])
    page.get_by_role("link", name="Tenants").click()
    page.get_by_label("Begins with").fill("t-")
    page.keyboard.press("Enter")
    rows = page.locator("tbody tr")
    expect(rows).to_have_count(50)
    page.get_by_role("link", name="Next page").click()
    expect(rows.first).to_contain_text("t-050")
    page.get_by_role("link", name="Next page").click()
    expect(rows).to_have_count(20)
    expect(page.get_by_role("link", name="Next page")).to_have_count(0)
    for tenant in ODD:
        page.goto(f"{url}/#/tenants")
        page.get_by_label("Begins with").fill(tenant)
        page.keyboard.press("Enter")
        expect(rows).to_have_count(1)
        rows.get_by_role("link").click()
        expect(page.locator(".big")).to_have_text("1")
        assert page.locator("h1").text_content() == tenant
        assert page.title() == f"{' '.join(tenant.split())} · Headcount", page.title()


def counts_ids(page, url):
    page.goto(f"{url}/#/tenants/asd")
    expect(page.locator(".big")).to_have_text("120")
    page.get_by_label("Is an id counted?").fill("new/one")
    page.get_by_role("button", name="Look up").click()
    expect(page.get_by_text("new/one is not counted.")).to_be_visible()
    page.get_by_label("Count an id").fill("new/one")
    page.get_by_role("button", name="Add").click()
    expect(page.get_by_text("new/one is new, and counted.")).to_be_visible()
    expect(page.locator(".big")).to_have_text("121")
    page.get_by_role("button", name="Add").click()
    expect(page.get_by_text("new/one was counted before.")).to_be_visible()


def works_by_keyboard(page, url):
    page.goto(url)
    expect(page.get_by_text("Live", exact=True)).to_be_visible()
    page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="Skip to the content")).to_be_focused()
    for _ in range(4):
        page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="Counters")).to_be_visible()
    expect(page.locator("main")).to_be_focused()


def notices_silence(page, url, process):
    """A service that stands still keeps its connections open. What the user has typed stays."""
    page.goto(f"{url}/#/tenants/asd")
    expect(page.get_by_text("Live", exact=True)).to_be_visible()
    page.get_by_label("Count an id").fill("half of an")
    os.kill(process, signal.SIGSTOP)
    try:
        expect(page.get_by_text("No connection. Values are old.")).to_be_visible()
    finally:
        os.kill(process, signal.SIGCONT)
    expect(page.get_by_text("Live", exact=True)).to_be_visible()
    expect(page.get_by_label("Count an id")).to_have_value("half of an")


def fits_every_screen(browser, messages, url):
    for scheme in ["light", "dark"]:
        for width in [360, 1600]:
            page = new_page(browser, messages, color_scheme=scheme, viewport={"width": width, "height": 900})
            for view in VIEWS:
                page.goto(f"{url}/{view}")
                expect(page.get_by_text("Loading…")).to_have_count(0)
                wide = page.evaluate("document.documentElement.scrollWidth")
                assert wide <= width, f"{view} is {wide} wide on a screen of {width}"
                check_accessible(page, f"{view}, {scheme}, {width}")
            page.context.close()


def run_open(browser, url, process):
    messages = []
    page = new_page(browser, messages)
    is_live(page, url)
    lists_tenants(page, url)
    counts_ids(page, url)
    works_by_keyboard(page, url)
    fits_every_screen(browser, messages, url)
    assert messages == [], messages
    notices_silence(page, url, int(process))


def run_keys(browser, url, write, read, admin):
    page = new_page(browser, [])
    page.goto(url)
    check_accessible(page, "the form")
    sign_in(page, "hck_wrong")
    expect(page.get_by_text("This key is wrong, revoked or expired.")).to_be_visible()
    sign_in(page, read)
    expect(page.get_by_text("Bearer $HEADCOUNT_KEY")).to_be_visible()
    expect(page.locator("header nav a:visible")).to_have_text(["Usage", "Tenants"])
    page.goto(f"{url}/#/")
    expect(page.get_by_text("does not have the scope metrics")).to_be_visible()
    page.get_by_role("link", name="Tenants").click()
    expect(page.get_by_text("No tenant has items or readings yet.")).to_be_visible()
    page.goto(f"{url}/#/tenants/asd")
    expect(page.get_by_label("Is an id counted?")).to_be_visible()
    expect(page.get_by_label("Count an id")).to_have_count(0)
    expect(page.get_by_text(UNFOLD)).to_have_count(0)
    page.get_by_role("button", name="Sign out").click()
    sign_in(page, write)
    expect(page.get_by_text("The API key does not allow this")).to_be_visible()
    page.get_by_role("button", name="Sign out").click()
    page.goto(f"{url}/#/")
    sign_in(page, admin)
    expect(page.get_by_text("Live", exact=True)).to_be_visible()
    assert "headcount-key" not in page.evaluate("document.cookie")
    print("revoke", flush=True)
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()


def run_download(browser, url, exported):
    messages, files = [], []
    page = new_page(browser, messages)
    page.on("download", lambda file: files.append(file))
    button = page.get_by_role("button", name="Download CSV")
    with open(exported, "rb") as file:
        head, *rows = file.readlines()

    def saves(name, rows):
        with page.expect_download() as started:
            button.click()
        assert started.value.suggested_filename == name
        assert started.value.path().read_bytes() == b"".join(["\ufeff".encode(), head, *rows])
        expect(page.get_by_text(f"Downloaded {len(rows):,} tenants.")).to_be_visible()

    def second_page(handler):
        page.route(lambda address: "cursor=" in address, handler, times=1)

    page.goto(f"{url}/#/tenants?prefix=t-&cursor=t-00100")
    saves("tenants-prefix-t-.csv", [row for row in rows if row.startswith(b"t-")])
    assert messages == [], messages
    page.goto(f"{url}/#/tenants")
    expect(page.get_by_label("Begins with")).to_have_value("")
    second_page(lambda route: route.fulfill(json={"tenants": [], "exact": False}))
    button.click()
    expect(page.get_by_text("The counts are not exact.")).to_be_visible()
    check_accessible(page, "a failed download")
    second_page(lambda route: route.fulfill(status=403, json={"title": "Not allowed"}))
    button.click()
    expect(page.get_by_text("Not allowed. Try again.")).to_be_visible()
    held = []
    second_page(lambda route: held.append(route))
    button.click()
    expect(page.get_by_text("Reading tenants: 10,000")).to_be_visible()
    page.get_by_role("button", name="Cancel download").click()
    expect(page.get_by_text("The download is cancelled.")).to_be_visible()
    held[0].continue_()
    second_page(lambda route: route.fulfill(status=503))
    saves("tenants.csv", rows)
    assert len(files) == 2, files


def run_cluster(browser, url, name):
    page = new_page(browser, [])
    page.goto(f"{url}/#/counters")
    card = page.get_by_role("article", name=f"Counter {name}")
    expect(card).to_contain_text("complete")
    print("kill", flush=True)
    expect(card).to_contain_text("unreachable")
    page.get_by_role("link", name="Usage").click()
    expect(page.get_by_text(f"Counter {name} is unreachable")).to_be_visible()
    page.get_by_role("link", name="See the reasons").click()
    expect(page.get_by_text(f"Counter {name} is unreachable", exact=True)).to_be_visible()
    expect(page.get_by_text("Posts are accepted")).to_be_visible()
    check_accessible(page, "the overview with a dead counter")


def run_move(browser, url, name, way, partitions):
    page = new_page(browser, [])
    page.goto(f"{url}/#/")
    expect(page.get_by_text(f"Counter {name} is {way} partition {partitions}.")).to_be_visible()
    check_accessible(page, "the overview during a move")
    page.get_by_role("link", name="Counters").click()
    card = page.get_by_role("article", name=f"Counter {name}")
    expect(card.get_by_text(f"{way} partitions")).to_be_visible()


def run_pictures(browser, url, directory):
    for name, view, shown in PICTURES:
        for scheme in ["light", "dark"]:
            page = new_page(browser, [], color_scheme=scheme, viewport={"width": 1200, "height": 900})
            page.goto(f"{url}/{view}")
            expect(page.get_by_text("Live", exact=True)).to_be_visible()
            expect(page.locator(shown)).to_be_visible()
            # The meters are offered a moment later.
            page.wait_for_timeout(1_000)
            box = page.locator(".usage" if name != "groups" else shown).bounding_box()
            clip = {"x": 0, "y": 0, "width": 1200, "height": box["y"] + box["height"] + 12}
            page.screenshot(path=f"{directory}/{name}-{scheme}.png", full_page=True, clip=clip)


with sync_playwright() as playwright:
    what, arguments = sys.argv[1], sys.argv[2:]
    quiet = ["--disable-background-networking", "--disable-component-update", "--disable-quic"]
    browser = playwright.chromium.launch(executable_path=CHROMIUM, args=quiet)
    scenarios = {"open": run_open, "keys": run_keys, "cluster": run_cluster, "move": run_move,
                 "download": run_download, "pictures": run_pictures, "usage": run_usage,
                 "usage-keys": run_usage_keys, "all-usage": run_all_usage, "taking-back": run_taking_back,
                 "proxied": run_proxied, "flagged": run_flagged, "meters": run_meters, "rankings": run_rankings,
                 "readings": run_readings, "retention": run_retention, "sub-paths": run_sub_paths,
                 "sub-path-docs": run_sub_path_docs, "home": run_home, "measures": run_measures,
                 "selection": run_selection, "hands": run_hands, "outage": run_outage,
                 "cluster-usage": run_cluster_usage, "addresses": run_addresses, "downloads": run_downloads,
                 "walks": run_walks}
    scenarios[what](browser, *arguments)
    browser.close()
print("ok")
