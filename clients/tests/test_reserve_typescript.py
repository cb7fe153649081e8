"""`reserve` and the periodic limits of the TypeScript client, against a real service.

Invariant: a test checks the stored readings, because those are billed.
"""

import contextlib
import json
import subprocess
from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from harness import NODE, Proxy, Service, run
from test_reserve_python import passing

Script = Callable[[str], subprocess.CompletedProcess[str]]

PRELUDE = """
import assert from "node:assert/strict";
import { Client, HeadcountError, SpendError, balance, daily, monthly } from "headcount";
const [url, spool] = process.argv.slice(1), same = assert.deepEqual;
const ANN = { user: "ann" }, ESTIMATE = { tokens: 4000, calls: 1 };
const settled = (tokens) => [0, { tokens: String(tokens), calls: "0" }, ANN];

// Each spend meets the next rule, and the last rule stays.
const pass = (forward) => forward();
const problem = (status, headers) => () => Response.json({ type: "urn:headcount:problem:test" }, { status, headers });
let client, error, spends = 0, rules = [pass], postRule = pass;
const onSpends = (...given) => ([rules, spends] = [given, 0]);
async function faulty(target, init) {
  const isSpend = ["/spend", "/reserve"].includes(new URL(target).pathname);
  const rule = isSpend ? rules[Math.min(spends++, rules.length - 1)] : postRule;
  return rule(() => fetch(target, init), init.body);
}
const start = (more) => (client = new Client(url, { maxAgeMs: 3.6e6, fetch: faulty, ...more }));
const options = ({ max = 1e6, ...more } = {}) =>
  ({ dimensions: ANN, limits: [{ meter: "tokens", max }], deadlineMs: 3e5, ...more });
const use = (call, tokens = 200) => (call.add({ tokens, calls: 0 }), "result");
const serve = (tenant, more, work = use) =>
  client.reserve(tenant, ESTIMATE, options(more), work).then(() => "served", (it) => (error = it).name);
const listed = async (tenant) => (await (await fetch(`${url}/items/${tenant}/readings`)).json()).readings;
const row = ({ revision, values, dimensions: { headcount_release_at, ...rest } }) => [revision, values, rest];
const stored = async (tenant) => (await listed(tenant)).map(row);
const billed = (tenant) => ((postRule = pass), client.flush().then(() => stored(tenant)));
const warnings = [];
console.warn = console.error = (line) => warnings.push(line);
start();
"""


@pytest.fixture
def script(app: Path, proxy: Proxy, tmp_path: Path) -> Script:
    return lambda code: run(NODE, "--input-type=module", "-e", PRELUDE + code, proxy.url, tmp_path / "spool", cwd=app)


def test_typescript_bills_exactly_what_was_noted(script: Script) -> None:
    script("""
        const call = await client.reserve("a", ESTIMATE, options());
        same(await stored("a"), [[0, { tokens: "4000", calls: "1" }, { ...ANN, headcount_reserved: "true" }]]);
        const big = "30000000000000000000.000000000001";
        for (let n = 0; n < 3; n++) call.add({ tokens: 1n, calls: null, usd: 0.1, tiny: 4e-13, back: "-1.5E1", big });
        call.set({ tokens: 5000, calls: 0 });
        call.add({ tokens: "0e999999999999", usd: "1e-999999999999" });
        const many = (length) => Object.fromEntries(Array.from({ length }, (_, n) => [`n${n}`, 1]));
        for (const bad of [{ usd: "many" }, { big }, many(11)]) {
          assert.throws(() => call.add({ tokens: 1, ...bad }), RangeError);
        }
        call.settle();
        for (const note of [call.add, call.set]) assert.throws(() => note({ tokens: 1 }), /is settled/);
        const sums = { tokens: "5000", calls: "0", usd: "0.3", tiny: "0.000000000001", back: "-45" };
        same(await billed("a"), [[0, { ...sums, big: "90000000000000000000.000000000003" }, ANN]]);
        same(new Date((await listed("a"))[0].time), new Date(call.time));

        same(await client.reserve("b", ESTIMATE, options({ dimensions: many(8) }), async (it) => use(it)), "result");
        onSpends(pass);
        for (const dimensions of [many(9), { headcount_reserved: false }]) {
          same(await serve("c", { dimensions }), "RangeError");
        }
        for (const bad of [{}, { tokens: 0 }, { tokens: 1e-13 }, { tokens: 5, calls: -1 }]) {
          await assert.rejects(client.reserve("c", bad, options()), RangeError);
        }
        for (const releaseAfterMs of [0, NaN, "9", 31_536_000_001]) {
          same(await serve("c", { releaseAfterMs }), "RangeError");
        }
        same([await serve("c", { id: "a".repeat(4000) }), await serve("c", { id: 1.5 })], ["RangeError", "TypeError"]);
        same(await serve("c", { deadline: 1 }), "TypeError");
        same([spends, await billed("c")], [0, []]);
    """)


