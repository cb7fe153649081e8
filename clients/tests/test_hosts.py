"""The recipes of the clients' READMEs, each in its real host."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import sysconfig
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest
import redis
from harness import NODE, ROOT, WAIT_MAX_S, problem, run, spooled, until

USERS = [f"user-{n}" for n in range(6)]
GUNICORN = ["--bind=fd://{}", "--no-control-socket"]
# Debian's, which has its own Python. The variable names another.
UWSGI = os.environ.get("CLIENTS_UWSGI", "uwsgi_python3")
READMES = "".join((ROOT / f"clients/{it}/README.md").read_text() for it in ["python", "typescript"])
UWSGI_FLAGS = re.search(r"`uwsgi (.*?)`", READMES)[1].split()
RECIPES = re.findall(r"```\w+\n((?:#|//) ([\w.]+):? ?(.*?)\n.*?)```", READMES, re.S)


@pytest.fixture
def recipe(app, proxy, tmp_path, monkeypatch):
    """Writes a recipe into the current directory, and returns the command in its first line."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", f"{app}:{tmp_path}")
    (tmp_path / "node_modules").symlink_to(app / "node_modules")

    def write(name, edit=str):
        [(code, command)] = [(code, command) for code, its_name, command in RECIPES if its_name == name]
        (tmp_path / name).write_text(edit(code.replace("http://localhost:3000", proxy.url)))
        return [f"{sys.prefix}/bin/{word}" if at == 0 else word for at, word in enumerate(command.split())]

    return write


def with_options(code, options):
    edited, count = re.subn(r'(Client\("[^"]*")', rf"\1, {options}", code)
    assert count == 1
    return edited


