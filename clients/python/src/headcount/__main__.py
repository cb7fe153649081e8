"""`python -m headcount spool DIR` shows what waits in a spool, and with `--flush` delivers it.

Invariant: without `--flush` it changes nothing, and it never creates a spool.
"""

from __future__ import annotations

import argparse
import os
import sys

from ._client import Client
from ._spool import MANIFEST, Spool, read_urls
from ._types import HeadcountError, SpoolError

# How long `--flush` waits for a service that is down.
RETRY_FOR_S = 5
UNITS = (("d", 86400), ("h", 3600), ("min", 60))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m headcount", description="Tools of the client for Headcount.")
    about = "show how many items wait in a spool, and the age of their files"
    command = parser.add_subparsers(dest="command", required=True).add_parser("spool", help=about, description=about)
    command.add_argument("folder", metavar="DIR")
    command.add_argument("--flush", action="store_true", help="deliver them, with the API key in HEADCOUNT_KEY")
    args = parser.parse_args()
    try:
        urls = read_urls(args.folder)
        spool = Spool(args.folder, urls, sys.maxsize)
        _show(spool, urls)
        if args.flush:
            _flush(spool, urls)
    except (HeadcountError, OSError, ValueError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


def _show(spool: Spool, urls: list[str]) -> None:
    counts = []
    for name, age_s in spool.ages():
        content = spool.read(name)
        counts.append((name, len(content.rows), content.damaged, age_s))
    print(f"{sum(count for _, count, _, _ in counts)} item(s) wait for {', '.join(urls)}", flush=True)
    for name, count, damaged, age_s in counts:
        print(f"  {name}: {count} item(s), {_age(age_s)} old" + (f", {damaged} damaged" if damaged else ""), flush=True)


def _flush(spool: Spool, urls: list[str]) -> None:
    # The application could not read the files that another user writes.
    if (owner := os.stat(os.path.join(spool.folder, MANIFEST)).st_uid) != os.geteuid():
        raise SpoolError(f"the spool {spool.folder} belongs to the user {owner}; flush it as that user")
    Client(urls, key=os.environ.get("HEADCOUNT_KEY"), spool=spool.folder, retry_for=RETRY_FOR_S).close()
    print("All are delivered.")


def _age(seconds: float) -> str:
    unit, size = next((it for it in UNITS if seconds >= 2 * it[1]), ("s", 1))
    return f"{int(max(seconds, 0) // size)} {unit}"


if __name__ == "__main__":
    sys.exit(main())