def test_typescript_settles_on_every_way_out(script: Script) -> None:
    script("""
        const fail = (tokens) => async (call) => { call.add({ tokens }); throw new URIError(); };
        same([await serve("a", {}, fail(3)), await billed("a")], ["URIError", [settled(3)]]);
        same([await serve("b", {}, fail(null)), await billed("b"), warnings], ["URIError", [], []]);
        await serve("d", {}, (call) => (use(call, 0), call.settle()));
        same([await billed("d"), warnings], [[], []]);

        const controller = new AbortController(), { signal } = controller;
        onSpends((forward) => forward().finally(() => controller.abort()));
        same([await serve("e", { signal }), await billed("e")], ["AbortError", []]);
        same([await serve("f", { signal }), await billed("f")], ["AbortError", []]);

        const call = await client.reserve("g", ESTIMATE, options());
        call.add({ tokens: 7 });
        onSpends((forward) => forward().finally(() => client.close()));
        same(await serve("h", {}, () => assert.fail()), "HeadcountError");
        same([await stored("g"), await stored("h")], [[settled(7)], []]);
        assert.throws(() => call.add({ tokens: 1 }), HeadcountError);

        onSpends(pass);
        (await start().reserve("end", ESTIMATE, options())).add({ tokens: 8 });
    """)
    script('(await start({ spool }).reserve("exit", ESTIMATE, options())).add({ tokens: 9 }); process.exit();')
    script('start({ spool }); same([await stored("end"), await billed("exit")], [[settled(8)], [settled(9)]]);')


def test_typescript_keeps_the_estimate_of_a_forgotten_meter(script: Script) -> None:
    script("""
        const kept = (tokens) => [[0, { tokens, calls: "1" }, ANN]], partly = (call) => call.add({ tokens: 200 });
        const limits = [{ meter: "calls", max: 2 }], outcomes = [];
        for (let n = 0; n < 3; n++) outcomes.push(await serve("capped", { limits }, partly));
        same(outcomes, ["HeadcountError", "HeadcountError", "LimitExceeded"]);
        same([await serve("a", {}, partly), await billed("a")], ["HeadcountError", kept("200")]);
        assert.match(error.message, /no note for "calls", .* 0 if it is unused/);
        await client.reserve("b", { tokens: 4000, calls: 0 }, options(), partly);
        same([await billed("b"), warnings], [[settled(200)], []]);

        const call = await client.reserve("c", ESTIMATE, options());
        call.add({ tokens: 200, calls: null });
        for (let n = 0; n < 2; n++) call.settle();
        same([await billed("c"), warnings.map((line) => line.includes('"calls"'))], [kept("200"), [true]]);
    """)


