"""The READMEs, the packages, and what only one language has."""

import base64
import os
import re
import shutil

import pytest
from harness import EXAMPLES, NODE, PYTHON, ROOT, TARGET, Proxy, run
from httpx import Response


def readme(directory, language):
    blocks = re.findall(rf"```{language}\n(.*?)```", (ROOT / directory / "README.md").read_text(), re.S)
    assert blocks
    # test_hosts.py and test_reserve_fastapi.py run the blocks that name a file, each in its host.
    return "\n".join(block for block in blocks if not re.match(r"# \w+\.py: ", block))


def test_readme_of_python(app, proxy, tmp_path):
    code = readme("clients/python", "python").replace("http://localhost:3000", proxy.url)
    run(PYTHON, "-c", code, cwd=tmp_path, env={**os.environ, "PYTHONPATH": app})


def test_readme_of_typescript(app, proxy, tmp_path):
    code = readme("clients/typescript", "ts").replace("http://localhost:3000", proxy.url)
    (app / "readme.mts").write_text(code)
    flags = ["--strict", "--skipDefaultLibCheck", "--target", "es2022", "--module", "nodenext"]
    run(TARGET / "tools/web/node_modules/.bin/tsc", *flags, "readme.mts", cwd=app)
    printed = run(NODE, app / "readme.mjs", cwd=tmp_path).stdout.splitlines()
    assert printed == re.findall(r"// prints (.*)", code)


def test_streams_of_the_typescript_readme_bill_the_prompt_after_a_disconnect(app, proxy):
    blocks = re.findall(r"```ts\n(.*?)```", (ROOT / "clients/typescript/README.md").read_text(), re.S)
    recipes = "".join(block for block in blocks if "client.reserve(" in block)
    recipes, models = re.subn(r"(?m)^const model = .*", "", re.sub(r"(?m)^console\.log.*", "", recipes))
    assert models == 1
    recipes = recipes.replace('monthly("tokens", 1000', 'monthly("tokens", 9000')
    (app / "streams.mts").write_text(f"""
        import {{ Client, LimitExceeded, monthly }} from "headcount";
        const client = new Client("{proxy.url}");
        let model: (text: string) => Promise<Iterable<string> | AsyncIterable<string>>;
        {recipes}
        let before = 0;
        async function printBill() {{
          const total = Number((await client.meter("initech", "tokens", {{ from: "2025-01-01" }})).total);
          console.log(total - before);
          before = total;
        }}
        model = () => Promise.reject(new Error("refused"));
        await chat(200).catch(printBill);
        await (await handler()).text().catch(printBill);
        for (const chunks of [0, 5]) {{
          model = async () => (function* () {{ yield* "a".repeat(chunks); throw new Error("reset"); }})();
          await chat(200).catch(printBill);
        }}
        // The user leaves before the first chunk, which the provider then sends.
        let left = () => {{}};
        const hasLeft = new Promise<void>((resolve) => (left = resolve));
        model = async () => (async function* () {{ await hasLeft; for (;;) yield "a"; }})();
        await (await handler()).body?.cancel();
        await new Promise((resolve) => setTimeout(resolve));
        left();
        await new Promise((resolve) => setTimeout(resolve));
        await printBill();
        await client.close();
    """)
    flags = ["--strict", "--skipDefaultLibCheck", "--target", "es2022", "--module", "nodenext"]
    run(TARGET / "tools/web/node_modules/.bin/tsc", *flags, "streams.mts", cwd=app)
    assert run(NODE, app / "streams.mjs").stdout.split() == ["0", "0", "100", "105", "101"]


def test_readme_of_rust(proxy):
    assert (ROOT / "crates/client/examples/client_readme.rs").read_text().endswith(readme("crates/client", "rust"))
    run(EXAMPLES / "client_readme", env={**os.environ, "HEADCOUNT_URL": proxy.url})


