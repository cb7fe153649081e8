"""Where a request about one tenant goes.

A name that a proxy could change is never in a path. Other names are, because every release has those routes.
"""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import quote

from ._types import RequestError

# What may change when a proxy decodes a path, perhaps twice, and normalizes or trims it. All clients have this rule.
CHANGES_IN_PATH = re.compile(r"[\x00-\x1f\x7f/\\%?#;]|\A |[ .]\Z")
OF_METERS = re.compile(r"/(?:readings|meters|items/[^/]+/(?:readings|meters)|tenant/(?:reading|meters?))(?:[/?]|\Z)")
OF_LISTS = re.compile(r"/(?:items/[^/]+|tenant)/readings(?:\?|\Z)")
OF_COHORTS = re.compile(r"/(?:items/[^/]+|tenant)/cohorts(?:\?|\Z)")
OF_TOTALS = re.compile(r"/meters/[^/?]+/total(?:\?|\Z)")
# The first match counts.
FEATURES = (
    (OF_LISTS, "lists of readings"),
    (OF_TOTALS, "totals of all tenants"),
    (OF_METERS, "readings and meters"),
    (OF_COHORTS, "cohorts"),
)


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


def explain(path: str, status: int, detail: str) -> str:
    """Explain the refusal of a release that lacks a feature, or takes names only in paths."""
    if status == 400 and detail.startswith('Unknown parameter "window"'):
        return "the release of the service has no rolling windows yet, so upgrade the service"
    if status == 400 and detail.startswith('Unknown parameter "top"'):
        return "the release of the service has no rankings yet, so upgrade the service"
    if status == 404 and path == "/spend":
        return f"spends need a release after 0.6, so upgrade the service: {detail}"
    feature = next((name for paths, name in FEATURES if paths.match(path)), None)
    if status == 404 and feature:
        return (
            f"the release of the service has no {feature} yet, so upgrade the service; "
            "or the URL is not that of a coordinator, or a proxy hides the path"
        )
    if status != 404 or path.split("/")[1] != "tenant":
        return detail
    return (
        "a proxy could change this name in a path, and the service has no routes below /tenant: "
        "upgrade it, or let the proxy pass them"
    )
