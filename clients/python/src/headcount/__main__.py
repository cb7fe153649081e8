"""`python -m headcount spool [DIR]` shows what waits in a spool, and with `--flush` delivers it.

Invariant: without `--flush` it changes nothing, and it never creates a spool.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable
from typing import TypeVar

from . import _default_spool
from ._client import Client
from ._spool import MANIFEST, Spool, read_urls
from ._types import HeadcountError, SpoolError

# How long `--flush` waits for a service that is down.
RETRY_FOR_S = 5
UNITS = (("d", 86400), ("h", 3600), ("min", 60))

T = TypeVar("T")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m headcount", description="Tools of the client for Headcount.")
    about = "show how many items wait in a spool, and the age of their files"
    command = parser.add_subparsers(dest="command", required=True).add_parser("spool", help=about, description=about)
    command.add_argument("folder", metavar="DIR", nargs="?", help="by default, all default spools of this user")
    command.add_argument("--flush", action="store_true", help="deliver them, with the API key in HEADCOUNT_KEY")
    args = parser.parse_args()
    is_default = args.folder is None
    try:
        folders = _default_spool.all_folders() if is_default else [args.folder]
    except OSError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    if not folders:
        print("0 item(s) wait: this user has no default spool")
    spools = [_attempt(_open, folder, is_default) for folder in folders]
    has_failed = None in spools
    # After all are shown, because a client delivers every folder of its service.
    for spool, urls in filter(None, spools if args.flush else ()):
        if spool.ages() or not is_default:
            has_failed |= not _attempt(_flush, spool, urls, is_default)
    if args.flush and spools and not has_failed:
        print("All are delivered.")
    return int(has_failed)


def _attempt(work: Callable[..., T], *args: object) -> T | None:
    try:
        return work(*args)
    except (HeadcountError, OSError, ValueError) as error:
        print(f"error: {error}", file=sys.stderr)
        return None


def _open(folder: str, is_default: bool) -> tuple[Spool, list[str]]:
    urls = read_urls(folder)
    spool = Spool(folder, urls, sys.maxsize)
    if is_default:
        print(f"{folder}:")
    _show(spool, urls)
    return spool, urls


def _show(spool: Spool, urls: list[str]) -> None:
    counts = []
    for name, age_s in spool.ages():
        content = spool.read(name)
        counts.append((name, len(content.rows), content.damaged, age_s))
    print(f"{sum(count for _, count, _, _ in counts)} item(s) wait for {', '.join(urls)}", flush=True)
    for name, count, damaged, age_s in counts:
        print(f"  {name}: {count} item(s), {_age(age_s)} old" + (f", {damaged} damaged" if damaged else ""), flush=True)


def _flush(spool: Spool, urls: list[str], is_default: bool) -> bool:
    # The application could not read the files that another user writes.
    if (owner := os.stat(os.path.join(spool.folder, MANIFEST)).st_uid) != os.geteuid():
        raise SpoolError(f"the spool {spool.folder} belongs to the user {owner}; flush it as that user")
    # A default spool goes to another service only if the user names its folder.
    own, key = None if is_default else spool.folder, os.environ.get("HEADCOUNT_KEY", "").strip()
    # The key of one service must not be sent to another.
    is_of_key = os.path.basename(spool.folder) == _default_spool.name(urls, key)
    may_send_key = own or is_of_key or os.environ.get("HEADCOUNT_URL", "").rstrip("/") in urls
    Client(urls, key=key if may_send_key else None, spool=own, retry_for=RETRY_FOR_S).close()
    if spool.has_held():
        raise SpoolError(f"a running client holds items in {spool.folder}, and delivers them itself")
    if spool.ages():
        raise SpoolError(
            f"items stay in {spool.folder}; set HEADCOUNT_URL to {urls[0]} and HEADCOUNT_KEY to a key that allows "
            "them, or name the folder to deliver them even to another service"
        )
    return True


def _age(seconds: float) -> str:
    unit, size = next((it for it in UNITS if seconds >= 2 * it[1]), ("s", 1))
    return f"{int(max(seconds, 0) // size)} {unit}"


if __name__ == "__main__":
    sys.exit(main())
