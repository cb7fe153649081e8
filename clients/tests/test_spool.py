"""The spool of the clients for Python and TypeScript, and that each reads what the other writes."""

import json
import os
import random
import resource
import subprocess
import threading
import time
import zlib
from types import SimpleNamespace

import httpx
import pytest
from harness import PYTHON, WAIT_MAX_S, answer, problem, until

# 2025-05-01T23:00:00Z.
TIME = 1746140400
OTHER = {"python": "typescript", "asyncio": "typescript", "typescript": "python"}


@pytest.fixture
def spool(tmp_path):
    return tmp_path / "spool"


@pytest.fixture(params=["python", "typescript"])
def language(request):
    return request.param


@pytest.fixture
def start(launch, language, proxy, spool):
    def start(name=language, **options):
        client = launch(name)
        assert client.open(proxy, spool=str(spool), **options) is None
        return client

    return start


def names(spool):
    return sorted(path.name for path in spool.iterdir())


def content(spool):
    return b"".join(path.read_bytes() for path in spool.iterdir())


def record(**item):
    text = json.dumps(item).encode()
    return b"\n%08x %b\n" % (zlib.crc32(text), text)


def leave(spool, proxy, files):
    """Writes a spool as a killed client leaves it."""
    spool.mkdir()
    (spool / "spool.json").write_text(json.dumps({"version": 1, "urls": [proxy.url]}))
    for name, records in files.items():
        (spool / name).write_bytes(b"".join(records))


def test_the_other_language_delivers_after_kill_9(start, language, spool, service):
    odd = 'a\n"\\é😀\x7f'
    client = start()
    for item in (["a", "1"], ["é😀", '"\\', TIME], ["a", odd], ["a", "\ud800"]):
        assert client("add", *item) is None
    client.kill()
    assert [oct(path.stat().st_mode)[-3:] for path in (spool, *spool.iterdir())] == ["700", "600", "600"]
    heir = start(OTHER[language])
    assert heir("flush") == {"undelivered": [[odd, False], ["\ud800", False]]}
    assert names(spool) == ["spool.json"] and service.count("a") == 1
    days = heir("usage", "é😀", "2025-05-01", "2025-05-03", "day", "UTC")["buckets"]
    assert [day["count"] for day in days] == [1, 0]


def test_records_of_earlier_releases_are_delivered_whole(start, spool, proxy, service):
    # Both clients wrote these bytes in each release from 0.5 to 0.8.
    items = rb"""
f74309ac {"tenant":"a","id":"py"}
9a4d34b2 {"tenant":"a","id":"py-dated","time":"2025-05-01T12:00:00+00:00"}
75b61b2d {"tenant":"a","id":"ts"}
7583783c {"tenant":"a","id":"ts-dated","time":"2025-05-01T12:00:00.000Z"}
"""
    rest = rb""","dimensions":{"m":"\u00e9\"\ud83d\ude00"},"revision":"7"}"""
    readings = [
        b'\nc6cde98e {"tenant":"a","id":"py","time":"2025-05-01T12:00:00+00:00","values":{"cost":"1.5E+3"}%b\n' % rest,
        b'\ncea3968a {"tenant":"a","id":"ts","time":"1746100800","values":{"cost":"0.25"}%b\n' % rest,
    ]
    leave(spool, proxy, {"items.open": [items], "readings.open": readings})
    assert start()("flush") is None
    assert names(spool) == ["spool.json"] and service.count("a") == 4
    day = {"from": "2025-05-01", "to": "2025-05-02"}
    assert service.http.get("/items/a/usage", params=day).json()["total"] == 2
    stored = service.http.get("/items/a/readings", params=day).json()["readings"]
    assert {it["id"]: (it["values"], it["dimensions"], it["revision"]) for it in stored} == {
        "py": ({"cost": "1500"}, {"m": 'é"😀'}, 7),
        "ts": ({"cost": "0.25"}, {"m": 'é"😀'}, 7),
    }


