// A Node.js server that reserves tokens and relays a model's stream, for test_reserve_node.py.
//
// Invariant: all billing goes through `reserve`, and the server has no code for its shutdown.

import { createServer } from "node:http";
import { Client, LimitExceeded, monthly, SpendError } from "headcount";

const { url, fd, max, fail_open: failOpen, ...settings } = JSON.parse(process.argv[2]);
const modelUrl = process.env.OPENAI_BASE_URL;
const client = new Client(url, { spool: "spool", maxAgeMs: settings.holds_settlements ? 3_600_000 : undefined });
const limits = [monthly("tokens", max, { tz: "Europe/Berlin" })];

async function* events(body) {
  let rest = "";
  for await (const bytes of body) {
    const lines = (rest + Buffer.from(bytes)).split("\n\n");
    rest = lines.pop();
    for (const line of lines) yield JSON.parse(line.slice("data: ".length));
  }
}

async function* answer(call, content, signal) {
  const reply = await fetch(modelUrl, { method: "POST", body: JSON.stringify({ messages: [{ content }] }), signal });
  if (!reply.ok) throw new Error("the model has refused");
  call.add({ tokens: Math.floor(content.length / 4) });
  // This sends the response's headers.
  yield "";
  for await (const { choices, usage, error } of events(reply.body)) {
    if (error) throw new Error(error.message);
    call.add({ tokens: choices.length });
    call.set({ tokens: usage?.total_tokens });
    for (const { delta } of choices) yield delta.content;
  }
}

async function handle(request, response) {
  const { tenant, user, prompt } = Object.fromEntries(new URL(request.url, url).searchParams);
  const left = new AbortController();
  response.on("close", () => left.abort());
  const reservation = [tenant, { tokens: 4000 }, { limits, dimensions: { user }, signal: left.signal, failOpen }];
  const relay = async (call) => {
    for await (const text of answer(call, prompt, left.signal)) response.write(text);
    response.end();
  };
  if (!settings.other_form) return client.reserve(...reservation, relay);
  const call = await client.reserve(...reservation);
  call.set({ tokens: 0 });
  await relay(call).finally(call.settle);
}

createServer((request, response) => {
  handle(request, response).catch((error) => {
    if (error instanceof LimitExceeded) response.writeHead(402).end();
    else if (error instanceof SpendError) response.writeHead(503).end();
    else if (response.headersSent) response.destroy();
    else response.writeHead(500).end();
  });
}).listen({ fd });
