// Which items the answer of a read depends on.
//
// Invariant: an answer that lacks an item outside its concern is right all the same.

import type { Failure } from "./errors.js";
import { isReading } from "./readings.js";
import type { Item } from "./types.js";

/** Whether a read depends on the readings of a tenant, or else on its items and events. */
export type Concern = (tenant: string, ofReadings: boolean) => boolean;

export function idsOf(tenants: readonly string[]): Concern {
  const asked = new Set(tenants);
  return (tenant, ofReadings) => !ofReadings && asked.has(tenant);
}

export function readingsOf(asked: string): Concern {
  return (tenant, ofReadings) => ofReadings && tenant === asked;
}

/** A list of tenants also has those with only readings. */
export function allBelow(query: URLSearchParams): Concern {
  const prefix = query.get("prefix") ?? "";
  return (tenant) => tenant.startsWith(prefix);
}

export function readingsBelow(query: URLSearchParams): Concern {
  const hasPrefix = allBelow(query);
  return (tenant, ofReadings) => ofReadings && hasPrefix(tenant, true);
}

export function covers(concerns: Concern, item: Item): boolean {
  return concerns(item.tenant, isReading(item));
}

/** What a concern asks of an item, as a key: the initial of its type, and its tenant. */
export type Topic = `${"r" | "i"}${string}`;

export function topicOf(item: Item): Topic {
  return isReading(item) ? `r${item.tenant}` : `i${item.tenant}`;
}

export function coversTopic(concerns: Concern, topic: Topic): boolean {
  return concerns(topic.slice(1), topic.startsWith("r"));
}

/** Whether an item was refused for a tenant whose items no answer to this key includes. */
export function isMoot({ error }: Failure): boolean {
  return error.code === "tenant-erased" || error.code === "tenant-forbidden";
}
