"""The records of a spool's files, as docs/internals/spool.md describes them.

Invariant: a record begins and ends with a line feed, so a torn one spoils no other.
"""

from __future__ import annotations

import json
from zlib import crc32

from ._delivery import line
from ._rows import EncodedReading, Row


def encode(row: Row) -> bytes:
    item = line(row).encode()
    return b"\n%08x %b\n" % (crc32(item), item)


def decode(data: bytes) -> tuple[list[Row], int]:
    """Return the items, and the number of records that are torn or damaged."""
    records = [record for record in data.split(b"\n") if record]
    rows = _parse([item for record in records if record[:9] == b"%08x " % crc32(item := record[9:])])
    return rows, len(records) - len(rows)


def _parse(texts: list[bytes]) -> list[Row]:
    """Parse all at once, which is three times as fast, and one by one if any is no item."""
    try:
        items = json.loads(b"[%b]" % b",".join(texts))
        if len(items) != len(texts):
            raise ValueError("a record holds one item")
        # The checksum shows that a client wrote the reading, so its text is posted as it is.
        return [
            (it["tenant"], it["id"], EncodedReading(it["time"], text.decode()) if "values" in it else it.get("time"))
            for it, text in zip(items, texts)
        ]
    except (ValueError, LookupError, TypeError):
        return [row for text in texts for row in _parse([text])] if len(texts) > 1 else []
