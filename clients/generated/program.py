"""Uses the client of the generator `python`: `program.py URL CALLS`.

Invariant: its posts mean the same as those of program.ts. It prints the decoded answers as one JSON array.
"""

import json
import sys
from typing import Any, Callable

import openapi_client as api

client = api.ApiClient(api.Configuration(host=sys.argv[1]))
items, meters, taking_back = api.ItemsApi(client), api.MetersApi(client), api.TakingBackApi(client)
groups = [items, meters, taking_back, api.CountsApi(client), api.OperationApi(client)]
answers = []
NOON = "2025-05-01T12:00:00Z"


def call(operation: Callable[..., Any], *body: Any, **arguments: Any) -> None:
    try:
        answer = operation(*body, **arguments)
    except api.ApiException as error:
        assert isinstance(error.data, api.Problem), error
        answer = error.data
    answers.append(client.sanitize_for_serialization(answer))


def make(model: Any, id: Any, tenant: Any = "asd", **fields: Any) -> Any:
    return model.from_dict({"id": id, "tenant": tenant, **fields})


call(items.post_items, api.ItemOrItems(make(api.SingleItem, "1")))
call(items.post_items, api.ItemOrItems([make(api.Item, 2), make(api.Item, "1", 7), make(api.Item, "1", "a/b ü")]))
call(items.post_events, api.EventOrEvents(make(api.SingleEvent, "5", time=NOON)))
events = [make(api.Event, 6, time=1746100800), make(api.Event, "7", time=1746100800000000000), make(api.Event, "8")]
call(items.post_events, api.EventOrEvents(events))
values, dimensions = {"cost": "0.0125", "tokens": 820}, {"model": "large", "tier": 2, "cached": True}
reading = make(api.SingleReading, "5", time=NOON, values=values, dimensions=dimensions)
call(meters.post_readings, api.ReadingOrReadings(reading))
readings = [
    make(api.Reading, 6, time=NOON, values={"cost": 1.5, "tokens": None}, dimensions={"model": None}, revision=1),
    make(api.Reading, "7", time=NOON, values={"cost": 2, "bytes": 2**53 + 1}),
]
call(meters.post_readings, api.ReadingOrReadings(readings))
limits = [{"meter": "calls", "max": 5, "from": "2025-05-01"}]
call(meters.post_spend, make(api.SpendBody, "spent", time=NOON, values={"calls": 2}, limits=limits))
call(meters.post_reserve, make(api.ReserveBody, "held", time=NOON, values={"calls": 1}, limits=limits))
call(taking_back.post_voids, api.ItemOrItems([make(api.Item, "void")]))
call(taking_back.post_reading_voids, api.ItemOrItems(make(api.SingleItem, "void")))
call(items.post_events, api.EventOrEvents([make(api.Event, "old", time="1970-01-01T00:00:00Z")]))

for name, arguments in json.loads(sys.argv[2]):
    (operation,) = [getattr(group, name) for group in groups if hasattr(group, name)]
    call(operation, **{"var_from" if key == "from" else key: value for key, value in arguments.items()})
print(json.dumps(answers))