def test_torn_and_damaged_records_spoil_no_others(start, spool, proxy):
    seeded = random.Random(67)
    client, whole = start(), set()
    for n in range(150):
        id = f"{n}-" + "".join(seeded.choices('ab"\\ é😀', k=seeded.randrange(40))) + "!"
        item = json.dumps({"tenant": "a", "id": id}).encode()
        record = bytearray(b"\n%08x %b\n" % (zlib.crc32(item), item))
        if n % 3 == 0:
            del record[seeded.randrange(len(record) - 1) :]
        elif n % 3 == 1:
            record[seeded.randrange(1, len(record) - 1)] ^= 1 << seeded.randrange(8)
        else:
            whole.add(id)
        with open(spool / "items.open", "ab") as file:
            file.write(record)
        client("add", "a", f"after {id}")
        whole.add(f"after {id}")
    assert client("flush") is None
    assert {json.loads(line)["id"] for seen in proxy.seen for line in seen.body.splitlines()} == whole


@pytest.mark.parametrize("language", OTHER)
def test_an_outage_keeps_items_and_blocks_no_add(start, spool, proxy, service):
    service.kill()
    client = start(retry_for=0, max_pending=2, max_age=0)
    assert client("fill", "a", 9) is None
    assert "kept" in client("count", "a")
    service.start()
    until(lambda: names(spool) == ["spool.json"])
    assert service.count("a") == 9
    service.kill()
    client("add", "a", "late")
    assert client("close") == {"kept": ["late"]}
    client.stdin.close()
    assert client.wait(WAIT_MAX_S) == 0 and b"late" in content(spool)


def test_the_exit_delivers_or_keeps(start, spool, proxy, service):
    for faults, count in (([answer(503)], 0), ([], 2)):
        proxy.faults = faults
        client = start()
        client("add", "a", str(count))
        client.stdin.close()
        assert client.wait(WAIT_MAX_S) == 0 and service.count("a") == count


def test_flush_waits_through_a_short_outage_and_repeats_no_delivered_batch(start, proxy):
    # A client with small batches would deliver while it adds, and may then spool an item twice: see the next test.
    writer = start()
    writer("fill", "a", 6)
    writer.kill()
    proxy.faults = [lambda forward: forward(), answer(503), answer(429)]
    assert start(batch_size=2)("count", "a") == 6
    posts = [(seen.response.status_code, len(seen.body.splitlines())) for seen in proxy.seen if seen.body]
    assert posts == [(200, 2), (503, 2), (429, 2), (200, 2), (200, 2)]


def test_an_item_whose_file_is_sealed_during_its_append_is_posted_twice_and_counts_once(python, proxy, spool, service):
    python(f"""
        import os
        client = Client({proxy.url!r}, spool={str(spool)!r}, max_age=3600)
        client.add("a", 1)
        write = os.write
        def write_and_seal(fd, data):
            os.write = write
            written = write(fd, data)
            os.rename({str(spool / "items.open")!r}, {str(spool / "items.0-0-0")!r})
            return written
        os.write = write_and_seal
        client.add("a", 2)
        assert client.count("a") == 2
    """)
    assert sorted(json.loads(line)["id"] for seen in proxy.seen for line in seen.body.splitlines()) == ["1", "2", "2"]


def test_an_item_that_is_added_during_a_delivery_stays(start, language, proxy, service):
    release = threading.Event()
    proxy.faults = [lambda forward: release.wait(WAIT_MAX_S) and forward()]
    writer, other = start(), start(OTHER[language])
    writer("add", "a", "1")
    other.begin("flush")
    until(lambda: proxy.seen)
    writer("add", "a", "2")
    writer.kill()
    release.set()
    assert (other.result(), other("count", "a")) == (None, 2)


def test_processes_share_a_spool(launch, proxy, spool, service):
    clients = {f"t{n}": launch(name) for n, name in enumerate(["python", "typescript"] * 2)}
    for client in clients.values():
        client.begin("open", [proxy.url], {"spool": str(spool), "max_age": 0, "timeout": 3600, "retry_for": 3600})
    for tenant, client in clients.items():
        assert client.result() is None
        client.begin("fill", tenant, 4000)
    for client in clients.values():
        assert client.result() is None
        client.kill()
    heir = launch("python")
    heir.open(proxy, spool=str(spool))
    assert [row["count"] for row in heir("counts", list(clients))] == [4000] * 4
    assert not [name for name in names(spool) if name.startswith("items")]


