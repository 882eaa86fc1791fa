/** Checks and conversions of the unusual arguments of `out` and states. Rust handles the usual ones. */
import { isRecord } from "host";
import * as refusals from "./refusals.js";

export const { isArray } = Array;

/** Also recognizes the dates of packages such as luxon and dayjs. */
export const isInvalidDate = (value) => Number.isNaN(value.valueOf?.());

export function unboxed(box) {
  return box instanceof String ? String(box) : box instanceof Number ? Number(box) : box instanceof BigInt ? BigInt(box) : Boolean.prototype.valueOf.call(box);
}

/** Returns whether `state.get` could return a value that is not a primitive of JSON, apart from its members. */
export function isStorable(value) {
  if (typeof value !== "object") {
    return typeof value === "bigint" && !Number.isSafeInteger(Number(value));
  }
  const prototype = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null || (prototype === Array.prototype && Object.keys(value).length === value.length);
}

/** Checks the argument of `out.row`. With a mistyped field, the record would get the input's content in its place. */
export function rowHasJson(row, fields) {
  if (typeof row !== "object" || row === null || Symbol.iterator in row || isRecord(row) || typeof row.then === "function") {
    throw refusals.row(row, fields);
  }
  const unknown = Object.keys(row).find((name) => !fields.includes(name));
  if (unknown !== undefined) {
    throw refusals.row(`the field "${unknown}"`, fields);
  }
  return "json" in row;
}

export function headers(given) {
  const pairs = given?.[Symbol.iterator] ? [...given] : [given];
  for (const pair of pairs) {
    if (!isArray(pair) || pair.length !== 2 || typeof pair[0] !== "string") {
      throw refusals.header(pair);
    }
  }
  return pairs;
}

export function timestamp(value) {
  const time = value instanceof Date || typeof value === "bigint" ? Number(value) : value;
  if (!Number.isSafeInteger(time) || time < 0) {
    throw refusals.timestamp(time);
  }
  return time;
}
