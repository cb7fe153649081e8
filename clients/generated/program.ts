// Uses the client of the generator `typescript-fetch`: `node program.js URL CALLS`.
//
// Invariant: its posts mean the same as those of program.py. It prints the decoded answers as one JSON array.

import * as api from "./client";

declare const process: { argv: string[] };

type Operations = Record<string, ((parameters: object) => Promise<unknown>) | undefined>;

const configuration = new api.Configuration({ basePath: process.argv[2] });
const items = new api.ItemsApi(configuration);
const meters = new api.MetersApi(configuration);
const takingBack = new api.TakingBackApi(configuration);
const groups = [items, meters, takingBack, new api.CountsApi(configuration), new api.OperationApi(configuration)];
const answers: unknown[] = [];
const [tenant, time] = ["asd", "2025-05-01T12:00:00Z"];

async function call(answer: Promise<unknown>): Promise<void> {
  try {
    answers.push(await answer);
  } catch (error) {
    if (!(error instanceof api.ResponseError)) throw error;
    answers.push(api.ProblemFromJSON(await error.response.json()));
  }
}

async function post(): Promise<void> {
  await call(items.postItems({ itemOrItems: { id: "1", tenant } }));
  const several: api.Item[] = [{ id: 2, tenant }, { id: "1", tenant: 7 }, { id: "1", tenant: "a/b ü" }];
  await call(items.postItems({ itemOrItems: several }));
  await call(items.postEvents({ eventOrEvents: { id: "5", tenant, time } }));
  const events: api.Event[] = [
    { id: 6, tenant, time: 1746100800 },
    { id: "7", tenant, time: 1746100800000000000 },
    { id: "8", tenant },
  ];
  await call(items.postEvents({ eventOrEvents: events }));
  const [values, dimensions] = [{ cost: "0.0125", tokens: 820 }, { model: "large", tier: 2, cached: true }];
  await call(meters.postReadings({ readingOrReadings: { id: "5", tenant, time, values, dimensions } }));
  const readings: api.Reading[] = [
    { id: 6, tenant, time, values: { cost: 1.5 }, revision: 1 },
    { id: "7", tenant, time, values: { cost: 2, bytes: "9007199254740993" } },
  ];
  await call(meters.postReadings({ readingOrReadings: readings }));
  const limits = [{ meter: "calls", max: 5, from: "2025-05-01" }];
  await call(meters.postSpend({ spendBody: { id: "spent", tenant, time, values: { calls: 2 }, limits } }));
  await call(meters.postReserve({ reserveBody: { id: "held", tenant, time, values: { calls: 1 }, limits } }));
  await call(takingBack.postVoids({ itemOrItems: [{ id: "void", tenant }] }));
  await call(takingBack.postReadingVoids({ itemOrItems: { id: "void", tenant } }));
  await call(items.postEvents({ eventOrEvents: [{ id: "old", tenant, time: "1970-01-01T00:00:00Z" }] }));
}

async function main(): Promise<void> {
  await post();
  for (const [id, parameters] of JSON.parse(process.argv[3]) as [string, object][]) {
    const name = id.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
    const group = groups.find((it) => name in it) as unknown as Operations;
    await call(group[name]!(parameters));
  }
  console.log(JSON.stringify(answers));
}

void main();