def test_python_spools_from_threads_and_forks(python, spool, service):
    python(f"""
        import os, threading
        client = Client(url, spool={str(spool)!r}, max_age=0, batch_size=50)
        def work(tenant):
            for id in range(300):
                client.add(tenant, id)
        threads = [threading.Thread(target=work, args=[tenant]) for tenant in "ab"]
        client.add("a", 0)
        if os.fork() == 0:
            work("c")
            os._exit(0)
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert os.wait()[1] == 0
        client.flush()
        os._exit(0)
    """)
    assert [service.count(tenant) for tenant in "abc"] == [300] * 3


def test_a_spool_belongs_to_its_urls_and_version(launch, language, proxy, second, spool):
    client, other = launch(language), launch(OTHER[language])
    spelt = SimpleNamespace(url=proxy.url.replace("//", "//ann:hunter2@") + "/")
    assert client.open(spelt, second, spool=str(spool), key="hunter2") is None
    assert other.open(second, proxy, spool=str(spool)) is None
    client("add", "a", "1")
    assert "use another folder" in other.open(proxy, spool=str(spool))["spool"]
    assert b"hunter2" not in content(spool) and not proxy.seen
    (spool / "spool.json").write_text('{"version": 2}')
    before = content(spool)
    assert "version 2" in other.open(second, proxy, spool=str(spool))["spool"]
    assert client("flush") == {"kept": []} and content(spool) == before
    client.kill()
    client.wait()
    (spool / "spool.json").unlink()
    assert other.open(proxy, spool=str(spool)) is None
    assert other("count", "a") == 1


def test_a_url_is_no_spool(launch, language, proxy):
    assert "not a URL" in str(launch(language).open(proxy, spool="s3://bucket/spool"))


def test_refusals_of_all_items_keep_them(start, proxy):
    client = start()
    client("add", "a", "1")
    client("add", "b", "2")
    for fault in (problem(401, "key-required"), problem(404, "not-found"), answer(403), answer(422)):
        proxy.faults = [fault] * 1000
        assert client("flush") == {"kept": ["1", "2"]}
    # No batch is halved. A response that is not Headcount's is followed by two posts without items.
    assert [len(seen.body.split()) for seen in proxy.seen] == [2, 2, 2, 0, 0, 2, 0, 0]
    proxy.faults = []
    assert client("count", "a") == 1


def firewall(proxy, blocks, status=403):
    proxy.faults = [lambda forward: (answer(status) if blocks(proxy.seen[-1]) else lambda it: it())(forward)] * 10_000


@pytest.mark.parametrize("status", [403, 302, 200])
def test_an_item_that_a_proxy_refuses_stays_and_blocks_no_other(start, spool, proxy, service, status):
    firewall(proxy, lambda seen: b"<script>" in seen.body, status)
    client = start()
    client("add", "a", "<script>")
    assert client("flush") == {"kept": ["<script>"]}
    client("fill", "a", 50)
    client("add", "a", "<script>2")
    client("add", "a", "dated", TIME)
    client("add", "b", "1")
    assert client("count", "b") == 1
    assert sorted(client("count", "a")["kept"]) == ["<script>", "<script>2"]
    assert service.count("a") == 51
    assert names(spool) == ["refused.open", "spool.json"] and content(spool).count(b'"id"') == 2
    proxy.faults = []
    assert client("count", "a") == 53


@pytest.mark.parametrize("path", ["/items", "/events"])
def test_a_path_that_a_proxy_refuses_blocks_no_other(start, proxy, path):
    firewall(proxy, lambda seen: seen.path == path)
    client = start()
    client("add", "items", "1")
    client("add", "events", "1", TIME)
    assert client("count", "events" if path == "/items" else "items") == 1
    assert client("flush") == {"kept": ["1"]}


