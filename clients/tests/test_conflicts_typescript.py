"""Readings that lose to another version, and input that would mean something else, in the TypeScript client.

Invariant: each error has a control, in which ordinary use stays silent.
"""

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from harness import NODE, Proxy, run

Script = Callable[[str], subprocess.CompletedProcess[str]]

PRELUDE = """
import assert from "node:assert/strict";
import { Client, ConflictError, DeliveryError } from "headcount";
const [url, spool] = process.argv.slice(1), same = assert.deepEqual, time = "2025-05-10T12:00:00Z";
// Each request meets the next fault.
const faults = [], faulty = (...request) => (faults.shift() ?? ((forward) => forward()))(() => fetch(...request));
const client = new Client(url, { maxAgeMs: 3.6e6, fetch: faulty, spool: spool || undefined });
const post = (id, n, revision) => client.addReading({ tenant: "a", id, time, values: { n }, revision });
const thrown = (call) => call.then(() => assert.fail("no error"), (error) => error);
const listed = (error) => error.conflicts.map(({ reading, code }) => [reading.id, code]);
const total = async () => (await client.meter("a", "n", { from: "2025-01-01" })).total;
"""


@pytest.fixture(params=["memory", "spool"])
def script(request: pytest.FixtureRequest, app: Path, proxy: Proxy, tmp_path: Path) -> Script:
    spool = tmp_path / "spool" if request.param == "spool" else ""
    return lambda code: run(NODE, "--input-type=module", "-e", PRELUDE + code, proxy.url, spool, cwd=app)


def test_typescript_throws_a_conflicting_repeat_once_and_from_no_read(script: Script) -> None:
    done = script("""
        for (let n = 0; n < 2; n++) await post("req-1", 100).then(() => client.flush());
        await post("req-1", 900);
        same(await total(), "100");
        const error = await thrown(client.flush());
        assert(error instanceof ConflictError && !(error instanceof DeliveryError));
        same([listed(error), error.conflicts[0].reading.values], [[["req-1", "conflicting"]], { n: "900" }]);
        assert.match(error.message, /"a".*"req-1".*revision 0.*greater revision.*new id/);
        await client.close();
    """)
    assert "req-1" in done.stderr


def test_typescript_throws_a_correction_that_loses(script: Script) -> None:
    script("""
        const call = await client.reserve("a", { n: 1000 }, { limits: [{ meter: "n", max: 5000 }], deadlineMs: 3e5 });
        const correct = (revision, n = 70) =>
          client.addReading({ tenant: "a", id: call.id, time: call.time, values: { n }, revision });
        call.set({ n: 700 });
        call.settle();
        await client.flush();
        await correct(2, 90);
        await client.flush();
        await client.voidReadings("a", "gone");
        faults.push(() => Promise.reject(new TypeError("fetch failed", { cause: { code: "ECONNREFUSED" } })));
        await Promise.all([correct(1), post("gone", 1, 1)]);
        same(listed(await thrown(client.flush())), [[call.id, "outranked"], ["gone", "voided"]]);
        await correct(3);
        await client.flush();
        same(await total(), "70");
    """)


def test_typescript_is_silent_about_retries_replays_and_settlements(script: Script) -> None:
    script("""
        const other = new Client(url);
        const overtake = (id) =>
          other.addReading({ tenant: "a", id, time, values: { n: 5 }, revision: 9 }).then(() => other.flush());
        faults.push((forward) => forward().then(() => overtake("retried")).then(() => Promise.reject(new Error())));
        await post("retried", 1, 1);
        await client.flush();
        const options = { limits: [{ meter: "n", max: 99 }], deadlineMs: 3e5 };
        await client.reserve("a", { n: 1 }, options, (call) => (call.set({ n: 1 }), overtake(call.id)));
        await client.flush();
        await post("retried", 2, 2);
        process.exit();
    """)
    assert script('await client.flush(); same(await total(), "10");').stderr == ""


def test_typescript_loses_neither_conflicts_nor_failures_and_bounds_the_list(script: Script) -> None:
    script("""
        async function fill(n) {
          for (let id = 0; id < 1200; id++) await post(id, n).then(id === 600 ? total : undefined);
        }
        await fill(1).then(() => client.flush());
        await fill(2).then(() => client.add("a", ".."));
        same((await thrown(client.flush())).name, "DeliveryError");
        const error = await thrown(client.flush());
        same([error.conflicts.length, parseInt(error.message)], [1000, 1200]);
        await Promise.all([post(0, 3), client.add("a", "..")]);
        const { failures, cause } = await thrown(client.close());
        same([failures.length, listed(cause)], [1, [["0", "conflicting"]]]);
    """)


def test_typescript_refuses_input_that_would_mean_something_else(script: Script) -> None:
    script("""
        const reading = { tenant: "a", id: 1, values: { n: 1 } }, { values } = reading;
        for (const given of [[reading], ["a", 1, { values }], ["a", 1, time, values], ["a", 1, 1746878400]]) {
          await assert.rejects(client.add(...given), /addReading/);
        }
        await assert.rejects(client.addReading({ ...reading, timestamp: time }), /"timestamp"/);
        for (const name of ["apiKey", "spoolDir", "spol", "storng", "retry_for", "maxpending"]) {
          assert.throws(() => new Client(url, { [name]: "1" }), /did you mean/, name);
        }
        assert.throws(() => new Client(url, "key"), TypeError);
        await assert.rejects(client.tenants({ prefx: "b" }).next(), /"prefix"/);
        await assert.rejects(client.count("a", { deadline: 1 }), /"deadlineMs"/);
        await assert.rejects(client.usage("a", { from: time, stepp: "day" }), { status: 400 });
        const configured = new Client(url, { url, port: 1, pool: 2, clock: 3, path: "/", keepTrying: true });
        same(await configured.count("a", { id: 1 }), 0);
        const config = { apiKey: "k", timeout: 5 };
        await new Client(url, { ...config, key: config.apiKey, timeoutMs: config.timeout * 1000 }).close();
    """)


def test_typescript_does_not_add_a_failed_reading_as_an_event(script: Script) -> None:
    script("""
        const other = new Client(url);
        faults.push(() => Response.json({ accepted: 0, errors: [{ index: 0, detail: "invalid" }] }));
        await post(1, 5);
        const [failure] = (await thrown(client.flush())).failures;
        await other.add("a", 1, time);
        const { item } = failure;
        await assert.rejects(other.add(item.tenant, item.id, item.time), /addReading/);
        await client.addReading(failure.reading);
        await other.add("a", 1, time);
        same(await total(), "5");
    """)
