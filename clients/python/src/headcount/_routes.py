"""Where a request about one tenant goes.

A name that a proxy could change is never in a path.
"""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import quote

from ._types import RequestError

# What may change when a proxy decodes a path, perhaps twice, and normalizes or trims it. All clients have this rule.
CHANGES_IN_PATH = re.compile(r"[\x00-\x1f\x7f/\\%?#;]|\A |[ .]\Z")


class Route(NamedTuple):
    path: str
    params: dict[str, str]


def choose(by_path: str, by_query: str, **names: str) -> Route:
    """Put the names into the fields of `by_path`, or else into the query of `by_query`."""
    for name in names.values():
        if name in ("", ".", ".."):
            raise RequestError(f"{name!r} cannot be a tenant or an id", 400)
    if any(map(CHANGES_IN_PATH.search, names.values())):
        return Route(by_query, names)
    return Route(by_path.format_map({field: quote(name, safe="") for field, name in names.items()}), {})