def test_typescript_bills_nothing_without_a_note_and_throws_unless_cancelled(script: Script) -> None:
    script("""
        same([await serve("a", {}, () => {}), await billed("a")], ["HeadcountError", []]);
        assert.match(error.message, /"tokens", "calls", and bills nothing.* cancel/);
        const call = await client.reserve("a", ESTIMATE, options());
        call.add({ tokens: null }, { dimensions: { model: "large" } });
        assert.throws(call.settle, /bills nothing/);
        call.settle();

        const cancel = (call) => (call.add({ tokens: 5, usd: 1 }), call.cancel(), call.settle());
        same([await serve("a", {}, cancel), await serve("a", {}, (call) => call.cancel())], ["served", "served"]);
        same(await billed("a"), []);
        await serve("b", {}, (call) => (use(call), call.settle(), call.cancel()));
        same([await billed("b"), warnings], [[settled(200)], []]);
    """)


def test_a_typescript_note_names_the_final_dimensions(script: Script) -> None:
    script("""
        const six = Object.fromEntries([..."abcdef"].map((name) => [name, "1"]));
        await client.reserve("a", ESTIMATE, options({ dimensions: { ...ANN, ...six, model: "alias" } }), (call) => {
          call.add({ tokens: 1 }, { dimensions: { model: "small", user: null } });
          call.set({}, { dimensions: { model: "large", region: "eu" } });
          for (const dimensions of [{ ninth: 1 }, { region: null, headcount_reserved: true }]) {
            assert.throws(() => call.add({ tokens: 10 }, { dimensions }), RangeError);
          }
          assert.throws(() => call.add({ tokens: "many" }, { dimensions: { model: "lost" } }), RangeError);
          assert.throws(() => call.add({ tokens: 10 }, { model: "lost" }), TypeError);
          [{ tokens: 1 }, { calls: 1 }].forEach(call.add);
        });
        same(await billed("a"), [[0, { tokens: "2", calls: "1" }, { ...six, model: "large", region: "eu" }]]);
    """)


def test_typescript_names_the_limits_of_a_refusal(script: Script) -> None:
    script("""
        for (const outcome of ["served", "served", "LimitExceeded"]) same(await serve("a", { max: 4200 }), outcome);
        same(error.limits, [{ total: "400", remaining: "3800", exceeded: true }]);
        assert(error instanceof HeadcountError && !(error instanceof SpendError));
    """)


def test_typescript_reserves_nothing_after_an_abort_during_the_tenants_delivery(script: Script) -> None:
    script("""
        const controller = new AbortController(), { signal } = controller;
        await serve("a");
        onSpends(pass);
        postRule = (forward) => (controller.abort(), forward());
        same([await serve("a", { signal }), await billed("a")], ["AbortError", [settled(200)]]);
        same([await serve("a"), spends], ["served", 1]);
    """)


def test_typescript_cancels_doubts_and_fails_open_only_in_an_outage(script: Script) -> None:
    script("""
        const lost = (forward) => forward().then(problem(503)), failOpen = true;
        onSpends(lost, pass);
        same([await serve("a"), await billed("a")], ["served", [settled(200)]]);
        onSpends(problem(503), pass);
        same([await serve("b", { max: 1 }), await billed("b")], ["LimitExceeded", []]);
        onSpends(problem(503, { "Retry-After": "6" }));
        same([await serve("c", { deadlineMs: undefined }), await billed("c")], ["SpendError", []]);
        same([error.mayCount, error.cause.name, /5000 ms/.test(error.message)], [false, "DeadlineError", true]);

        start();
        same([await serve("d", { failOpen, deadlineMs: 5000 }), await billed("d")], ["served", [settled(200)]]);
        onSpends(problem(429), problem(503, { "Retry-After": "10" }));
        same(await serve("e", { failOpen, deadlineMs: 9000 }), "SpendError");

        await client.close();
        start({ retryForMs: 0 });
        onSpends(pass);
        same([await serve("f", { failOpen, limits: [daily("tokns", 1)] }), await billed("f")], ["SpendError", []]);
        onSpends(() => new Response("a proxy", { status: 403 }));
        same([await serve("h", { failOpen }), await billed("h")], ["SpendError", []]);
        // The second call makes no attempt during the pause.
        onSpends(problem(429, { "Retry-After": "10" }));
        for (let n = 0; n < 2; n++) same(await serve("i", { failOpen }), "SpendError");
    """)


