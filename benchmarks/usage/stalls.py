"""The longest work that one tenant at two documented limits makes another tenant wait for, over all routes.

Invariant: a run fails if a route of the program's OpenAPI description has no request, or a request is invalid.
`cargo xtask bench` runs this; the last line is the result.

Each tenant of `stalls_tenants.py` runs on a new single node, first at a tenth of both sizes. It sends one request at a
time. Meanwhile another tenant with its own key sends three probes every 5 ms: a health check, a count, and a post of
one reading. A probe is not repeated until it is answered. The stall is the most CPU time that one thread of the node
uses while one probe is outstanding, from `/proc/PID/task/*/schedstat`.

- The node has one Tokio worker, so long work on a worker always delays the health check. With more workers, it takes as
  many requests at once to delay a health check.
- The count and the post also wait for the commit thread and the store's locks. While the commit thread waits for the
  disk, other threads' CPU time does not count for these two probes.
- A thread that delays nobody, such as a scan, still gets a few time slices during a probe, so figures below about 20 ms
  are noise. A stall can also be underestimated by the 5 ms between probes.

The benchmark does not cover clusters, floods of concurrent requests, or waits for a scan's permit. The result lists
every request that misses the target, under `over_target`.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
from typing import NamedTuple

from stalls_node import Stall, check_routes, measure_tenant
from stalls_tenants import ITEMS_MAX, WORKLOADS, Json, Size

TARGET_SECONDS = 0.05
# A request is abandoned after this much CPU time, so that a run on a faulty program ends too.
STALL_SECONDS_MAX = 3
REQUEST_SECONDS_MAX = 20


class Row(NamedTuple):
    workload: str
    request: str
    small: Stall
    large: Stall

    def figures(self) -> Json:
        route, _, variant = self.request.partition(", ")
        notes = [variant, "abandoned" * self.large.is_abandoned, "refused" * self.large.is_refused]
        return {
            "limits": self.workload,
            "request": ", ".join([f"`{route}`", *filter(None, notes)]),
            "thread": self.large.thread,
            "tenth_us": round(1e6 * self.small.seconds),
            "longest_us": round(1e6 * self.large.seconds),
            "worker_us": round(1e6 * self.large.worker_seconds),
            "commit_us": round(1e6 * self.large.commit_seconds),
        }


def measure(program: str, workload: str, size: Size) -> list[Row]:
    """Returns a row for each kind of request, the worst first."""
    print(workload, file=sys.stderr)
    small, large = (
        measure_tenant(program, WORKLOADS[workload](it), lambda _: STALL_SECONDS_MAX, REQUEST_SECONDS_MAX)
        for it in (size.tenth(), size)
    )
    return worst_first([Row(workload, name, small[name], large[name]) for name in large])


def worst_first(rows: list[Row]) -> list[Row]:
    return sorted(rows, key=lambda row: -row.large.seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description="Needs Linux, and only Python's standard library.")
    parser.add_argument("contender", choices=["headcount"])
    parser.add_argument("--program", type=os.path.abspath, required=True)
    parser.add_argument("--workload", choices=WORKLOADS, action="append", help="by default, all")
    options = parser.parse_args()
    check_routes(options.program)
    measured = [measure(options.program, it, Size(ITEMS_MAX, 1)) for it in options.workload or WORKLOADS]
    rows = worst_first([row for of_workload in measured for row in of_workload])
    over_target = [row.figures() for row in rows if row.large.seconds > TARGET_SECONDS]
    result = {
        "worst": [row.figures() for row in worst_first([of_workload[0] for of_workload in measured])],
        "over_target": over_target,
        "over_target_count": len(over_target),
        "rows_count": len(rows),
        "refused": sum(row.large.is_refused for row in rows),
    }
    print(json.dumps(result))


if __name__ == "__main__":
    main()
