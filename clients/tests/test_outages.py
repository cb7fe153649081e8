"""What a client without a spool of its own keeps in memory, and what it leaves in the default spool."""

import hashlib
import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from harness import PYTHON, WAIT_MAX_S, Driver, Proxy, Service, answer, problem, spooled, until

DOWN = [answer(503)] * 10_000
LANGUAGES = ["python", "asyncio", "typescript", "rust"]
NEXT = {"python": "typescript", "asyncio": "rust", "typescript": "asyncio", "rust": "python"}
READING = {"tenant": "a", "id": "reading", "time": 1746100800000, "values": {"tokens": 7}}

Launch = Callable[[str], Driver]
every_language = pytest.mark.parametrize("name", LANGUAGES)
# Only these have the options `block` and `keep_trying`, take passwords in URLs, and work before their first call.
scripting_languages = pytest.mark.parametrize("name", LANGUAGES[:3])


def folder_name(*urls: str, credential: str = "") -> str:
    return hashlib.sha256(("".join(f"{url}\n" for url in sorted(urls)) + credential).encode()).hexdigest()[:32]


def opened(launch: Launch, name: str, proxy: Proxy, **options: object) -> Driver:
    client = launch(name)
    assert client.open(proxy, **options) is None
    return client


def leave(launch: Launch, name: str, proxy: Proxy, *items: tuple[str, str], **options: object) -> None:
    """Closes a client during an outage."""
    proxy.faults = list(DOWN)
    client = opened(launch, name, proxy, retry_for=0, **options)
    for item in items:
        assert client("add", *item) is None
    assert client.kept("close") == sorted(id for _, id in items)
    proxy.faults = []


def refuse_posts(proxy: Proxy) -> None:
    fault = problem(401, "key-required")
    proxy.faults = [lambda forward: fault(forward) if proxy.seen[-1].path == "/items" else forward()] * 10_000


@scripting_languages
@pytest.mark.parametrize("options", [{}, {"keep_trying": True}])
def test_items_outlast_retry_for_and_a_full_queue_raises(
    launch: Launch, name: str, proxy: Proxy, service: Service, options: dict[str, bool]
) -> None:
    client = launch(name)
    proxy.faults = list(DOWN)
    client.open(proxy, block=False, retry_for=0, max_pending=2, **options)
    assert client("add", "a", "1") is None
    assert client.kept("flush") == ["1"]
    assert client("add", "a", "2") is None
    assert client("add", "a", "3") == {"undelivered": [["3", True]]}
    assert client("count", "a") == {"kept": ["1", "2"]}
    proxy.faults = []
    until(lambda: service.count("a") == 2)
    assert client("flush") is None


@every_language
def test_a_healthy_service_leaves_nothing_on_disk(launch: Launch, name: str, proxy: Proxy, home: Path) -> None:
    client = launch(name)
    client.open(proxy)
    client("fill", "a", 20)
    assert (client("count", "a"), client("close")) == (20, None)
    assert "consistency" not in proxy.seen[-1].query and not list(home.glob("**/headcount*"))


@every_language
def test_close_spools_and_another_language_delivers(
    launch: Launch, name: str, proxy: Proxy, service: Service, home: Path
) -> None:
    client = launch(name)
    proxy.faults = list(DOWN)
    client.open(proxy, retry_for=0)
    client("add", "a", "item")
    client("add_reading", READING)
    assert client.kept("close") == ["item", "reading"]
    folder = home / "state/headcount" / folder_name(proxy.url)
    assert json.loads((folder / "spool.json").read_text()) == {"version": 1, "urls": [proxy.url]}
    assert {oct(it.stat().st_mode)[-3:] for it in folder.iterdir()} == {"600"} and spooled(home) == ["item", "reading"]
    proxy.faults = []
    heir = launch(NEXT[name])
    heir.open(proxy)
    assert heir("close") is None
    assert service.count("a") == 1 and spooled(home) == []
    assert service.http.get("/items/a/readings").json()["readings"][0]["values"] == {"tokens": "7"}


@scripting_languages
def test_a_new_client_delivers_without_a_call(launch: Launch, name: str, proxy: Proxy, service: Service) -> None:
    leave(launch, name, proxy, ("a", "1"))
    opened(launch, name, proxy)
    until(lambda: service.count("a") == 1)


@scripting_languages
def test_the_exit_spools_what_is_kept_or_refused(
    launch: Launch, name: str, proxy: Proxy, service: Service, home: Path
) -> None:
    client = launch(name)
    client.open(proxy, retry_for=0, key=service.require_key("--prefix", "a"))
    client("add", "b", "forbidden")
    client("add", "a", "")
    # This sends what is queued, and collects no failures.
    assert client("erase", "a") == {"status": 403}
    proxy.faults = list(DOWN)
    client("add", "a", "kept")
    client.stdin.close()
    assert client.wait(WAIT_MAX_S) == 0
    assert (spooled(home, "items.*"), spooled(home, "refused.*")) == (["kept"], ["forbidden"])


@every_language
def test_a_refusal_that_a_flush_has_collected_is_not_spooled(
    launch: Launch, name: str, proxy: Proxy, service: Service, home: Path
) -> None:
    client = launch(name)
    client.open(proxy, key=service.require_key("--prefix", "a"))
    client("add", "b", "collected")
    assert client("flush") == {"undelivered": [["collected", False]]}
    assert client("close") is None and spooled(home) == []


