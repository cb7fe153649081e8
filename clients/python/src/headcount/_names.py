"""The values that stand for a tenant or an id.

Invariant: a value has one spelling in every call, or is refused.
"""

from __future__ import annotations

import io
import operator
from collections.abc import Iterable, Mapping
from numbers import Integral
from uuid import UUID

from ._types import Name


def text(name: object) -> str:
    """Refuse other types: `str` would count `None`, or `5.0` apart from `5`."""
    if isinstance(name, str):
        # `str` of a member of an enum is its name, not its value.
        return str.__str__(name)
    if isinstance(name, (int, Integral)) and not isinstance(name, bool):
        return f"{operator.index(name):d}"
    if isinstance(name, UUID):
        return str(name)
    raise TypeError(f"a tenant or id must be a str, an integer or a UUID, not {type(name).__name__}")


def texts(names: Name | Iterable[Name]) -> list[str]:
    """Take one name or many, also a mapping's keys. Refuse a table or a file, which yields labels or raw lines."""
    if isinstance(names, (str, int, bytes, bytearray, memoryview)) or not isinstance(names, Iterable):
        return [text(names)]
    kind = type(names)
    # A Series of pandas has `keys` too, but yields its values.
    yields_labels = hasattr(kind, "columns") or (hasattr(kind, "keys") and getattr(names, "ndim", None) != 1)
    if (yields_labels and not isinstance(names, Mapping)) or isinstance(names, io.IOBase):
        raise TypeError(
            f"iterating over a {kind.__name__} yields its keys, column names or raw lines; "
            "give a list of the values, or one column"
        )
    return [text(name) for name in names]
