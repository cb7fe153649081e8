"""Extends schemathesis by what it cannot derive from the API's description: NDJSON, rules of events, and erasure."""

import json
import urllib.parse
import urllib.request

import schemathesis


@schemathesis.serializer("application/x-ndjson")
def ndjson(ctx, value):
    """One element per line. Other values become an array, since one object would be a valid line."""
    lines = value if isinstance(value, list) else [[value]]
    return "".join(json.dumps(line, default=str) + "\n" for line in lines).encode()


def fit_ranking(case: schemathesis.Case) -> None:
    """A schema cannot say which parameters `top` needs or excludes, or that it shares a limit with the buckets."""
    case.query.pop("limit", None)
    if case.query.get("measure") == "digest":
        case.query["measure"] = "sum"
    if case.query.get("step") == "15m":
        case.query["step"] = "hour"
    if case.path == "/meters/{meter}":
        case.query.pop("by", None)
    else:
        case.query["by"] = "model"


def fit_meters(case: schemathesis.Case) -> None:
    """A schema knows neither bytes, nor the grammar of lists in a parameter, nor which values count as absent."""
    valid = {"meter": "cost", "by": "model", "where": ["model:l"], "at_least": "1", "dimensions": "model=type"}
    for parameters in case.query, case.path_parameters:
        parameters.update({name: valid[name] for name in valid.keys() & parameters.keys()})
    if "since" in case.query:
        case.query["since"] = "2025-05-02"
    for name in "cursor", "values", "revision_field":
        case.query.pop(name, None)
    if "of" in case.query or case.query.get("measure") == "distinct":
        # Each needs the other.
        case.query.update(measure="distinct", of="model")
    if "top" in case.query:
        fit_ranking(case)
    if "cloudevents" in (case.media_type or ""):
        case.query["values"] = "cost=data"
    for reading in case.body if isinstance(case.body, list) else [case.body]:
        if isinstance(reading, dict) and "specversion" in reading:
            reading.update(data=1, type="t", revision=0)
        elif isinstance(reading, dict):
            reading.update(values={"cost": "1.5"}, dimensions={"model": "l"}, revision=0)


def fit_list(query: dict[str, object]) -> None:
    """The same for a list of readings. Its cursor is opaque, and its period must be in order."""
    valid = {"meter": ["cost"], "where": ["model:l"], "from": "2025-05-01", "to": "2025-05-03", "tz": "Europe/Berlin"}
    query.update({name: valid[name] for name in valid.keys() & query.keys()})
    query.pop("cursor", None)


def keep_invalid(case: schemathesis.Case, mutated: set[str | None]) -> None:
    """schemathesis.toml replaces these parameters by valid values, also where a case meant them to be invalid."""
    for name in mutated & {"after", "partial", "timeout_ms", "dry_run"} & (case.query or {}).keys():
        case.query[name] = "!"


@schemathesis.hook
def before_call(ctx: schemathesis.HookContext, case: schemathesis.Case, kwargs: dict[str, object]) -> None:
    """Makes events that fit their schema valid: a time is at most a day ahead, and source and id share a limit."""
    if case.meta is None:
        return
    if not case.meta.generation.mode.is_positive:
        phase = case.meta.phase.data
        keep_invalid(case, {phase.parameter, *(each.parameter for each in getattr(phase, "mutations", ()))})
        return
    if case.path in ("/items", "/events", "/voids", "/readings", "/readings/voids"):
        # These name the fields of a body of another shape than its schema's.
        for name in "id_field", "tenant_field", "time_field", "tenant", "tz":
            case.query.pop(name, None)
    if case.path.endswith("/usage") and "window" in (case.query or {}):
        # A window needs these, and shares a limit with the period.
        case.query.update(step="day", measure="distinct", window=7)
    if case.path.endswith("/cohorts") and (case.query or {}).get("step") == "15m":
        # The period would have more than 100 buckets.
        case.query["step"] = "hour"
    if "meter" in case.path or case.path == "/readings":
        fit_meters(case)
    elif case.path.endswith("/readings"):
        fit_list(case.query or {})
    if case.path not in ("/events", "/readings"):
        return
    for event in case.body if isinstance(case.body, list) else [case.body]:
        if not isinstance(event, dict):
            continue
        if event.get("time") is not None:
            event["time"] = "2025-05-01T12:00:00Z" if isinstance(event["time"], str) else 1746100800
        if "specversion" in event:
            event["id"] = event["id"][: 511 - len(event["source"])]


@schemathesis.hook
def after_call(ctx: schemathesis.HookContext, case: schemathesis.Case, response: schemathesis.Response) -> None:
    """Reopens a tenant that was just erased: a schema cannot say that its items would be invalid."""
    sent = response.request
    if sent.method != "DELETE" or response.status_code != 200 or not response.json().get("erased"):
        return
    service = urllib.parse.urlsplit(sent.url)
    query = urllib.parse.urlencode({"tenant": response.json()["tenant"]})
    url = f"{service.scheme}://{service.netloc}/tenant/reopen?{query}"
    request = urllib.request.Request(url, method="POST", headers={"Authorization": sent.headers["Authorization"]})
    with urllib.request.urlopen(request, timeout=60) as answer:
        assert json.load(answer)["reopened"], url
