/** Formats values for `console` and error messages. */
import { decodeLeniently, isRecord } from "host";
import { placeOf } from "./stack.js";

const DEPTH_MAX = 4;
const ITEMS_MAX = 100;

/** Returns text unchanged, and every other value in JavaScript syntax. */
export function shown(value) {
  return typeof value === "string" ? value : inspect(value);
}

/** Formats a value in JavaScript syntax. Deep and long values are truncated. */
export function inspect(value, depth = 0, above = []) {
  switch (typeof value) {
    case "string":
      return JSON.stringify(value);
    case "bigint":
      return `${value}n`;
    case "function":
      return `[${value.constructor?.name ?? "Function"}: ${value.name || "(anonymous)"}]`;
    case "object":
      return value === null ? "null" : object(value, depth, above);
    default:
      return Object.is(value, -0) ? "-0" : String(value);
  }
}

function object(value, depth, above) {
  if (value instanceof Error) {
    return `${value}${placeOf(value)}${value.cause === undefined ? "" : ` (cause: ${shown(value.cause)})`}`;
  }
  if (value instanceof Date) {
    return Number.isNaN(value.getTime()) ? "Invalid Date" : value.toISOString();
  }
  if (value instanceof RegExp) {
    return String(value);
  }
  if (isRecord(value)) {
    const { topic, partition, offset, timestamp } = value;
    const text = (bytes) => bytes && decodeLeniently(bytes);
    return `Record ${inspect({ topic, partition, offset, timestamp, key: text(value.key), value: text(value.value) })}`;
  }
  if (above.includes(value)) {
    return "[Circular]";
  }
  const name = value.constructor?.name ?? "";
  if (depth >= DEPTH_MAX) {
    return Array.isArray(value) ? "[Array]" : `[${name || "Object"}]`;
  }
  const inner = (item) => inspect(item, depth + 1, [...above, value]);
  if (Array.isArray(value)) {
    return `[${listed(value, inner)}]`;
  }
  if (ArrayBuffer.isView(value) && !(value instanceof DataView)) {
    return `${name}(${value.length}) [${listed(value, inner)}]`;
  }
  if (value instanceof Map) {
    return `Map(${value.size}) {${listed(value, ([key, item]) => `${inner(key)} => ${inner(item)}`)}}`;
  }
  if (value instanceof Set) {
    return `Set(${value.size}) {${listed(value, inner)}}`;
  }
  const key = (text) => (/^[A-Za-z_$][\w$]*$/.test(text) ? text : JSON.stringify(text));
  const fields = listed(keys(value), (field) => `${key(field)}: ${inner(value[field])}`);
  return `${name === "Object" || name === "" ? "" : `${name} `}{${fields}}`;
}

/** `out` and a state refuse to list their keys. */
function keys(value) {
  try {
    return Object.keys(value);
  } catch {
    return [];
  }
}

function listed(items, shown) {
  const texts = [];
  for (const item of items) {
    if (texts.length === ITEMS_MAX) {
      texts.push("...");
      break;
    }
    texts.push(shown(item));
  }
  return texts.join(", ");
}

/** Formats the arguments of `console.log`, with format specifiers such as `%s`. */
export function format(values) {
  if (typeof values[0] !== "string" || !values[0].includes("%")) {
    return values.map(shown).join(" ");
  }
  const rest = values.slice(1);
  const filled = values[0].replace(/%[sdifjoOc%]/g, (mark) => {
    if (mark === "%%") {
      return "%";
    }
    if (rest.length === 0) {
      return mark;
    }
    const value = rest.shift();
    switch (mark) {
      case "%s":
        return shown(value);
      case "%d":
        return String(Number(value));
      case "%i":
        return String(Number.parseInt(value, 10));
      case "%f":
        return String(Number.parseFloat(value));
      case "%j":
        return JSON.stringify(value);
      case "%c":
        return "";
      default:
        return inspect(value);
    }
  });
  return [filled, ...rest.map(shown)].join(" ");
}