def test_a_proxy_that_refuses_every_item_gets_few_posts(start, spool, proxy):
    firewall(proxy, lambda seen: b"id" in seen.body)
    client = start()
    client("fill", "a", 500)
    assert len(client("flush")["kept"]) == 500 and len(proxy.seen) < 100
    assert content(spool).count(b'"id"') == 500
    (spool / "refused.open").unlink()
    assert client("count", "a") == 0


def test_a_forbidden_tenant_stays_and_blocks_no_other(start, language, spool, proxy, service):
    client = start(key=service.require_key("--prefix", "a"))
    for n in range(3):
        client("add", "b", f"b{n}")
        client("add", "a", f"a{n}")
        assert client("count", "a") == n + 1
    assert (client("flush"), client("count", "b")) == ({"kept": ["b0", "b1", "b2"]}, {"status": 403})
    assert [name[:12] for name in names(spool)] == ["refused.for-", "spool.json"] and b"a0" not in content(spool)
    client.kill()
    service.data += "-without-keys"
    service.start()
    assert start(OTHER[language])("count", "b") == 3
    assert names(spool) == ["spool.json"]


@pytest.mark.parametrize("language", OTHER)
def test_erase_and_reopen_discard_only_what_the_service_calls_erased(start, spool, proxy, service):
    at_reopening = []

    def refuse_posts(forward):
        if proxy.seen[-1].path.endswith("/reopen"):
            at_reopening.append(content(spool))
        return problem(404, "not-found")(forward) if proxy.seen[-1].path == "/items" else forward()

    client = start()
    for tenant in ("a", "b", "c"):
        client("add", tenant, f"id-{tenant}")
    proxy.faults = [problem(401, "key-required")] * 10_000
    assert client("erase", "a") == {"status": 401}
    proxy.faults = [refuse_posts] * 10_000
    assert client("reopen", "a") is False
    assert client("flush") == {"kept": ["id-a", "id-b", "id-c"]}
    assert client("erase", "a") is None
    assert b"id-a" not in content(spool)
    service.http.delete("/tenants/b")
    assert client("reopen", "b") is True
    assert b"id-b" not in at_reopening[-1]
    proxy.faults = []
    assert [row["count"] for row in client("counts", ["a", "b", "c"])] == [0, 0, 1]


def test_the_size_limit_is_shared_and_space_comes_back(start, language, spool):
    clients = [start(spool_max_bytes=1000), start(OTHER[language], spool_max_bytes=1000)]
    results = [clients[n % 2]("add", "a", f"{n:02}") for n in range(40)]
    added = results.count(None)
    assert 20 < added < 30 and all("is full" in result["spool"] for result in results[added:])
    assert clients[0]("count", "a") == added
    assert clients[1]("add", "a", "more") is None