def test_packages_have_the_version_the_licences_and_types(app):
    version = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.M)[1]
    assert f'__version__ = "{version}"' in (app / "headcount/__init__.py").read_text()
    for file in (f"headcount-{version}.tgz", f"headcount-{version}.tar.gz", "headcount/py.typed"):
        assert (app / file).exists()
    for directory in (f"headcount-{version}.dist-info/licenses", "node_modules/headcount"):
        for licence in ("LICENSE-APACHE", "LICENSE-MIT"):
            assert (app / directory / licence).read_text() == (ROOT / licence).read_text()


def test_python_survives_fork(python, service, proxy):
    python("""
        import multiprocessing, os, sys
        client.count("a")
        client.add("a", "parent")
        if os.fork() == 0:
            client.add("a", "child")
            sys.exit()
        assert os.wait()[1] == 0
        worker = multiprocessing.get_context("fork").Process(target=client.add, args=("a", "worker"))
        worker.start()
        worker.join()
    """)
    assert service.count("a") == 3
    assert all(seen.body.count(b"\n") <= 1 for seen in proxy.seen)
    assert proxy.seen[0].peer != proxy.seen[1].peer


@pytest.mark.parametrize("has_spool", [False, True])
def test_python_survives_a_fork_in_c(python, service, tmp_path, has_spool):
    python(f"""
        import asyncio, ctypes, os, sys, time
        from headcount import _rounds
        # Like any thread that runs at such a fork, a sender that polls could leave the interpreter's lock broken.
        _rounds.EXIT_POLL_S = 3600
        spool = {str(tmp_path) if has_spool else None!r}
        client, aclient = Client(url, max_age=3600, spool=spool), AsyncClient(url, max_age=3600)
        client.add("a", "parent")
        asyncio.run(aclient.add("a", "async parent"))
        time.sleep(0.1)
        for work in (
            lambda: None,
            lambda: client.add("a", "at exit"),
            lambda: (client.add("a", "flushed"), client.flush(), os._exit(0)),
            lambda: (asyncio.run(aclient.add("a", "async")), asyncio.run(aclient.count("a")), os._exit(0)),
            lambda: (client.close(), os._exit(0)),
        ):
            if ctypes.PyDLL(None).fork() == 0:
                _rounds.EXIT_POLL_S = 0.01
                work()
                sys.exit()
            assert os.wait()[1] == 0
        client.flush()
        asyncio.run(aclient.flush())
    """)
    assert service.count("a") == 5


def test_python_delivers_for_threads_that_outlive_the_main_one(python, service):
    python("""
        import threading
        def work():
            threading.main_thread().join()
            client.add("a", "late")
        client.add("a", "early")
        threading.Thread(target=work).start()
    """)
    assert service.count("a") == 2


def test_python_closes_in_a_signal_handler(python):
    python("""
        import itertools, signal, sys
        def stop(*_):
            client.close()
            assert Client(url).count("a") in (id, id + 1)
            sys.exit()
        signal.signal(signal.SIGALRM, stop)
        for id in itertools.count():
            client.add("a", id)
            if id == 0:
                signal.setitimer(signal.ITIMER_REAL, 0.001)
    """)


def test_python_flushes_at_exit_and_logs_what_fails(python, service):
    done = python("""
        import asyncio, atexit
        atexit.register(client.add, "a", "late")
        client.add("a", 1)
        client.add("a", "\\ud800")
        asyncio.run(AsyncClient(url, max_age=3600).add("a", 2))
    """)
    assert service.count("a") == 3
    assert "1 item(s) not delivered" in done.stderr


def test_python_exits_while_a_daemon_thread_adds(python, service):
    python("""
        import itertools, threading, time
        def work():
            for id in itertools.count():
                client.add("daemon", id)
                time.sleep(0.0001)
        threading.Thread(target=work, daemon=True).start()
        client.add("a", 1)
    """)
    assert service.count("a") == 1


@pytest.mark.parametrize("emit", ["1 / 0", "client.flush()"])
def test_python_survives_its_log_handler(python, emit):
    python(f"""
        import logging, unittest
        handler = logging.Handler()
        handler.emit = lambda record: {emit}
        logging.getLogger("headcount").addHandler(handler)
        client.add("a", "")
        unittest.TestCase().assertRaises(DeliveryError, client.flush)
        client.add("a", 1)
        assert client.count("a") == 1
    """)


