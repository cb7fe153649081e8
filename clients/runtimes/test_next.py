"""A production build of Next.js caches neither reads nor posts, in either of its runtimes."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import httpx
import pytest
from harness import NODE, WAIT_MAX_S, Proxy, run, until
from installed import MODULES

pytest_plugins = ["conftest"]

NEXT = [NODE, "node_modules/next/dist/bin/next"]
# Without these, Next.js contacts its makers and the registry.
OFFLINE = {"NEXT_TELEMETRY_DISABLED": "1", "NEXT_IGNORE_INCORRECT_LOCKFILE": "1"}
CONFIG = """module.exports = {
  experimental: { cpus: 1 },
  webpack: (config) => ({ ...config, cache: false, optimization: { ...config.optimization, minimize: false } }),
};"""
LAYOUT = "export default ({ children }) => <html><body>{children}</body></html>;"
PAGE = """
import {{ Client }} from "headcount";
export const runtime = "{runtime}";
export default async function Page() {{
  const client = new Client("{url}");
  await client.add("{runtime}", "page");
  return <p>{{await client.count("{runtime}")}}</p>;
}}
"""
RUNTIMES = ["nodejs", "edge"]


@pytest.mark.parametrize("bundler", ["turbopack", "webpack"])
def test_pages_post_and_show_the_current_count(app: Path, proxy: Proxy, tmp_path: Path, bundler: str) -> None:
    site, log, env = tmp_path / "site", tmp_path / "log", {**os.environ, **OFFLINE}
    # Turbopack follows no link out of the project.
    shutil.copytree(MODULES, site / "node_modules", symlinks=True, ignore=shutil.ignore_patterns("*workerd*", "*.map"))
    shutil.copytree(app / "node_modules/headcount", site / "node_modules/headcount")
    pages = {f"app/{runtime}/page.js": PAGE.format(runtime=runtime, url=proxy.url) for runtime in RUNTIMES}
    for name, text in {"package.json": "{}", "next.config.js": CONFIG, "app/layout.js": LAYOUT, **pages}.items():
        (site / name).parent.mkdir(parents=True, exist_ok=True)
        (site / name).write_text(text)
    built = run(*NEXT, "build", f"--{bundler}", cwd=site, env=env)
    assert "not supported in the Edge Runtime" not in built.stdout + built.stderr

    start = [*NEXT, "start", "--hostname", "127.0.0.1", "--port", "0"]
    with log.open("w") as output, subprocess.Popen(start, cwd=site, env=env, stdout=output) as server:
        try:
            until(lambda: "Ready" in log.read_text() or server.poll() is not None)
            url = re.findall(r"http://127\.0\.0\.1:\d+", log.read_text())[0]
            for runtime in RUNTIMES:
                for count in (1, 2, 3):
                    proxy.seen.clear()
                    assert f"<p>{count}</p>" in httpx.get(f"{url}/{runtime}", timeout=WAIT_MAX_S, trust_env=False).text
                    assert "/items" in [seen.path for seen in proxy.seen]
                    proxy.service.http.post("/items", json={"tenant": runtime, "id": str(count)}).raise_for_status()
        finally:
            server.kill()