def test_typescript_settles_with_a_full_queue_or_spool(script: Script) -> None:
    script("""
        const full = { queue: { block: false, maxPending: 2 }, spool: { spool, spoolMaxBytes: 1 } };
        for (const [tenant, more] of Object.entries(full)) {
          const call = await start({ ...more, retryForMs: 0 }).reserve(tenant, ESTIMATE, options());
          postRule = problem(503);
          await assert.rejects(async () => { for (let id = 0; ; id++) await client.add("other", id); }, /full/);
          use(call);
          call.settle();
          await assert.rejects(client.flush(), { name: "KeptError" });
          same(await billed(tenant), [settled(200)]);
        }
        await serve("firewall");
        postRule = (forward, body) => (body.includes("firewall") ? new Response("", { status: 403 }) : forward());
        await assert.rejects(client.flush(), { name: "DeliveryError" });
    """)


def test_typescript_balance_is_right_after_a_restore(script: Script, service: Service, proxy: Proxy) -> None:
    for id, (month, tokens) in enumerate([("03", 9000), ("06", -9000)]):
        reading = {"tenant": "a", "id": id, "time": f"2025-{month}-01T00:00:00Z", "values": {"tokens": tokens}}
        service.http.post("/readings", json=reading).raise_for_status()
    with contextlib.ExitStack() as restore:
        restore.enter_context(service.restoring())
        service.http.post("/expire?before=2025-05-01T00:00:00Z").raise_for_status()
        # The first call takes two requests.
        proxy.faults = [passing, passing, lambda forward: restore.close() or forward()]
        script("""
            const limits = [balance("tokens")];
            same([await serve("a", { limits }), await serve("a", { limits })], ["served", "LimitExceeded"]);
            await client.close();
        """)


def test_typescript_fails_open_only_after_a_followed_410(script: Script, service: Service) -> None:
    service.http.post("/expire?before=2025-05-01T00:00:00Z").raise_for_status()
    script("""
        start({ retryForMs: 9000 });
        const outage = problem(503, { "Retry-After": "10" }), limits = [balance("tokens")], failOpen = true;
        onSpends(pass, outage);
        same([await serve("a", { limits, failOpen }), await billed("a")], ["served", [settled(200)]]);
        onSpends(problem(429), pass, outage);
        same([await serve("b", { limits, failOpen }), await billed("b")], ["SpendError", []]);
        onSpends(pass);
        limits.push({ meter: "tokens", max: 5000 });
        same([await serve("c", { limits, failOpen }), await billed("c")], ["SpendError", []]);
    """)


def test_typescript_neither_serves_nor_bills_an_erased_tenant(script: Script) -> None:
    script("""
        start({ spool });
        same(await serve("a", {}, (call) => (use(call), client.erase("a"))), "served");
        same([await serve("a", { failOpen: true }), await serve("b")], ["SpendError", "served"]);
        await assert.rejects(client.flush(), /1 item.*erased/);
        await client.reopen("a");
        same([await billed("a"), await billed("b")], [[], [settled(200)]]);
    """)