def test_python_reads_the_name_that_it_adds(python):
    python("""
        import enum, unittest
        raises = unittest.TestCase().assertRaises
        tenant = enum.Enum("Tenant", {"ACME": "acme"}, type=str).ACME
        client.add(tenant, 1)
        assert client.counts([tenant]) == list(client.tenants(tenant)) == [TenantCount("acme", 1)]
        raises(TypeError, client.counts, [True])
        raises(RequestError, client.count, "\\ud800")
        raises(RequestError, client.counts, ["a" * 70_000])
    """)


def test_python_threads_share_a_client(python):
    python("""
        from concurrent.futures import ThreadPoolExecutor
        def work(tenant):
            for id in range(300):
                client.add(tenant, id)
            return client.count(tenant)
        with Client(url, max_pending=100) as client, ThreadPoolExecutor(4) as pool:
            assert list(pool.map(work, "abcd")) == [300] * 4
    """)


def test_python_cancelling_a_flush_loses_nothing(python):
    python("""
        import asyncio
        async def main():
            await client.add("a", 1)
            flush = asyncio.create_task(client.flush())
            await asyncio.sleep(0)
            flush.cancel()
            assert await client.count("a") == 1
        client = AsyncClient(url)
        asyncio.run(main())
        asyncio.run(main())
    """)


def test_python_refuses_misuse(python):
    python("""
        import datetime, pickle, unittest
        raises = unittest.TestCase().assertRaises
        for id in (None, 5.0, True):
            raises(TypeError, client.add, "a", id)
        for ids in (b"5", True, [1, None]):
            raises(TypeError, client.void, "a", ids)
        raises(ValueError, client.add, "a", 1, datetime.datetime.now())
        raises(ValueError, Client, url, batch_size=0)
        with raises(DeliveryError) as caught, client:
            client.add("a", "")
        assert pickle.loads(pickle.dumps(caught.exception)).failures[0].error.status == 422
        raises(RuntimeError, client.add, "a", 1)
    """)


def test_typescript_delivers_before_exit_and_logs_what_fails(node, service):
    done = node('client.add("a", 1n); client.add("a", "\\ud800");')
    assert service.count("a") == 1
    assert "1 item(s) not delivered" in done.stderr


def test_typescript_bounds_calls_that_are_not_awaited(node):
    node("""
        for (let id = 0; id < 20; id++) client.add("a", id);
        assert.equal(await client.count("a"), 20);
        client.add("a", "");
        await Promise.all([assert.rejects(client.flush()), assert.rejects(client.flush())]);
        for (const id of [undefined, 0.5, 2 ** 53]) await assert.rejects(client.add("a", id), TypeError);
        for (let id = 0; id < 100_005; id++) client.add("a", id);
        await assert.rejects(client.add("a", "more"), /queue is full/);
        process.exit();
    """)


def test_typescript_reads_no_other_name(node):
    node("""
        await assert.rejects(client.counts([undefined]), TypeError);
        await assert.rejects(client.counts(["\\ud800"]), { status: 400 });
        await assert.rejects(client.count("\\ud800"), { status: 400 });
    """)


def test_typescript_loads_as_commonjs(app, proxy, service):
    """Unlike Node.js, Jest cannot `require` an ES module without a flag, so the package has a second build."""

    def use(id):
        return f"""const client = new Client("{proxy.url}", {{ spool: "commonjs-spool" }});
            await client.add("a", "{id}"); await client.close();"""

    tools = TARGET / "tools/web/node_modules/.bin"
    for module, resolution in (("commonjs", "node10"), ("node16", "node16")):
        (app / "old.cts").write_text(f'import {{ Client }} from "headcount"; (async () => {{ {use(resolution)} }})();')
        flags = ["--strict", "--skipDefaultLibCheck", "--target", "es2020", "--module", module]
        flags += ["--moduleResolution", resolution, "--ignoreDeprecations", "6.0"]
        run(tools / "tsc", *flags, "old.cts", cwd=app)
        run(NODE, "old.cjs", cwd=app)
    (app / "a.test.js").write_text(
        f'const {{ Client }} = require("headcount"); test("adds", async () => {{ {use("jest")} }}, 300_000);'
    )
    run(tools / "jest", "--config", '{"transform": {}}', "--no-cache", "--no-watchman", cwd=app)
    assert service.count("a") == 3


