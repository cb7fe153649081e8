// A program for the client of 0.8: reservations, and limits that compute their periods.

import { balance, Client, daily, LimitExceeded, monthly } from "headcount";
import type { DailyOptions, Limit, LimitState, MonthlyOptions, Reservation, ReserveOptions } from "headcount";

const client = new Client("http://a");

const perUser: DailyOptions = { tz: "Europe/Berlin", where: { user: "ann" } };
const seats: MonthlyOptions = { day: 15, measure: "distinct", of: "user" };
const limits: Limit[] = [
  monthly("tokens", "1000.5"),
  monthly("tokens", 5, seats),
  daily("tokens", 100, perUser),
  balance("credits", { where: { model: "large" } }),
];
const options: ReserveOptions = {
  limits,
  dimensions: { model: "large", user: "ann" },
  deadlineMs: 50,
  failOpen: false,
  signal: new AbortController().signal,
};

export const answer: string = await client.reserve("acme", { tokens: 800 }, options, async (call) => {
  call.add({ tokens: 600 });
  call.set({ tokens: "640" });
  return `${call.id} at ${call.time}`;
});
export const length: number = await client.reserve("acme", { tokens: 800 }, { limits }, (call) => call.id.length);

export const open: Reservation = await client.reserve("acme", { tokens: 800 }, options);
open.settle();

export const exceeded = (error: unknown): LimitState[] => (error instanceof LimitExceeded ? error.limits : []);
await client.spend({ tenant: "acme", id: "req-1", values: { tokens: 800 }, limits });
