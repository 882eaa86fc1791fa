// Ends the script of an SQL function with a body. The body sees each top-level name, so there are few.
import { stringify as __stringify } from "millstream";

/** Returns the `process` that calls `body` with the members of a record, and writes its result as JSON. */
function __sqlFunction(body, parameters, returns) {
  // A Date has no microseconds, so an argument that is returned unchanged gets its text back.
  const dates = new WeakMap();
  const readers = {
    float: Number,
    bytes: (hex) => Uint8Array.from({ length: hex.length / 2 }, (_, at) => parseInt(hex.slice(2 * at, 2 * at + 2), 16)),
    date(text) {
      const date = new Date(/T[\d:.]+$/.test(text) ? `${text}Z` : text);
      dates.set(date, { time: date.getTime(), text });
      return date;
    },
  };
  const writers = {
    float: (value) => (typeof value === "number" && !Number.isFinite(value) ? `${value}` : value),
    text(value) {
      if (value instanceof Date) return value.toISOString();
      return typeof value === "object" ? __stringify(value) : String(value);
    },
    bytes(value) {
      const bytes = typeof value === "string" ? new TextEncoder().encode(value) : value;
      if (!(bytes instanceof Uint8Array)) throw mismatch(value, "a Uint8Array or a string");
      return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
    },
    date(value) {
      if (typeof value === "string") return value;
      if (!(value instanceof Date)) throw mismatch(value, "a Date or a string");
      const argument = dates.get(value);
      return Object.is(argument?.time, value.getTime()) ? argument.text : value.toISOString();
    },
  };

  function mismatch(value, expected) {
    return new TypeError(`its result has a value of the type ${value?.constructor?.name ?? value}; expected ${expected}`);
  }

  function convert(value, type, converters) {
    if (value === null || value === undefined) return null;
    if (typeof type === "string") return type in converters ? converters[type](value) : value;
    return Array.from(items(value), (item) => convert(item, type[0], converters));
  }

  function items(value) {
    if (typeof value !== "object" || !value[Symbol.iterator]) throw mismatch(value, "an array");
    return value;
  }

  // SQL folds the names of columns to lower case.
  function member(row, name) {
    return row[name in row ? name : Object.keys(row).find((key) => key.toLowerCase() === name)];
  }

  function write(result, out) {
    if (result === null || result === undefined) return;
    if (!returns.columns) return out.json(convert(result, returns, writers));
    for (const row of items(result)) {
      if (typeof row !== "object" || row === null || Array.isArray(row)) throw mismatch(row, "an object for each row");
      out.json(Object.fromEntries(returns.columns.map(([name, type]) => [name, convert(member(row, name), type, writers)])));
    }
  }

  // A thrown error would name a line of this adapter.
  function finish(result, out) {
    try {
      write(result, out);
    } catch (error) {
      out.fail(error.message);
    }
  }

  return (record, out) => {
    let row;
    try {
      row = record.json();
    } catch (error) {
      return out.fail(error.message);
    }
    const result = body(...parameters.map(([name, type]) => convert(row[name], type, readers)));
    return result instanceof Promise ? result.then((value) => finish(value, out)) : finish(result, out);
  };
}