def test_typescript_programs_of_every_release_since_0_10_compile(app):
    """Each program compiled with the client of its release. If one fails, change the client, not the program."""
    programs = sorted(shutil.copytree(ROOT / "clients/tests/releases", app / "releases").glob("*.mts"))
    releases = set(re.findall(r"^## (\d+\.\d+)", (ROOT / "CHANGELOG.md").read_text(), re.M))
    promised = {release for release in releases if tuple(map(int, release.split("."))) >= (0, 10)}
    assert {program.stem for program in programs} == promised, "each release since 0.10 needs a program"
    flags = ["--strict", "--declaration", "--skipDefaultLibCheck", "--target", "es2022", "--module", "nodenext"]
    run(TARGET / "tools/web/node_modules/.bin/tsc", *flags, *programs, cwd=app)


def test_typescript_reads_are_callbacks(app, proxy):
    (app / "callbacks.mts").write_text(f"""
        import {{ Client, type Id, type ReadOptions }} from "headcount";
        const client = new Client("{proxy.url}"), names = ["a", "b"];
        await client.add("b", 1);
        await client.addReading({{ tenant: "a", id: 0, values: {{ tokens: 1 }} }});
        const counts: number[] = await Promise.all(names.map(client.count, client));
        console.log([
            counts,
            (await Promise.all([names].map(client.counts, client))).flat().map((row) => row.count),
            (await Promise.all(names.map(client.meters.bind(client)))).map((meters) => meters.length),
            (await Promise.all(names.map(client.lookup, client))).map((found) => found.counted),
            (await Promise.all(names.map(client.lookupReading, client))).map((found) => "tokens" in found.meters),
            await Promise.all([0, 1].map(client.lookup.bind(client, "b"))).then((all) => all.map((it) => it.counted)),
            await client.count("b", {{ flush: false }}),
        ].join(" "));
        class Derived extends Client {{
            override lookup(tenant: string, id: Id, options?: ReadOptions) {{
                return super.lookup.call(this, tenant, id, options);
            }}
        }}
    """)
    flags = ["--strict", "--skipDefaultLibCheck", "--target", "es2022", "--module", "node16"]
    run(TARGET / "tools/web/node_modules/.bin/tsc", *flags, "callbacks.mts", cwd=app)
    assert run(NODE, "callbacks.mjs", cwd=app).stdout == "0,1 0,1 1,0 false,true true,false false,true 1\n"


def test_python_takes_uuids_and_integers_of_numpy_and_voids_only_values(python):
    python("""
        import io, unittest, uuid, numpy, pandas
        tenant, id = uuid.uuid4(), uuid.uuid4()
        for it in (id, str(id), numpy.int64(5), 5, numpy.uint8(6), 7, "user"):
            client.add(tenant, it)
        assert client.count(tenant) == client.count(str(tenant)) == client.counts([tenant])[0].count == 5
        assert client.lookup(tenant, id) and client.usage(tenant, "2025-05-01").tenant == str(tenant)
        frame = pandas.DataFrame({"user": [6, 7]})
        wrong = [frame, frame.to_numpy(), io.StringIO("user"), bytearray(b"5"), frame.user > 6]
        for ids in (*wrong, numpy.float64(5), numpy.True_, numpy.timedelta64(5, "s")):
            unittest.TestCase().assertRaises(TypeError, client.void, tenant, ids)
        unittest.TestCase().assertRaises(TypeError, client.counts, frame)
        for ids in (id, numpy.int64(5), frame.user):
            client.void(tenant, ids)
        assert client.count(tenant) == 1 and client.lookup(tenant, "user")
        client.erase(tenant)
        assert client.reopen(tenant)
    """)


