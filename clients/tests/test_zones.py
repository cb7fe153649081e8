"""The zones of `daily` and `monthly` in Python and TypeScript, with the real service as the model.

Invariant: a client takes the names that the service takes, with the same boundaries, and refuses others by name.
Both also take fixed offsets, which test_reserve_python.py and test_reserve_typescript.py cover. Python takes the
system's files of zones, in their own spelling, as it did in earlier releases.
"""

import json
import random
from collections.abc import Callable
from datetime import date, datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from zoneinfo import available_timezones

from harness import Proxy, Service

# Names that only ICU or a system's folder has, and near misses.
ODD_NAMES = """
    SystemV/EST5 SystemV/AST4ADT SystemV/PST8PDT US/Pacific-New Canada/East-Saskatchewan Etc/Unknown Factory
    localtime posixrules posix/Europe/Berlin right/Europe/Berlin right/UTC tzdata.zi Europe Europe/ /UTC Europe/./Berlin
    Berlin CEST EDT Z +02 \u221202:00 GMT+2 UTC+2 GMT+02:00 Etc/GMT+05 Etc/GMT+13 Europe/\u212aiev
""".split() + ["", " UTC", "UTC\n", "Europe/Berlin "]
SYSTEM_FILES = {"localtime", "posixrules", "posix/Europe/Berlin", "right/Europe/Berlin", "right/UTC"}
# Clocks changed on these days. For all other zones, every supported runtime has the same rules for that year.
DAYS = [date(2021, 3, 14), date(2021, 3, 28), date(2021, 9, 5), date(2021, 10, 31), date(2021, 11, 7)]
ANY_TIME = datetime(2021, 1, 1, tzinfo=timezone.utc)
# Prints the names that the runtime knows: all of three letters, and those of a list.
KNOWN_TO_NODE = """
    const letters = [..."ABCDEFGHIJKLMNOPQRSTUVWXYZ"];
    const short = letters.flatMap((a) => letters.flatMap((b) => letters.map((c) => a + b + c)));
    const isKnown = (timeZone) => { try { return new Date(0).toLocaleDateString("en", { timeZone }); } catch {} };
    console.log(JSON.stringify([...short, ...%s].filter(isKnown)));
"""
# Both programs print the period of each case in Unix seconds, or the message of its refusal.
TYPESCRIPT = """
    import { readFileSync } from "node:fs";
    import { daily, monthly } from "headcount";
    let sent;
    const refusal = () => Response.json({ type: "urn:headcount:problem:test" }, { status: 422 });
    const recorder = new Client("%s", { fetch: async (_, { body }) => ((sent = JSON.parse(body)), refusal()) });
    for (const [tz, step, time] of JSON.parse(readFileSync("%s", "utf8"))) {
      try {
        const limits = [(step === "day" ? daily : monthly)("m", 1, { tz })];
        await assert.rejects(recorder.spend({ tenant: "a", id: 1, time, values: { m: 1 }, limits }), { status: 422 });
        console.log(JSON.stringify([sent.limits[0].from, sent.limits[0].to].map((it) => Date.parse(it) / 1000)));
      } catch (error) {
        if (!(error instanceof RangeError)) throw error;
        console.log(JSON.stringify(error.message));
      }
    }
"""
PYTHON = """
    import json, pathlib
    from datetime import datetime
    from headcount._spends import _limit
    for tz, step, time in json.loads(pathlib.Path("%s").read_text()):
        try:
            limit = (Limit.daily if step == "day" else Limit.monthly)("m", 1, tz=tz)
            sent = _limit(limit, datetime.fromisoformat(time))
            print(json.dumps([datetime.fromisoformat(sent[it]).timestamp() for it in ("from", "to")]))
        except ValueError as error:
            print(json.dumps(str(error)))
"""


def period_of_service(service: Service, tz: str, step: str, day: date) -> list[datetime] | None:
    """Returns None if the service refuses the zone."""
    first = day if step == "day" else day.replace(day=1)
    end = first + timedelta(1) if step == "day" else (first + timedelta(31)).replace(day=1)
    answer = service.http.get("/items/a/meters/m", params={"from": first, "to": end, "tz": tz})
    if answer.is_client_error and "is not a time zone" in answer.text:
        return None
    (bucket,) = answer.raise_for_status().json()["buckets"]
    return [datetime.fromisoformat(bucket[it]) for it in ("from", "to")]


def test_clients_take_the_zones_of_the_service(
    service: Service, proxy: Proxy, node: Callable[[str], Any], python: Callable[[str], Any], tmp_path: Path
) -> None:
    seeded, system = random.Random(4), available_timezones()
    runtime = set(json.loads(node(KNOWN_TO_NODE % json.dumps(sorted(system))).stdout))
    assert {"BST", "AST", "EST", "Europe/London"} <= runtime
    names = sorted(runtime | system) + ODD_NAMES
    # A sample of the names of cities is enough for another case.
    recased = [it for it in names if "/" not in it or it in ODD_NAMES or seeded.random() < 0.1]
    cases, periods = [], []
    for tz in names + [seeded.choice([str.lower, str.swapcase])(it) for it in recased]:
        step = seeded.choice(["day", "month"])
        period = period_of_service(service, tz, step, seeded.choice(DAYS))
        times = [period[0], period[1] - timedelta(milliseconds=1)] if period else [ANY_TIME]
        cases += [(tz, step, it.isoformat()) for it in times]
        periods += [period and [it.timestamp() for it in period]] * len(times)
    (file := tmp_path / "cases.json").write_text(json.dumps(cases))

    # An old runtime lacks the newest zones, and a system may lack the links.
    too_new = {it.lower() for it in system - runtime - {"Factory"}}
    clients = [
        ("TypeScript", node(TYPESCRIPT % (proxy.url, file)), lambda tz: tz.lower() in too_new, lambda tz: f'"{tz}"'),
        ("Python", python(PYTHON % file), lambda tz: tz not in system, repr),
    ]
    wrong = []
    for language, done, lacks, quoted in clients:
        for (tz, *case), period, line in zip(cases, periods, done.stdout.split("\n")[:-1], strict=True):
            if language == "Python" and tz in SYSTEM_FILES:
                continue
            seen = json.loads(line)
            is_refused = isinstance(seen, str) and quoted(tz) in seen
            if not (is_refused if period is None or lacks(tz) else seen == period):
                wrong.append((language, tz, *case, period, seen))
    assert wrong == []
