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


@schemathesis.hook
def before_call(ctx: schemathesis.HookContext, case: schemathesis.Case, kwargs: dict[str, object]) -> None:
    """Makes events that fit their schema valid: a time is at most a day ahead, and source and id share a limit."""
    if case.path != "/events" or case.meta is None or not case.meta.generation.mode.is_positive:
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