def test_a_write_that_fails_is_an_error_and_spoils_nothing(start):
    client = start()
    resource.prlimit(client.pid, resource.RLIMIT_FSIZE, (50, resource.RLIM_INFINITY))
    assert client("add", "a", "1") is None
    assert "free space" in client("add", "a", "torn")["spool"]
    resource.prlimit(client.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
    assert client("add", "a", "2") is None
    assert client("count", "a") == 2


def test_files_stay_small(start, spool, proxy):
    proxy.faults = [answer(503)] * 10_000
    client = start()
    client("fill", "a" * 256, 4500)
    client.kill()
    client.wait()
    assert max(path.stat().st_size for path in spool.iterdir()) < 2**20 + 1000 < len(content(spool))
    proxy.faults = []
    assert start()("count", "a" * 256) == 4500


def test_a_new_client_delivers_what_it_finds_without_a_call(start, spool, proxy, service):
    amounts = {"time": "2025-05-01T00:00:00Z", "values": {"tokens": "5"}, "dimensions": {}, "revision": "0"}
    files = {
        "items.open": [record(tenant="a", id="open")],
        f"items.{time.time_ns() // 10**6}-ab-0": [record(tenant="a", id="just sealed")],
        "refused.open": [record(tenant="a", id="refused")],
        "readings.open": [record(tenant="a", id="1", **amounts)],
    }
    leave(spool, proxy, files)
    start()
    until(lambda: names(spool) == ["spool.json"])
    assert service.count("a") == 3
    # The file that was just sealed has not waited for a later round.
    assert [seen.path for seen in proxy.seen[:3]] == ["/items", "/items", "/readings"]


def test_the_command_shows_a_spool_and_delivers_it(app, spool, proxy, service):
    def command(*words, key=""):
        env = {**os.environ, "HEADCOUNT_KEY": key}
        line = [PYTHON, "-m", "headcount", "spool", spool, *words]
        done = subprocess.run(line, cwd=app, env=env, capture_output=True, text=True, timeout=WAIT_MAX_S)
        return done.returncode, done.stdout + done.stderr

    status, said = command("--flush")
    assert status == 1 and "is no spool" in said and not spool.exists()
    leave(spool, proxy, {"items.open": [record(tenant="a", id=id) for id in "123"], "refused.open": [b"torn"]})
    os.utime(spool / "items.open", (time.time() - 3.5 * 3600,) * 2)
    status, said = command()
    assert status == 0 and said.startswith(f"3 item(s) wait for {proxy.url}\n  items.open: 3 item(s), 3 h old\n")
    assert "1 damaged" in said and not proxy.seen
    key = service.require_key()
    status, said = command("--flush")
    assert status == 1 and "401" in said and "Traceback" not in said
    assert command("--flush", key=key)[0] == 0 and names(spool) == ["spool.json"]
    assert proxy.seen[-1].response.json()["accepted"] == 3


def test_only_what_is_ahead_by_both_clocks_leaves(start, proxy, service):
    def two_days_behind(forward):
        # The service's own words, about items that it refuses whatever its clock shows.
        seen = proxy.seen[-1]
        items = [{**json.loads(line), "time": "2999-01-01T00:00:00Z"} for line in seen.body.splitlines()]
        return httpx.Response(200, json=service.http.post(seen.target, json=items).json())

    now = int(time.time())
    client = start()
    proxy.faults = [two_days_behind] * 100
    for id, at in (("now", now), ("soon", now + 3600), ("ahead", now + 2 * 86400)):
        client("add", "a", id, at)
        client("add_reading", {"tenant": "a", "id": f"{id}!", "values": {"tokens": 1}, "time": at * 1000})
    assert client("flush") == {"kept": ["ahead", "ahead!", "now", "now!", "soon", "soon!"]}
    assert client("flush") == {"kept": ["now", "now!", "soon", "soon!"]}
    proxy.faults = []
    assert client("count", "a") == 2 and len(client("readings", "a", {})) == 2


@pytest.mark.parametrize(
    ("error", "stays"),
    [
        ({"code": "time-ahead", "detail": "reworded"}, True),
        ({"code": "invalid", "detail": 'the id "ahead of the clock" is invalid'}, False),
    ],
)
def test_the_code_of_an_error_overrides_its_text(start, proxy, error, stays):
    client = start()
    proxy.faults = [lambda forward: httpx.Response(200, json={"accepted": 0, "errors": [{"index": 0, **error}]})] * 100
    client("add", "a", "now", int(time.time()))
    assert client("flush") == ({"kept": ["now"]} if stays else {"undelivered": [["now", False]]})


def test_a_full_disk_and_a_forbidden_tenant_block_no_other(launch, language, spool, proxy, service):
    files = {f"items.1-ab-{n}": [record(tenant=tenant, id=f"{tenant}{n}") for tenant in "ab"] for n in range(3)}
    leave(spool, proxy, {**files, "items.open": [record(tenant="a", id="alone")]})
    key, client = service.require_key("--prefix", "a"), launch(language)
    resource.prlimit(client.pid, resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))
    client.open(proxy, spool=str(spool), key=key)
    assert client("count", "a") == 4 and b"alone" not in content(spool)
    assert client("flush") == {"kept": ["b0", "b1", "b2"]}
    resource.prlimit(client.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
    assert client("flush") == {"kept": ["b0", "b1", "b2"]} and content(spool).count(b'"id"') == 3