def test_python_takes_the_keys_of_a_mapping(python):
    python("""
        import collections, types
        for id in range(4):
            client.add("a", id)
        for ids in ({0: 3}, collections.Counter([1, 1]), types.MappingProxyType({2: 3})):
            client.void("a", ids)
        assert client.counts({"a": "b"}) == [TenantCount("a", 1)] and client.lookup("a", 3)
    """)


def test_python_sends_the_zone_of_the_start(python, proxy):
    python("""
        from datetime import date, datetime, timedelta, timezone
        from zoneinfo import ZoneInfo
        march, may = (datetime(2025, month, 1, tzinfo=ZoneInfo("Europe/Berlin")) for month in (3, 5))
        assert [it.end.isoformat() for it in client.usage("a", march, may, step="month").buckets] == [
            "2025-04-01T00:00:00+02:00", "2025-05-01T00:00:00+02:00"
        ]
        list(client.usage_by_tenant(date(2025, 3, 1), may))
        client.usage("a", march, may, tz="Asia/Tokyo")
        client.usage("a", march.replace(tzinfo=timezone(timedelta(hours=1))), may)
        for start in (date(2025, 3, 1), datetime(2025, 3, 1), "2025-03-01"):
            for usage in (client.usage("a", start, may), client.meter("a", "tokens", start, may)):
                assert usage.buckets[0].start.isoformat() == "2025-03-01T00:00:00+00:00"
    """)
    assert [seen.query.get("tz") for seen in proxy.seen] == ["Europe/Berlin", None, "Asia/Tokyo", *[None] * 7]


def test_python_follows_the_proxies_of_the_environment_except_for_loopback(python, service):
    with Proxy(service) as forward_proxy:
        forward_proxy.faults = [lambda forward: Response(200, json={"count": 7, "exact": True})]
        python(f"""
            import os
            from headcount._endpoints import parse
            os.environ.update(http_proxy="{forward_proxy.url}", no_proxy="fd00::/8, 10.0.0.0/8,.corp.test,b.test:81")
            assert Client(url).count("a") == 0
            assert Client("http://headcount.test").count("a") == 7
            for host in ("localhost", "127.0.0.2", "[::1]:3000", "[fd00::5]", "10.1.2.3", "a.corp.test", "b.test:81"):
                assert not parse(f"http://{{host}}").proxy, host
            for host in ("[fe00::5]", "11.1.2.3", "acorp.test", "b.test", "localhost.test"):
                assert parse(f"http://{{host}}").proxy, host
        """)
    assert [seen.target.split("?")[0] for seen in forward_proxy.seen] == ["http://headcount.test/items/a/count"]


def test_no_password_is_shown(python, node, proxy):
    secret = proxy.url.replace("//", "//ann:hunter2%40@")
    wrong = ["http://ann:hunter2@", "http://ann:hunter2/x@localhost", "http://ann:1/hunter2@localhost"]
    proxy.faults = [lambda forward: None] * 2
    logs = [
        python(f"""
            import logging
            logging.basicConfig(level=logging.DEBUG)
            for url in {[*wrong, secret]}:
                try:
                    client = Client(url, retry_for=0)
                    client.count("a")
                except (ValueError, RequestError):
                    logging.exception("CAUGHT")
        """),
        node(f"""
            for (const url of {[*wrong, secret]}) {{
                try {{ await new Client(url, {{ retryForMs: 0 }}).count("a"); }}
                catch (error) {{ console.error("CAUGHT", error); }}
            }}
        """),
        python(f"import logging; logging.basicConfig(level=logging.INFO); Client({secret!r}).count('a')"),
    ]
    assert [done.stderr.count("CAUGHT") for done in logs[:2]] == [4, 4]
    assert "HTTP Request" in logs[2].stderr and not any("hunter2" in done.stderr for done in logs)
    basic = "Basic " + base64.b64encode(b"ann:hunter2@").decode()
    assert [seen.headers["Authorization"] for seen in proxy.seen] == [basic] * 3
