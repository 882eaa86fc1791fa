/**
 * JSON that loses no digits. Integers beyond 53 bits, such as ids and times in nanoseconds, are bigints. Other numbers are doubles,
 * and get their digits back when they are written.
 */
import { digitsOf, isBigint } from "./digits.js";

const LONG_DIGITS = /\d{16}/;

/**
 * Holds the running `Record`. Its `sources` list the JSON that it has parsed, as `[text, value, earlier sources]`. Once one of these
 * texts may have an odd number, `unsearched` has those that `digitsOf` must still search.
 */
export const running = { record: {} };

function exactInteger(_, value, { source }) {
  return typeof value === "number" && isBigint(value, source) ? BigInt(source) : value;
}

/** Parses JSON. `name` is the subject of the error message. The text is added to the sources of `record`, unless that is null. */
export function parse(text, name, hasLongDigits = true, record = running.record, mayBeOdd = true) {
  let value;
  try {
    value = hasLongDigits && LONG_DIGITS.test(text) ? JSON.parse(text, exactInteger) : JSON.parse(text);
  } catch (error) {
    throw new Error(`${name} is not JSON: ${error.message}`);
  }
  if (record !== null) {
    record.sources = [text, value, record.sources];
    if (mayBeOdd) {
      (record.unsearched ??= []).push(text);
    }
  }
  return value;
}

function bigintReplacer(key, item) {
  if (typeof item === "number") {
    checkFinite(item, key);
  }
  return typeof item === "bigint" ? JSON.rawJSON(`${item}`) : item;
}

/** Throws for NaN and Infinity, which `JSON.stringify` writes as null. */
function checkFinite(value, key) {
  if (typeof value === "number" && !Number.isFinite(value)) {
    throw new RangeError(`${value}${key ? ` in "${key}"` : ""} has no JSON form; expected a finite number or null: look for a missing field in the calculation`);
  }
  if (typeof value === "object" && value !== null) {
    const plain = typeof value.toJSON === "function" ? value.toJSON(key) : value;
    if (typeof plain !== "object" || plain === null) {
      return checkFinite(plain, key);
    }
    for (const name of Object.keys(plain)) {
      const item = plain[name];
      if (typeof item !== "string") {
        checkFinite(item, name);
      }
    }
  }
}

/** Like `JSON.stringify`, but a bigint becomes a JSON number, and a number from the sources of `record` has its digits. NaN throws. */
export function stringify(value, record = running.record) {
  const digits = record.unsearched && digitsOf(record);
  if (digits !== undefined) {
    return digits.stringify(value, bigintReplacer);
  }
  let text;
  try {
    text = JSON.stringify(value);
  } catch (error) {
    if (!(error instanceof TypeError)) {
      throw error;
    }
    return JSON.stringify(value, bigintReplacer);
  }
  if (text?.includes("null")) {
    checkFinite(value, "");
  }
  return text;
}
