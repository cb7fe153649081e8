"""The rules that a reading must meet when it is added. All clients have the same.

Common values of the exact built-in types take shortcuts, which make `amounts` more than twice as fast.

Invariant: an amount becomes text without rounding, and a checked reading has a time and a bounded size.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Mapping
from datetime import datetime, timezone
from decimal import Decimal
from functools import lru_cache
from numbers import Integral
from typing import NamedTuple

from ._names import text
from ._types import Amount, Dimension

VALUES_MAX = 16
DIMENSIONS_MAX = 8
NAME_BYTES_MAX = 64
DIMENSION_BYTES_MAX = 512
# The most digits of a value before its point.
VALUE_DIGITS_MAX = 20
VALUE_BOUND = 10**VALUE_DIGITS_MAX
# This bounds memory. The `Decimal` of every float is shorter.
VALUE_CHARS_MAX = 1024
# How many valid names are remembered.
CACHED_NAMES_MAX = 1024
NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?")
# A number that is within all limits by its shape alone.
PLAIN_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]{0,19})(?:\.[0-9]{1,100})?")
NOT_IN_NAME = re.compile(r"[\x00-\x1f\x7f-\x9f,:/=\ud800-\udfff]")
NOT_IN_DIMENSION = re.compile(r"[\x00\ud800-\udfff]")

Pairs = tuple[tuple[str, str], ...]


class Amounts(NamedTuple):
    """What a reading has besides its tenant and id. A time from a spool stays text."""

    time: datetime | str
    values: Pairs
    dimensions: Pairs
    revision: int


def amounts(
    values: Mapping[str, Amount | None],
    time: datetime | None,
    dimensions: Mapping[str, Dimension] | None,
    revision: int,
) -> Amounts:
    # `dict` is first, because the test for an abstract class is slow.
    if not isinstance(values, (dict, Mapping)) or not (dimensions is None or isinstance(dimensions, (dict, Mapping))):
        raise TypeError('values and dimensions must be mappings, such as {"tokens": 820}')
    if isinstance(revision, bool) or not isinstance(revision, (int, Integral)):
        raise TypeError(f"a revision must be an integer, not {type(revision).__name__}")
    if not 0 <= revision < 2**63:
        raise ValueError("a revision must be at least 0 and below 2^63")
    if revision and time is None:
        raise ValueError("a revision above 0 needs a time, or it would move the amount to today")
    numbers = [(name(key), _value(key, it)) for key, it in values.items() if it is not None]
    texts = [(name(key), it) for key, given in (dimensions or {}).items() if (it := dimension(key, given))]
    if not 1 <= len(numbers) <= VALUES_MAX:
        raise ValueError(f"a reading needs 1 to {VALUES_MAX} values")
    if len(texts) > DIMENSIONS_MAX:
        raise ValueError(f"a reading has at most {DIMENSIONS_MAX} dimensions")
    return Amounts(time or datetime.now(timezone.utc), tuple(numbers), tuple(texts), operator.index(revision))


def name(given: object) -> str:
    """Check the name of a meter or a dimension."""
    # A subclass may call different texts equal.
    return _cached_name(given) if type(given) is str else _name(given)


def _name(given: object) -> str:
    if not isinstance(given, str):
        raise TypeError(f"the name of a meter or a dimension must be a str, not {type(given).__name__}")
    if given in ("", ".", "..") or NOT_IN_NAME.search(given) or len(given.encode()) > NAME_BYTES_MAX:
        raise ValueError(
            f"{given!r:.80} cannot name a meter or a dimension: use 1 to {NAME_BYTES_MAX} bytes, "
            "without control characters and any of ,:/="
        )
    return text(given)


_cached_name = lru_cache(CACHED_NAMES_MAX)(_name)


def dimension(key: str, given: object) -> str:
    """Return the text of a dimension, which is empty if it is absent."""
    # A character has at most four bytes, and neither U+0000 nor a surrogate is printable.
    if type(given) is str and len(given) * 4 <= DIMENSION_BYTES_MAX and given.isprintable():
        return given
    if given is None:
        return ""
    if isinstance(given, bool):
        return "true" if given else "false"
    try:
        result = text(given)
    except TypeError:
        kind = type(given).__name__
        raise TypeError(f"the dimension {key!r:.80} must be a str, an integer, a bool or a UUID, not {kind}") from None
    if NOT_IN_DIMENSION.search(result) or len(result.encode()) > DIMENSION_BYTES_MAX:
        raise ValueError(
            f"the dimension {key!r:.80} must have at most {DIMENSION_BYTES_MAX} bytes, and no U+0000 or lone surrogate"
        )
    return result


def decimal(what: str, given: object) -> str:
    """Return an amount as a number of JSON."""
    if isinstance(given, float):
        # The `repr` of a float of NumPy names its type.
        result = float.__repr__(given)
    elif isinstance(given, Decimal):
        result = str(given)
    elif isinstance(given, (str, int, Integral)) and not isinstance(given, bool):
        result = text(given)
    else:
        raise TypeError(f"{what} must be a Decimal, an integer, a float or a str, not {type(given).__name__}")
    if len(result) > VALUE_CHARS_MAX or not NUMBER.fullmatch(result):
        raise ValueError(f"{what} must be a number like 820, -0.0125 or 1.5e3, without separators or a unit")
    return result


def _value(meter: str, given: object) -> str:
    if type(given) is int and abs(given) < VALUE_BOUND:
        return str(given)
    if type(given) in (Decimal, float, str) and PLAIN_NUMBER.fullmatch(result := str(given)):
        return result
    what = f"the value of {meter!r}"
    result = decimal(what, given)
    mantissa, _, exponent = result.lower().lstrip("-").partition("e")
    whole, _, fraction = mantissa.partition(".")
    digits = (whole + fraction).lstrip("0")
    if digits and len(digits) - len(fraction) + int(exponent or 0) > VALUE_DIGITS_MAX:
        bound = f"10^{VALUE_DIGITS_MAX}"
        raise ValueError(f"{what} must be above -{bound} and below {bound}; use a larger unit")
    return result