@every_language
def test_at_an_open_service_only_the_same_key_inherits_and_no_key_is_written(
    launch: Launch, name: str, proxy: Proxy, service: Service, home: Path
) -> None:
    leave(launch, name, proxy, ("a", "1"), key="hunter2")
    [folder] = (home / "state/headcount").iterdir()
    assert folder.name == folder_name(proxy.url, credential="hunter2")
    assert not any(b"hunter2" in it.read_bytes() for it in folder.iterdir())
    for options, count in ({}, 0), ({"key": "other"}, 0), ({"key": "hunter2"}, 1):
        assert (opened(launch, name, proxy, **options)("close"), service.count("a")) == (None, count)


@scripting_languages
def test_the_name_has_sorted_urls_and_their_password(
    launch: Launch, name: str, proxy: Proxy, second: Proxy, home: Path
) -> None:
    proxy.faults, second.faults = list(DOWN), list(DOWN)
    urls = sorted([proxy.url, second.url], reverse=True)
    client = launch(name)
    client.open(*(SimpleNamespace(url=url.replace("//", "//ann:p%40ss@") + "/") for url in urls), retry_for=0)
    client("add", "a", "1")
    assert client.kept("close") == ["1"]
    assert [it.name for it in (home / "state/headcount").iterdir()] == [folder_name(*urls, credential="ann:p@ss")]


@every_language
def test_inherited_items_fail_no_call(launch: Launch, name: str, proxy: Proxy, home: Path) -> None:
    leave(launch, name, proxy, ("a", "1"), ("a", ""))
    refuse_posts(proxy)
    client = opened(launch, name, proxy)
    assert (client("flush"), client("count", "a"), client("close")) == (None, 0, None)
    assert spooled(home) == ["", "1"]
    proxy.faults = []
    client = opened(launch, name, proxy)
    assert (client("flush"), client("count", "a"), spooled(home)) == (None, 1, [])


@scripting_languages
def test_an_erasure_discards_what_is_kept_or_inherited(launch: Launch, name: str, proxy: Proxy, home: Path) -> None:
    leave(launch, name, proxy, ("a", "inherited a"), ("b", "inherited b"))
    refuse_posts(proxy)
    client = opened(launch, name, proxy)
    for tenant in "ab":
        client("add", tenant, tenant)
    assert (client("erase", "a"), client("reopen", "a"), client("flush")) == (None, True, {"kept": ["b"]})
    proxy.faults = []
    assert client("flush") is None
    assert [row["count"] for row in client("counts", ["a", "b"])] == [0, 2] and spooled(home) == []


@every_language
def test_an_erasure_discards_what_is_inherited(launch: Launch, name: str, proxy: Proxy, home: Path) -> None:
    leave(launch, name, proxy, ("a", "erased"), ("b", "stays"))
    refuse_posts(proxy)
    assert opened(launch, name, proxy)("erase", "a") is None and spooled(home) == ["stays"]


@every_language
def test_the_temporary_folder_is_the_fallback_only_if_it_is_private(
    launch: Launch, name: str, proxy: Proxy, service: Service, home: Path
) -> None:
    (home / "state").write_text("no folder")
    root = home / f"headcount-{os.geteuid()}"
    leave(launch, name, proxy, ("a", "1"))
    assert spooled(home) == ["1"] and (root / folder_name(proxy.url)).is_dir()
    root.chmod(0o777)
    assert (opened(launch, name, proxy)("close"), service.count("a")) == (None, 0)
    proxy.faults = list(DOWN)
    client = opened(launch, name, proxy, retry_for=0)
    client("add", "a", "2")
    assert client("close") == {"undelivered": [["2", True]]} and spooled(home) == ["1"]
    root.chmod(0o700)
    proxy.faults = []
    assert (opened(launch, name, proxy)("close"), service.count("a")) == (None, 1)


def test_the_command_shows_and_delivers_default_spools(
    launch: Launch, app: Path, proxy: Proxy, service: Service, home: Path
) -> None:
    def command(*words: str, key: str = "") -> tuple[int, str]:
        env, line = {**os.environ, "HEADCOUNT_KEY": key}, [PYTHON, "-m", "headcount", "spool", *words]
        done = subprocess.run(line, cwd=app, env=env, capture_output=True, text=True, timeout=WAIT_MAX_S)
        return done.returncode, done.stdout + done.stderr

    assert command("--flush") == (0, "0 item(s) wait: this user has no default spool\n")
    leave(launch, "python", proxy, ("b", "1"), ("b", "2"), key="secret")
    leave(launch, "python", proxy, ("a", "1"))
    status, said = command()
    assert status == 0 and all(f"\n{count} item(s) wait for {proxy.url}\n" in said for count in (1, 2))
    status, said = command("--flush")
    assert status == 1 and "HEADCOUNT_KEY" in said and (service.count("a"), service.count("b")) == (1, 0)
    proxy.seen.clear()
    assert command("--flush", key="of another service")[0] == 1 and not proxy.seen
    assert command("--flush", key="secret")[0] == 0 and service.count("b") == 2 and spooled(home) == []


def test_python_adds_a_failure_again_as_what_it_was(python: Callable[[str], object], proxy: Proxy) -> None:
    proxy.faults = [problem(403, "forbidden")] * 2
    python("""
        import pickle, unittest
        raises = unittest.TestCase().assertRaises
        client.add_reading("a", "r", {"tokens": 7})
        with raises(DeliveryError) as reading:
            client.flush()
        with raises(DeliveryError) as void:
            client.void_readings("a", "other")
        client.add(*pickle.loads(pickle.dumps(reading.exception)).failures[0].item)
        raises(ValueError, client.add, *void.exception.failures[0].item)
        assert (client.count("a"), client.meter("a", "tokens", "2025-01-01").total) == (0, 7)
    """)


def test_python_keeps_an_item_that_a_proxy_has_refused_only_once(python: Callable[[str], object], proxy: Proxy) -> None:
    proxy.faults = [answer(404, text="<html>")]
    python('client.add("a", 1); assert client.count("a") == 1')