def test_typescript_limits_follow_the_time_and_the_horizon(script: Script) -> None:
    script("""
        const spend = (id, time, tokens, limit, user = "ann") =>
          client.spend({ tenant: "p", id, time, values: { tokens }, dimensions: { user }, limits: [limit] });
        const month = monthly("tokens", 99, { tz: "Europe/Berlin", day: 31 }), totals = [];
        const times = ["2025-02-27T23:59:59.9999+01:00", "2025-03-30T22:00:00Z", "1740697200", new Date(1743371999999)];
        for (const [n, time] of times.entries()) totals.push((await spend(n, time, 2 ** n, month)).limits[0].total);
        same(totals, ["1", "2", "4", "12"]);
        const seats = daily("tokens", 1, { measure: "distinct", of: "user" });
        same((await spend(4, times[0], 1, seats, "bob")).limits, [{ total: "1", remaining: "0", exceeded: true }]);
        assert((await spend(4, times[0], 1, daily("tokens", 1, { where: { user: "bob" } }), "bob")).admitted);
        for (const bad of [{ day: 0 }, { day: 32 }, { day: 1.5 }, { tz: "Berlin" }]) {
          assert.throws(() => monthly("tokens", 1, bad), RangeError);
        }
        assert.throws(() => daily("tokens", 1, { day: 1 }), TypeError);
        await assert.rejects(spend(5, "2025-05-01T12:00:00", 1, month), RangeError);
        await assert.rejects(spend(5, times[0], 1, { ...month, from: "2025-01-01" }), TypeError);

        const limits = [balance("tokens", { where: ANN })], time = "2025-03-01T00:00:00Z";
        for (const [user, tokens] of [["ann", -4200], ["bob", -9000]]) {
          await client.addReading({ tenant: "a", id: user, time, values: { tokens }, dimensions: { user } });
        }
        await client.flush();
        for (const before of ["2025-02-01T00:00:00Z", time]) {
          assert((await fetch(`${url}/expire?before=${before}`, { method: "POST" })).ok);
          same(await serve("a", { limits }), "served");
        }
        await client.flush();
        onSpends(pass);
        same([await serve("a", { limits }), error.limits[0].remaining, spends], ["LimitExceeded", "3800", 2]);
        start();
        same([await serve("a"), error.status, spends], ["SpendError", 410, 3]);
    """)


def test_typescript_and_python_compute_the_same_periods(script: Script, python: Script) -> None:
    midnights = [
        ("UTC", "2025-01-01T00:00+00:00"),
        ("-03:30", "2024-02-29T00:00-03:30"),
        ("Asia/Kathmandu", "2025-02-28T00:00+05:45"),
        ("Europe/Berlin", "2024-03-31T00:00+01:00"),
        ("Europe/London", "2024-10-27T00:00+01:00"),
        ("Australia/Lord_Howe", "2023-10-01T00:00+10:30"),
        # Midnight is skipped, is repeated, or is put off by an hour.
        ("America/Asuncion", "2023-10-01T00:00-04:00"),
        ("Asia/Beirut", "2024-03-31T00:00+02:00"),
        ("America/Havana", "2020-11-01T00:00-04:00"),
        ("America/Santiago", "2024-04-07T00:00-03:00"),
        # The previous date returns, or a whole date is skipped.
        ("America/St_Johns", "2009-11-01T00:00-02:30"),
        ("Pacific/Apia", "2011-12-30T00:00-10:00"),
    ]
    cases = [
        (tz, day, (datetime.fromisoformat(midnight) + timedelta(hours=hours, milliseconds=ms)).isoformat())
        for tz, midnight in midnights
        for day in (None, 1, 29, 30, 31)
        for hours in (0, 1, 23, 24)
        for ms in (-1, 0)
    ]
    from_typescript = script(f"""
        const periods = [];
        start({{ fetch: async (_, {{ body }}) => (periods.push(JSON.parse(body).limits[0]), problem(422)()) }});
        for (const [tz, day, time] of {json.dumps(cases)}) {{
          const limits = [day ? monthly("m", 1, {{ tz, day }}) : daily("m", 1, {{ tz }})];
          await assert.rejects(client.spend({{ tenant: "a", id: 1, time, values: {{ m: 1 }}, limits }}), SpendError);
        }}
        for (const it of periods) console.log(Date.parse(it.from) / 1000, Date.parse(it.to) / 1000);
    """).stdout.splitlines()
    from_python = python(f"""
        from datetime import datetime
        from headcount._periods import containing
        for tz, day, time in {cases}:
            print(*(int(it.timestamp()) for it in containing(datetime.fromisoformat(time), tz, day)))
    """).stdout.splitlines()
    assert len(from_python) == len(cases)
    assert dict(zip(cases, from_typescript)) == dict(zip(cases, from_python))
