"""Each test gets an empty service, and the clients as their built packages have them."""

import fcntl
import os
import shutil
import tempfile
import textwrap
from pathlib import Path

import pytest
from harness import NODE, PYTHON, ROOT, Driver, Proxy, Service, driver_command, run, spool_variables

pytest.register_assert_rewrite("chat_scenarios")


@pytest.fixture(scope="session")
def packages(tmp_path_factory):
    """A directory with the built packages. Parallel workers share one build."""
    base = tmp_path_factory.getbasetemp()
    shared = base.parent if "PYTEST_XDIST_WORKER" in os.environ else base
    with open(shared / "packages.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not any(shared.glob("packages/*.tgz")):
            run("sh", ROOT / "clients/build.sh", shared / "packages")
    return shared / "packages"


@pytest.fixture(scope="session")
def app(tmp_path_factory, packages):
    """A directory in which both packages can be imported."""
    app = tmp_path_factory.mktemp("app")
    shutil.copytree(packages, app, dirs_exist_ok=True)
    shutil.unpack_archive(next(app.glob("*.whl")), app, "zip")
    (app / "node_modules/headcount").mkdir(parents=True)
    run("tar", "-xf", next(app.glob("*.tgz")), "--strip-components=1", cwd=app / "node_modules/headcount")
    for driver in ROOT.glob("clients/tests/driver.*"):
        shutil.copy(driver, app)
    os.environ["no_proxy"] = "127.0.0.1"
    return app


@pytest.fixture(autouse=True)
def home(monkeypatch):
    """The directory of the test's default spools. It is short, because hosts put sockets into TMPDIR."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        for name, value in spool_variables(directory).items():
            monkeypatch.setenv(name, value)
        yield Path(directory)


@pytest.fixture
def service():
    # The paths of `tmp_path` can be too long for a socket.
    with tempfile.TemporaryDirectory() as directory:
        service = Service(directory)
        try:
            service.start()
            yield service
        finally:
            service.kill()


@pytest.fixture
def proxy(service):
    with Proxy(service) as proxy:
        yield proxy


@pytest.fixture
def second(service):
    """Another way to the same counts, as a second coordinator is."""
    with Proxy(service) as proxy:
        yield proxy


@pytest.fixture(scope="session")
def drivers():
    drivers = {}
    yield drivers
    for driver in drivers.values():
        with driver:
            driver.kill()


@pytest.fixture(params=["python", "asyncio", "typescript", "rust"])
def client(request, drivers, app, proxy):
    """A driver that tests share. A later proxy may get the same port, so none inherits items."""
    name, home = request.param, app / "home"
    home.mkdir(exist_ok=True)
    env = {**os.environ, **spool_variables(home)}
    driver = drivers[name] = drivers.get(name) or Driver(*driver_command(name, app), env=env)
    driver.open(proxy)
    yield driver
    if driver.is_busy or driver.has_kept:
        with drivers.pop(name):
            driver.kill()
    shutil.rmtree(home)


@pytest.fixture
def launch(app):
    """Starts drivers that end with the test, because a client that keeps items would go on trying."""
    started = []
    yield lambda name: started.append(Driver(*driver_command(name, app))) or started[-1]
    for driver in started:
        with driver:
            driver.kill()


@pytest.fixture
def python(app, proxy):
    prelude = f"from headcount import *\nurl = {proxy.url!r}\nclient = Client(url, max_age=3600)\n"
    return lambda code: run(PYTHON, "-c", prelude + textwrap.dedent(code), cwd=app)


@pytest.fixture
def node(app, proxy):
    prelude = f"""import assert from "node:assert/strict"; import {{ Client }} from "headcount";
        const client = new Client("{proxy.url}", {{ maxPending: 5 }});"""
    return lambda code: run(NODE, "--input-type=module", "-e", prelude + code, cwd=app)
