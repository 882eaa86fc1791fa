/**
 * JSON with exact integers. A JavaScript number has 53 bits, so `JSON.parse` rounds 64-bit ids and times in nanoseconds. Here they
 * are bigints.
 */

const LONG_DIGITS = /\d{16}/;
/** A string, or a number with its fraction and exponent. Strings are matched so that their digits are skipped. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const INTEGER = /^-?\d+$/;

/** Returns a prefix for strings that stand for integers. It is random, so that no other string has it. */
function marker() {
  return `bigint${Math.random()}${Math.random()}:`;
}

/** Parses valid JSON again, with bigints for the integers that a number cannot hold. `parsed` is the result of `JSON.parse(text)`. */
function withExactIntegers(text, parsed) {
  if (text.length < 16 || !LONG_DIGITS.test(text)) {
    return parsed;
  }
  let mark;
  const isRounded = (token) => token.length > 15 && INTEGER.test(token) && !Number.isSafeInteger(Number(token));
  const marked = text.replace(TOKEN, (token) => (isRounded(token) ? `"${(mark ??= marker())}${token}"` : token));
  if (mark === undefined) {
    return parsed;
  }
  return JSON.parse(marked, (_, value) => (typeof value === "string" && value.startsWith(mark) ? BigInt(value.slice(mark.length)) : value));
}

/** Parses JSON with exact integers. `name` is the subject of the error message. */
export function parse(text, name, hasLongDigits = true) {
  let parsed;
  try {
    parsed = JSON.parse(text);
  } catch (error) {
    throw new Error(`${name} is not JSON: ${error.message}`);
  }
  return hasLongDigits ? withExactIntegers(text, parsed) : parsed;
}

/** Set once `stringify` has written a bigint. Until then, its results need no search for long integers. */
export let hasWrittenBigint = false;

/** Like `JSON.stringify`, but a bigint becomes a JSON number. */
export function stringify(value) {
  try {
    return JSON.stringify(value);
  } catch (error) {
    if (!(error instanceof TypeError)) {
      throw error;
    }
    hasWrittenBigint = true;
    const mark = marker();
    const [first, ...rest] = JSON.stringify(value, (_, item) => (typeof item === "bigint" ? `${mark}${item}` : item)).split(`"${mark}`);
    return first + rest.map((part) => part.replace('"', "")).join("");
  }
}
