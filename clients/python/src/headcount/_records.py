"""The records of a spool's files, as docs/internals/spool.md describes them.

Invariant: a record begins and ends with a line feed, so a torn one spoils no other.
"""

from __future__ import annotations

import json
from typing import Any
from zlib import crc32

from ._delivery import EncodedReading, Row, line, reading_row
from ._readings import Amounts

# What a row has in third place, unless it is a plain item.
THIRDS = (str, EncodedReading)
# The tenant, id, time, values, dimensions and revision.
READING_FIELDS = 6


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
        rows = [
            _reading(item, text) if "values" in item else (item["tenant"], item["id"], item.get("time"))
            for item, text in zip(items, texts)
        ]
    except (ValueError, LookupError, TypeError):
        return [row for text in texts for row in _parse([text])] if len(texts) > 1 else []
    return [row for row in rows if type(row[0]) is type(row[1]) is str and (row[2] is None or type(row[2]) in THIRDS)]


def _reading(item: dict[str, Any], text: bytes) -> Row:
    """Keep the text where possible. Encoding it again would make `decode` take 1.7 times as long."""
    if _is_verbatim(item, text):
        return item["tenant"], item["id"], EncodedReading(item["time"], text.decode())
    return reading_row(item["tenant"], item["id"], _amounts(item))


def _is_verbatim(item: dict[str, Any], text: bytes) -> bool:
    """Return whether the text says exactly what encoding the reading again would."""
    values, dimensions, revision = item["values"], item["dimensions"], item["revision"]
    if not (type(values) is type(dimensions) is dict and text.isascii()):
        return False
    strings = [item["tenant"], item["id"], item["time"], revision, *values.values(), *dimensions.values()]
    names = READING_FIELDS + len(values) + len(dimensions)
    return (
        set(map(type, strings)) == {str}
        and revision == str(int(revision))
        # An unknown field or a repeated name would add quotes.
        and text.count(b'"') == 2 * (names + len(strings))
    )


def _amounts(item: dict[str, Any]) -> Amounts:
    values, dimensions = (tuple(dict(item[field]).items()) for field in ("values", "dimensions"))
    texts = [item["time"], item["revision"], *(text for pair in values + dimensions for text in pair)]
    if any(type(text) is not str for text in texts):
        raise TypeError("all fields of a reading are text")
    return Amounts(item["time"], values, dimensions, int(item["revision"]))
