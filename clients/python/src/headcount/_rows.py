"""The form in which an item, an event or a reading waits for its delivery."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import NamedTuple, Union


class EncodedReading(NamedTuple):
    """A reading is encoded once, and stays JSON until it is posted, also through a spool."""

    time: datetime | str
    line: str


# An `Item` as a plain tuple, which is much cheaper to create. A time from a spool stays text, as it was written.
# A reading has its `EncodedReading` in place of the time.
Row = tuple[str, str, Union[datetime, str, EncodedReading, None]]

# The tenant of an item, and whether it is a reading.
Topic = tuple[str, bool]
# Whether the answer of a read depends on the items of a topic.
Concern = Callable[[Topic], bool]


def topic(row: Row) -> Topic:
    return row[0], type(row[2]) is EncodedReading
