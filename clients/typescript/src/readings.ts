// The rules that a reading must meet when it is added. All clients have the same.
//
// Invariant: an amount becomes text without rounding, and a checked reading has a time and a bounded size.

import type { Amount, Dimension, Item, NewReading, Reading } from "./types.js";

export const VALUES_MAX = 16;
const DIMENSIONS_MAX = 8;
const NAME_BYTES_MAX = 64;
const DIMENSION_BYTES_MAX = 512;
/** The most digits of a value before its point. */
const VALUE_DIGITS_MAX = 20;
/** This bounds memory. */
const VALUE_CHARS_MAX = 1024;
export const NUMBER = /^-?(0|[1-9]\d*)(?:\.(\d+))?(?:[eE]([+-]?\d+))?$/;
const NOT_IN_NAME = /[\p{Cc}\p{Surrogate},:/=]|^\.{0,2}$/u;
const FIELDS = ["tenant", "id", "values", "time", "dimensions", "revision"];

export function isReading(item: Item): item is Reading {
  return "values" in item;
}

/** Checks what a reading has besides its tenant, id and time. */
export function amountsOf(reading: NewReading): Omit<Reading, keyof Item> {
  checkFields("a reading", reading, FIELDS);
  const values = valuesOf(reading.values);
  const dimensions = entries(reading.dimensions ?? {}).flatMap(([key, it]): [string, string][] => {
    const text = dimension(key, it);
    return text ? [[name(key), text]] : [];
  });
  if (values.length < 1 || values.length > VALUES_MAX) {
    throw new RangeError(`a reading needs 1 to ${String(VALUES_MAX)} values`);
  }
  if (dimensions.length > DIMENSIONS_MAX) {
    throw new RangeError(`a reading has at most ${String(DIMENSIONS_MAX)} dimensions`);
  }
  const revision = revisionOf(reading.revision ?? 0);
  if (revision !== "0" && reading.time === undefined) {
    throw new RangeError("a revision above 0 needs a time, or it would move the amount to today");
  }
  return { values: Object.fromEntries(values), dimensions: Object.fromEntries(dimensions), revision };
}

/** Checks amounts by meter, and leaves out the absent ones. */
export function valuesOf(values: NewReading["values"]): [string, string][] {
  return entries(values).flatMap(([meter, it]): [string, string][] =>
    it === null || it === undefined ? [] : [[name(meter), value(meter, it)]],
  );
}

/** Refuses a mistyped field, which would otherwise be ignored. */
export function checkFields(what: string, given: object, fields: readonly string[]): void {
  const unknown = Object.keys(given).find((field) => !fields.includes(field));
  if (unknown !== undefined) throw new TypeError(`${what} has no field "${unknown}", only ${fields.join(", ")}`);
}

/** Refuses a `Map`, which would seem empty, and a list. */
export function entries<T>(record: Readonly<Record<string, T>>): [string, T][] {
  if (typeof record !== "object" || Symbol.iterator in record) {
    throw new TypeError("values, dimensions and where must be plain objects, such as { tokens: 820 }");
  }
  return Object.entries(record);
}

/** Checks the name of a meter or a dimension. */
export function name(given: string): string {
  if (typeof given !== "string") throw new TypeError("the name of a meter or a dimension must be a string");
  if (!NOT_IN_NAME.test(given) && fits(given, NAME_BYTES_MAX)) return given;
  throw new RangeError(
    `${JSON.stringify(given.slice(0, 80))} cannot name a meter or a dimension: ` +
      `use 1 to ${String(NAME_BYTES_MAX)} bytes, without control characters and any of ,:/=`,
  );
}

/** Returns the text of a dimension, which is empty if it is absent. */
export function dimension(key: string, given: Dimension): string {
  if (given === null || given === undefined) return "";
  if (!["string", "bigint", "boolean"].includes(typeof given) && !Number.isSafeInteger(given)) {
    throw new TypeError(`the dimension "${key}" must be a string, a bigint, a safe integer or a boolean`);
  }
  const text = String(given);
  if (fits(text, DIMENSION_BYTES_MAX) && !text.includes("\0") && text.isWellFormed()) return text;
  throw new RangeError(
    `the dimension "${key}" must have at most ${String(DIMENSION_BYTES_MAX)} bytes, and no U+0000 or lone surrogate`,
  );
}

/** Returns an amount as a number of JSON. */
export function decimal(what: string, given: Amount): string {
  if (!["string", "bigint", "number"].includes(typeof given)) {
    throw new TypeError(`${what} must be a string, a bigint or a number`);
  }
  const text = String(given);
  if (text.length <= VALUE_CHARS_MAX && NUMBER.test(text)) return text;
  throw new RangeError(`${what} must be a number like 820, -0.0125 or 1.5e3, without separators or a unit`);
}

/** Checks the amount of a meter, and returns its text. */
export function value(meter: string, given: Amount): string {
  const what = `the value of "${meter}"`;
  const text = decimal(what, given);
  const [, whole = "", fraction = "", exponent = "0"] = NUMBER.exec(text) ?? [];
  const first = (whole + fraction).search(/[1-9]/);
  if (first >= 0 && whole.length - first + Number(exponent) > VALUE_DIGITS_MAX) {
    const bound = `10^${String(VALUE_DIGITS_MAX)}`;
    throw new RangeError(`${what} must be above -${bound} and below ${bound}; use a larger unit`);
  }
  if (typeof given === "number" && Math.abs(given) > Number.MAX_SAFE_INTEGER) {
    throw new RangeError(`${what} may have lost digits as a number; give a bigint or a string`);
  }
  return text;
}

function revisionOf(given: Amount): string {
  const isExact = typeof given === "string" || typeof given === "bigint" || Number.isSafeInteger(given);
  if (isExact && /^\d{1,19}$/.test(String(given)) && BigInt(given) < 2n ** 63n) return String(BigInt(given));
  throw new RangeError("a revision must be a whole number below 2^63, and from 2^53 a bigint or a string");
}

function fits(text: string, bytesMax: number): boolean {
  // A code unit has one to three bytes.
  return text.length * 3 <= bytesMax || (text.length <= bytesMax && new TextEncoder().encode(text).length <= bytesMax);
}
