"""Prints a user's readings with an alias as the dimension `user`, for `headcount load --readings`.

Invariant: only the name changes. Each reading keeps its revision, and no amount that counts changes.

Usage: python3 rename.py EXPORT NAME ALIAS (docs/guides/deleting.md)

A greater revision would tie with the sender's next correction, which could then lose. Within one revision, the least
values win, then the least dimensions. So the alias must sort before the name, and the values must not sort after the
original's.
"""

import json
import sys
from collections.abc import Iterator
from typing import Any

Entry = dict[str, Any]


def read(path: str) -> Iterator[Entry]:
    with open(path, "rb") as export:
        yield from map(json.loads, export)


def with_zeros(entry: Entry, correction: Entry) -> dict[str, str]:
    """The entry's values, with a zero for each corrected meter that sorts before its last meter.

    An entry lacks the meters that were corrected later, so its values can sort after the original's and lose. The zeros
    never count, because the correction has a greater revision. If a replaced amount was negative, the original still
    wins, and gone.sh reports that reading.
    """
    gaps = {meter: "0" for meter in correction["values"] if meter < max(entry["values"])}
    return {**gaps, **entry["values"]}


def main(path: str, name: str, alias: str) -> None:
    if alias.encode() >= name.encode():
        sys.exit("the alias must sort before the name, or the name would keep counting: begin it with !")
    # The export is read twice, so that only this user's readings are in memory.
    renamed: dict[tuple[str, str], list[Entry]] = {}
    for entry in read(path):
        if entry["dimensions"].get("user") == name:
            entry["dimensions"]["user"] = alias
            renamed.setdefault((entry["tenant"], entry["id"]), []).append(entry)
    for other in read(path):
        for entry in renamed.get((other["tenant"], other["id"]), []):
            if entry["id"] is not None and other["revision"] > entry["revision"]:
                entry["values"] = with_zeros(entry, other)
    for entries in renamed.values():
        print(*map(json.dumps, entries), sep="\n")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit("usage: python3 rename.py EXPORT NAME ALIAS")
    main(*sys.argv[1:])
