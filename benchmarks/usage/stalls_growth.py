"""Tests that no request multiplies two limits in work that other tenants must wait for.

Invariant: the verdict depends only on CPU time, and a request fails only if it grows too much and exceeds a floor.
"""

from __future__ import annotations

import argparse
import math
import os
import sys

from stalls_node import TICK_SECONDS, check_routes, measure_tenant
from stalls_tenants import WORKLOADS, Size

# Small enough for an unoptimized program, and large enough that a product of two limits shows in an optimized one.
SIZE = Size(items=3_000, share=1)
# At ten times the size, linear work grows tenfold, and a product a hundredfold.
GROWTH_MAX = 30
# Below this, the stall at the small size may be too short for the probes to see, and the growth is unknown.
FLOOR_SECONDS = 0.5


def passes(program: str, workload: str) -> bool:
    generate = WORKLOADS[workload]
    small = measure_tenant(program, generate(SIZE.tenth()), lambda _: math.inf)
    allowed = {name: max(FLOOR_SECONDS, GROWTH_MAX * (it.seconds + TICK_SECONDS)) for name, it in small.items()}
    large = measure_tenant(program, generate(SIZE), allowed.__getitem__)
    if not any(it.seconds for it in large.values()):
        sys.exit("No probe saw any CPU time. The test needs /proc/PID/task/*/schedstat.")
    faults = [name for name, it in large.items() if it.seconds > allowed[name]]
    print(f"{workload} ... {'FAILED' if faults else 'ok'}", flush=True)
    for name in faults:
        growth = f"{1e3 * small[name].seconds:.0f} ms to at least {1e3 * large[name].seconds:.0f} ms"
        print(f"    {name}: grew from {growth}, on the thread {large[name].thread}", flush=True)
    return not faults


def main() -> None:
    parser = argparse.ArgumentParser(description="Needs Linux, and only Python's standard library.")
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--workload", choices=WORKLOADS, action="append", help="by default, all")
    options = parser.parse_args()
    check_routes(options.program)
    verdicts = [passes(options.program, workload) for workload in options.workload or WORKLOADS]
    if not all(verdicts):
        sys.exit(f"At ten times the size, another tenant waited for over {GROWTH_MAX} times the work. Bound that work.")


if __name__ == "__main__":
    main()
