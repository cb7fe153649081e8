// The records of a spool's files, described in docs/internals/spool.md. They are ASCII, so a character is a byte.
//
// Invariant: a record begins and ends with a line feed, so a torn one spoils no other.

// Without `node:`, so that `browser` in package.json can take it out of bundles for other runtimes.
import zlib from "zlib";

import { line } from "./delivery.js";
import type { Item, Reading } from "./types.js";

/** `toString(16)` would take longer than the checksum. */
const HEX_TABLE = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

export function encode(item: Item): string {
  const json = line(item).replace(/[^ -~]/g, (char) => `\\u${hex16(char.charCodeAt(0))}`);
  return `\n${checksum(json)} ${json}\n`;
}

/** Returns the items, and the number of records that are torn or damaged. */
export function decode(data: string): { items: Item[]; damaged: number } {
  const records = data.split("\n").filter(Boolean);
  const items = records.map(toItem).filter((item) => item !== undefined);
  return { items, damaged: records.length - items.length };
}

function toItem(record: string): Item | Reading | undefined {
  const json = record.slice(9);
  if (!record.startsWith(`${checksum(json)} `)) return undefined;
  try {
    const { tenant, id, time, values, dimensions, revision } = JSON.parse(json) as Record<string, unknown>;
    const isItem = typeof tenant === "string" && typeof id === "string";
    if (values !== undefined) {
      const isWhole = isItem && typeof time === "string" && typeof revision === "string";
      return isWhole && isTexts(values) && isTexts(dimensions)
        ? { tenant, id, time, values, dimensions, revision }
        : undefined;
    }
    return isItem && (time === undefined || typeof time === "string") ? { tenant, id, time } : undefined;
  } catch {
    return undefined;
  }
}

function isTexts(value: unknown): value is Record<string, string> {
  return typeof value === "object" && value !== null && Object.values(value).every((it) => typeof it === "string");
}

function checksum(text: string): string {
  const crc = zlib.crc32(text);
  return hex16(crc >>> 16) + hex16(crc & 0xffff);
}

function hex16(value: number): string {
  return (HEX_TABLE[value >>> 8] ?? "") + (HEX_TABLE[value & 0xff] ?? "");
}
