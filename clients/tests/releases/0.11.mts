// A program for the client of 0.11: conflicts of readings, and a reservation that fails open without a spool.

import { Client, ConflictError, HeadcountError, monthly, type Conflict, type Reading } from "headcount";

const client = new Client("http://a");

const call = await client.reserve("acme", { tokens: 9 }, { limits: [monthly("tokens", 100)], failOpen: true });
call.add({ tokens: 2 });
call.settle();

const advice: Record<Conflict["code"], string> = { conflicting: "revise", outranked: "revise", voided: "rename" };

await client.addReading({ tenant: "acme", id: "job-1", values: { tokens: 1 } });
try {
  await client.flush();
} catch (error) {
  if (!(error instanceof ConflictError)) throw error;
  const conflicts: readonly Conflict[] = error.conflicts;
  const readings: Reading[] = conflicts.map(({ reading }) => reading);
  const errors: HeadcountError[] = [new ConflictError(conflicts), new ConflictError(conflicts, 2000)];
  console.log(conflicts.map(({ code }) => advice[code]), readings, errors);
}
