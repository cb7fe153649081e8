"""Measures the items and readings per second that one process of each client makes durable.

docs/performance/method.md has the command.
"""

import argparse
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
START_MAX_S = 60


@contextmanager
def service(program: str) -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    url = f"http://{address}"
    with (
        tempfile.TemporaryDirectory() as data,
        subprocess.Popen(
            [program, "serve", "--listen", address, "--data-dir", data, "--log", "error"], stdout=subprocess.DEVNULL
        ) as process,
    ):
        try:
            deadline = time.monotonic() + START_MAX_S
            while subprocess.run([program, "health", "--ready", "--url", url], capture_output=True).returncode:
                if time.monotonic() > deadline:
                    sys.exit("the service did not start")
                time.sleep(0.05)
            yield url
        finally:
            process.kill()


def call(driver: "subprocess.Popen[str]", *words: object) -> Any:
    assert driver.stdout
    print(json.dumps(words), file=driver.stdin, flush=True)
    return json.loads(driver.stdout.readline())


def rate(command: list[str], url: str, items: int, has_spool: bool, has_readings: bool) -> float:
    with (
        tempfile.TemporaryDirectory() as spool,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as driver,
    ):
        call(driver, "open", [url], {"spool": spool} if has_spool else {})
        begun = time.perf_counter()
        if has_readings:
            call(driver, "fill_readings", "acme", items)
            usage = call(driver, "meter", "acme", {"meter": "tokens", "from": "2025-01-01", "measure": "count"})
            count = int(usage["total"])
        else:
            call(driver, "fill", "acme", items)
            count = call(driver, "count", "acme")
        if count != items:
            sys.exit(f"the count is {count}, not {items}")
        return items / (time.perf_counter() - begun)


def add_rate(command: list[str], items: int) -> float:
    """Return the adds to a spool per second of CPU time, without the start of the process and without a delivery."""
    seconds = []
    for count in (0, items):
        with tempfile.TemporaryDirectory() as spool:
            options = {"spool": spool, "max_age": 3600, "batch_size": items + 1, "max_pending": items + 1}
            before = cpu_of_children()
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as driver:
                call(driver, "open", ["http://unused.invalid"], options)
                call(driver, "fill", "acme", count)
                driver.kill()
            seconds.append(cpu_of_children() - before)
    return items / (seconds[1] - seconds[0])


def cpu_of_children() -> float:
    times = os.times()
    return times.children_user + times.children_system


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("packages", type=Path, help="the output of clients/build.sh")
    parser.add_argument("--program", default=f"{ROOT}/target/release/headcount")
    parser.add_argument("--rust-driver", default=f"{ROOT}/target/release/examples/client_driver")
    parser.add_argument("--items", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=3)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as app:
        shutil.unpack_archive(next(args.packages.glob("headcount-*.whl")), app, "zip")
        shutil.unpack_archive(next(args.packages.glob("headcount-*.tgz")), app)
        python = shutil.copy(ROOT / "clients/tests/driver.py", app)
        commands = {
            "Python": [sys.executable, python, "Client"],
            "Python, asyncio": [sys.executable, python, "AsyncClient"],
            "TypeScript": ["node", shutil.copy(ROOT / "clients/tests/driver.mjs", f"{app}/package")],
        }
        commands |= {f"{name}, spool": commands[name] for name in ("Python", "TypeScript")}
        commands |= {name: commands["Python"] for name in ("Python, readings", "Python, readings, spool")}
        commands["Rust"] = [args.rust_driver]
        rates: dict[str, list[float]] = {name: [] for name in commands}
        cpu = dict.fromkeys(commands, 0.0)
        for _ in range(args.runs):
            for name, command in commands.items():
                with service(args.program) as url:
                    before = cpu_of_children()
                    rates[name].append(rate(command, url, args.items, name.endswith("spool"), "readings" in name))
                    cpu[name] += cpu_of_children() - before
        for name in ("Python", "TypeScript"):
            adds = statistics.median(add_rate(commands[name], args.items) for _ in range(args.runs))
            print(f"{name + ', spool':23} {adds:10,.0f} adds per second of CPU time, without delivery")
    for name, runs in rates.items():
        print(f"{name:23} {statistics.median(runs):10,.0f} items/s ({min(runs):,.0f} to {max(runs):,.0f})", end="")
        print(f", {args.items * args.runs / cpu[name]:,.0f} per second of the client's CPU time")


if __name__ == "__main__":
    main()
