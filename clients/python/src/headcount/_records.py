"""The records of a spool's files, as docs/spool.md describes them.

Invariant: a record begins and ends with a line feed, so a torn one spoils no other.
"""

from __future__ import annotations

import json
from zlib import crc32

from ._delivery import Row, line


def encode(row: Row) -> bytes:
    item = line(row).encode()
    return b"\n%08x %b\n" % (crc32(item), item)


def decode(data: bytes) -> tuple[list[Row], int]:
    """Return the items, and the number of records that are torn or damaged."""
    rows = [_row(record) for record in data.split(b"\n") if record]
    return [row for row in rows if row], rows.count(None)


def _row(record: bytes) -> Row | None:
    if record[:9] != b"%08x " % crc32(record[9:]):
        return None
    try:
        item = json.loads(record[9:].decode())
        tenant, id, time = item["tenant"], item["id"], item.get("time")
    except (ValueError, LookupError, TypeError):
        return None
    is_item = isinstance(tenant, str) and isinstance(id, str) and (time is None or isinstance(time, str))
    return (tenant, id, time) if is_item else None
