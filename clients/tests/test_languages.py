"""The READMEs, the packages, and what only one language has."""

import os
import re
import textwrap

import pytest
from harness import EXAMPLES, PYTHON, ROOT, TARGET, run


@pytest.fixture
def python(app, proxy):
    prelude = f"from headcount import *\nurl = {proxy.url!r}\nclient = Client(url, max_age=3600)\n"
    return lambda code: run(PYTHON, "-c", prelude + textwrap.dedent(code), cwd=app)


@pytest.fixture
def node(app, proxy):
    prelude = f"""import assert from "node:assert/strict"; import {{ Client }} from "headcount";
        const client = new Client("{proxy.url}", {{ maxPending: 5 }});"""
    return lambda code: run("node", "--input-type=module", "-e", prelude + code, cwd=app)


def readme(directory, language):
    blocks = re.findall(rf"```{language}\n(.*?)```", (ROOT / directory / "README.md").read_text(), re.S)
    assert blocks
    return "\n".join(blocks)


def test_readme_of_python(app, proxy):
    run(PYTHON, "-c", readme("clients/python", "python").replace("http://localhost:3000", proxy.url), cwd=app)


def test_readme_of_typescript(app, proxy):
    code = readme("clients/typescript", "ts").replace("http://localhost:3000", proxy.url)
    (app / "readme.mts").write_text(code)
    flags = ["--strict", "--skipDefaultLibCheck", "--target", "es2022", "--module", "nodenext"]
    run(TARGET / "tools/web/node_modules/.bin/tsc", *flags, "readme.mts", cwd=app)
    assert run("node", app / "readme.mjs").stdout.splitlines() == re.findall(r"// prints (.*)", code)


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
        raises(RequestError, client.counts, ["a" * 256] * 1000)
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