@contextlib.contextmanager
def running(*command, **options):
    with subprocess.Popen(command, start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture
def broker():
    with tempfile.TemporaryDirectory() as directory:
        path = f"{directory}/socket"
        with running("redis-server", "--port", "0", "--unixsocket", path, "--save", "", "--dir", directory):

            def is_ready():
                with contextlib.suppress(redis.ConnectionError), redis.Redis(unix_socket_path=path) as connection:
                    return connection.ping()

            until(lambda: os.path.exists(path) and is_ready())
            yield path


def serve_and_stop(command, flags, paths):
    """Requests the paths at once, then ends the server with SIGTERM. Returns the responses' texts and its log."""
    with socket.create_server(("127.0.0.1", 0)) as listener, open("log", "w+") as log:
        fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
        with (
            running(*command, *(flag.format(fd) for flag in flags), pass_fds=[fd], stderr=log) as server,
            httpx.Client(timeout=WAIT_MAX_S, trust_env=False, verify=False) as http,
        ):
            listener.close()
            with ThreadPoolExecutor(len(paths)) as pool:
                texts = list(pool.map(lambda path: http.get(url + path).raise_for_status().text, paths))
            http.close()
            server.terminate()
            server.wait(WAIT_MAX_S)
        log.seek(0)
        return texts, log.read()


def test_uvicorn(recipe, service):
    serve_and_stop(recipe("web.py"), ["--fd={}"], [f"/?user={user}" for user in USERS])
    assert service.count("acme") == len(USERS)


# No timer delivers, so only the end of the process can.
NEW = 'headcount.{}("{}", max_age=3600)'
ASGI = """
import contextlib, inspect, headcount
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route
clients = [{new}] if "{when}" == "import" else []

@contextlib.asynccontextmanager
async def lifespan(app):
    if "{when}" == "lifespan":
        clients.append({new})
    yield

async def visit(request):
    if inspect.isawaitable(added := clients[0].add("acme", request.url.query)):
        await added
    return Response()

def visit_in_thread(request):
    clients.append({new})
    clients[0].add("acme", request.url.query)
    return Response()

app = Starlette(routes=[Route("/", visit_in_thread if "{when}" == "thread" else visit)], lifespan=lifespan)
"""


@pytest.mark.parametrize(
    ("kind", "when", "workers"),
    [("AsyncClient", "import", 1), ("AsyncClient", "lifespan", 1), ("Client", "thread", 1)]
    + [("Client", "import", 2), ("AsyncClient", "lifespan", 2), ("Client", "thread", 2)],
)
def test_uvicorn_delivers_at_sigterm(recipe, proxy, service, home, kind, when, workers):
    Path("asgi.py").write_text(ASGI.format(new=NEW.format(kind, proxy.url), when=when))
    command = [f"{sys.prefix}/bin/uvicorn", "asgi:app", f"--workers={workers}"]
    _, log = serve_and_stop(command, ["--fd={}"], [f"/?{user}" for user in USERS])
    assert (service.count("acme"), spooled(home)) == (len(USERS), []) and "Traceback" not in log


@pytest.mark.parametrize("worker", ["sync", "gthread", "gevent"])
@pytest.mark.parametrize("preload", [[], ["--preload"]])
def test_gunicorn_delivers_at_sigterm(recipe, service, home, worker, preload):
    gunicorn, *_ = recipe("wsgi.py", lambda code: with_options(code, "max_age=3600") + 'client.add("boot", 1)\n')
    command = [gunicorn, "-k", worker, "--workers=2", *preload, "wsgi:app"]
    _, log = serve_and_stop(command, GUNICORN, [f"/?{user}" for user in USERS])
    assert (service.count("acme"), service.count("boot"), spooled(home)) == (len(USERS), 1, [])
    assert "Traceback" not in log


@pytest.mark.parametrize(("name", "flags"), [("web.py", ["--fd={}"]), ("wsgi.py", GUNICORN)])
def test_a_server_that_ends_in_an_outage_leaves_its_items_to_the_next(recipe, proxy, service, home, name, flags):
    proxy.faults = [problem(401, "key-required")] * 10_000
    serve_and_stop(recipe(name), flags, [f"/?user={user}" for user in USERS])
    assert len(set(spooled(home))) == len(USERS)
    proxy.faults = []
    serve_and_stop(recipe(name), flags, ["/?user=next"])
    run(sys.executable, "-c", f"import headcount; headcount.Client('{proxy.url}').close()")
    assert (service.count("acme"), spooled(home)) == (len(USERS) + 1, [])


def test_rq(recipe, service, broker):
    from rq import Queue

    with redis.Redis(unix_socket_path=broker) as connection:
        for user in USERS[:3]:
            Queue(connection=connection).enqueue("jobs.visit", user)
    run(*recipe("jobs.py"), "--burst", "--url", f"unix://{broker}")
    assert service.count("acme") == 3


def test_celery(recipe, service, broker, monkeypatch):
    from celery import Celery

    monkeypatch.setenv("CELERY_BROKER_URL", f"redis+socket://{broker}")
    with Celery() as producer:
        for user in USERS[:5]:
            producer.send_task("tasks.visit", [user])
    flags = ["--concurrency=1", "--without-mingle", "--without-gossip", "--loglevel=info"]
    with running(*recipe("tasks.py"), *flags, stderr=subprocess.PIPE, text=True) as worker:
        until_done = (line for line in worker.stderr if "succeeded in" in line)
        assert len(list(zip(range(5), until_done))) == 5
        worker.terminate()
        worker.communicate(timeout=WAIT_MAX_S)
    assert service.count("acme") == 5


@pytest.mark.parametrize("spool", ['spool="headcount-spool"', "spool=None"])
def test_gunicorn_with_gevent(recipe, service, spool):
    command = recipe("wsgi.py", lambda code: with_options(code, spool))
    _, log = serve_and_stop(command, GUNICORN, [f"/?{user}" for user in USERS])
    assert service.count("acme") == len(USERS) and "Traceback" not in log


def test_gunicorn_with_gevent_reads_without_a_spool(recipe, service):
    def edit(code):
        read = 'return [b"%d" % client.lookup("acme", environ["QUERY_STRING"]).counted]'
        return code.replace("return []", read)

    texts, log = serve_and_stop(recipe("wsgi.py", edit), GUNICORN, [f"/?{user}" for user in USERS])
    assert texts == ["1"] * len(USERS) and "Traceback" not in log


@contextlib.contextmanager
def uwsgi(recipe, edit):
    """Yields a function that requests a path. At the end all processes must exit by themselves."""
    recipe("wsgi.py", edit)
    with tempfile.TemporaryDirectory() as directory, open("log", "w+") as log:
        path = f"{directory}/socket"
        flags = [*UWSGI_FLAGS, "--need-app", "--http-socket", path, "--pythonpath", sysconfig.get_path("purelib")]
        transport = httpx.HTTPTransport(uds=path, verify=False, limits=httpx.Limits(max_keepalive_connections=0))
        with running(UWSGI, *flags, stderr=log) as server, httpx.Client(transport=transport) as http:
            until(lambda: "spawned uWSGI worker 2" in Path("log").read_text() or server.poll() is not None)
            yield lambda target: http.get(f"http://localhost{target}", timeout=WAIT_MAX_S).raise_for_status().text
            server.terminate()
            server.wait(WAIT_MAX_S)
    said = Path("log").read_text()
    assert "Traceback" not in said and "NO MERCY" not in said, said


@pytest.mark.parametrize("spool", ['spool="headcount-spool"', "spool=None"])
def test_uwsgi_with_an_add_before_the_fork(recipe, service, spool):
    def edit(code):
        boot = 'client.add("boot", 1)\nimport threading\nassert threading.active_count() == 1\n'
        read = 'return [b"%d" % client.count("acme") if environ["PATH_INFO"] == "/count" else b""]'
        return with_options(code, spool).replace("return []", read) + boot

    with uwsgi(recipe, edit) as get:
        until(lambda: service.count("boot") == 1)
        for user in USERS[1:]:
            get(f"/?{user}")
        until(lambda: service.count("acme") == len(USERS) - 1)
        assert get(f"/count?{USERS[0]}") == str(len(USERS))


def test_uwsgi_delivers_at_exit_although_its_hook_is_replaced(recipe, service):
    def edit(code):
        boot = 'client.add("boot", 1)\nimport uwsgi\nuwsgi.post_fork_hook = lambda: None\n'
        return with_options(code, "max_age=3600") + boot

    with uwsgi(recipe, edit) as get:
        get("/?ann")
    assert (service.count("boot"), service.count("acme")) == (1, 1)


def test_node_at_sigterm(recipe, service):
    recipe("counting.mjs", lambda code: with_options(code, "{ maxAgeMs: 3_600_000 }"))
    stop = """import { client } from "./counting.mjs"; await client.add("acme", 1);
        setInterval(() => {}, 1000); process.kill(process.pid, "SIGTERM");"""
    done = subprocess.run([NODE, "--input-type=module", "-e", stop], capture_output=True, timeout=WAIT_MAX_S)
    assert (done.returncode, service.count("acme")) == (-signal.SIGTERM, 1)


def test_node_spools_at_a_crash(recipe, home):
    recipe("counting.mjs")
    crash = 'import { client } from "./counting.mjs"; await client.add("acme", 1); setImmediate(() => null.crash);'
    done = subprocess.run([NODE, "--input-type=module", "-e", crash], capture_output=True, timeout=WAIT_MAX_S)
    assert (done.returncode, spooled(home)) == (1, ["1"]) and b"TypeError" in done.stderr
