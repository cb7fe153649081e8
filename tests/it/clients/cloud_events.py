"""The CloudEvents SDK: `cloud_events.py URL`. Prints `ok`, or fails with what it saw."""

import http.client
import json
import sys
from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import Any
from urllib.parse import quote, urlsplit

from cloudevents.core.bindings.http import to_binary, to_structured
from cloudevents.core.formats.json import JSONFormat
from cloudevents.core.v1.event import CloudEvent
from cloudevents.v1 import conversion
from cloudevents.v1.http import CloudEvent as OlderEvent

# `urllib` would add a content type to an event that has none.
CONNECTION = http.client.HTTPConnection(urlsplit(sys.argv[1]).netloc, timeout=60)
TENANT = 'Euro € "100%" 😀'
SOURCE = "https://example.com/a%20b"
# In UTC it is still April.
TIME = datetime(2025, 5, 1, 1, 30, 0, 250, timezone(timedelta(hours=2)))
FORMAT = JSONFormat()


def get(path: str) -> Any:
    CONNECTION.request("GET", path)
    return json.load(CONNECTION.getresponse())


def post(headers: Mapping[str, str], body: bytes | None) -> Any:
    CONNECTION.request("POST", "/events", body, headers)
    return json.load(CONNECTION.getresponse())


def want(seen: Any, **expected: object) -> None:
    assert {name: seen.get(name) for name in expected} == expected, f"saw {seen!r}, expected {expected!r}"


def event(name: str, data: Any = None, **other: object) -> CloudEvent:
    usual = {"type": "request", "source": SOURCE, "id": name, "subject": TENANT, "time": TIME}
    return CloudEvent(usual | other, data)


EVENTS = [
    event("none"),
    event(' é+%41 "json" ', {"value": 3}, datacontenttype="application/json", region="eu"),
    event("bytes", b"\xff\x00", datacontenttype="application/octet-stream"),
    event("none", "text", datacontenttype="text/plain", source="/other"),
]
for one in EVENTS:
    for mode, new in [(to_binary, 1), (to_structured, 0)]:
        message = mode(one, FORMAT)
        want(post(message.headers, message.body), accepted=1, new=new)
    name = quote(f"{one.get_source()} {one.get_id()}", safe="")
    want(get(f"/items/{quote(TENANT)}/ids/{name}"), counted=True)

# The SDK writes the events of a batch, but not the array.
batch = b"[" + b",".join(FORMAT.write(one) for one in [*EVENTS, event("batched")]) + b"]"
want(post({"content-type": "application/cloudevents-batch+json"}, batch), accepted=5, new=1)
want(get(f"/items/{quote(TENANT)}/usage?from=2025-04-30T23:30:00Z&to=2025-04-30T23:45:00Z"), total=5)

for mode in (to_binary, to_structured):
    message = mode(event("1", source="my service"), FORMAT)
    refused = post(message.headers, message.body)
    want(refused, status=422)
    want(refused["errors"][0], pointer="/source")

# The SDK's first interface, which makes up the id and the time.
older = OlderEvent({"type": "request", "source": "/older", "subject": "older"}, {"a": 1})
want(post(*conversion.to_binary(older)), accepted=1, new=1)
want(post(*conversion.to_structured(older)), accepted=1, new=0)
want(get(f"/items/older/usage?from={older['time'][:10]}"), total=1)
print("ok")
