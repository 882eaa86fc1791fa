/**
 * Output of a function: the result of each record in a batch.
 *
 * This is the hot path, and every operation takes QuickJS about 100 ns. A row with only a new value is therefore stored as one
 * number and one text, and all other properties only for the rows that have them.
 */
import { context, indexOf } from "./context.js";
import { shown } from "./inspect.js";
import { stringify } from "./json.js";
import { latin1, utf8 } from "./text.js";

const SECTIONS = 27;
const HEADER = 32;
const KEY = 1;
const VALUE = 2;
const HEADERS = 4;
const TIMESTAMP = 8;
const VALUE_ONLY = KEY | HEADERS | TIMESTAMP;
const KEYS_LATIN1 = 1;
const VALUES_LATIN1 = 2;
const STATES_LATIN1 = 4;

function isContent(value) {
  return typeof value === "string" || value === null || value instanceof Uint8Array;
}

/** Checks a key or value. Bytes are copied, because the function may change them before the batch is packed. */
function checked(value) {
  if (!isContent(value)) {
    throw new TypeError(`expected text, bytes (a Uint8Array) or null, got ${value === undefined ? "undefined" : typeof value}`);
  }
  return value instanceof Uint8Array ? new Uint8Array(value) : value;
}

function checkedTopic(topic) {
  if (typeof topic === "string") {
    return indexOf(context.outputs, topic, "output", "--to");
  }
  if (!Number.isInteger(topic) || topic < 0 || topic > 0xffff) {
    throw new TypeError(`the topic is ${JSON.stringify(topic)}; expected the name of an output topic, or its index starting at 0`);
  }
  return topic;
}

/** Types whose content `JSON.stringify` leaves out or garbles. */
const WITHOUT_JSON = [Map, Set, Uint8Array, ArrayBuffer];
const ROW_FIELDS = ["topic", "key", "value", "json", "headers", "timestamp"];
/** A bound native function is faster than a closure. */
const isRowField = Set.prototype.has.bind(new Set(ROW_FIELDS));

/** Returns a value as JSON. `caller` is the subject of the error message. */
function checkedJson(value, caller, record) {
  const text = value?.constructor !== Object && WITHOUT_JSON.some((type) => value instanceof type) ? undefined : stringify(value, record);
  if (text === undefined) {
    const found = value === undefined ? value : `a ${value[Symbol.toStringTag] ?? typeof value}`;
    throw new TypeError(`${caller} got ${found}, which has no JSON form; expected plain data`);
  }
  return text;
}

/** Checks the argument of `row`. With a mistyped field, the record would get the input's content in its place. */
function checkRow(row) {
  const isRow = typeof row === "object" && row !== null && !Array.isArray(row) && !ArrayBuffer.isView(row) && typeof row.then !== "function";
  const unknown = isRow ? Object.keys(row).find((name) => !isRowField(name)) : undefined;
  if (!isRow || unknown !== undefined) {
    const found = isRow ? `the field "${unknown}"` : shown(row).slice(0, 100);
    throw new TypeError(`out.row got ${found}; expected an object with some of ${ROW_FIELDS.join(", ")}. out.json(..) writes an object as the value`);
  }
}

function checkedHeader(header) {
  if (!Array.isArray(header) || header.length !== 2 || typeof header[0] !== "string") {
    throw new TypeError(`a header is ${shown(header).slice(0, 100)}; expected a pair [name, value]`);
  }
  return [header[0], checked(header[1])];
}

/** Returns a point in time as milliseconds. */
export function checkedTimestamp(timestamp) {
  const time = timestamp instanceof Date || typeof timestamp === "bigint" ? Number(timestamp) : timestamp;
  if (!Number.isSafeInteger(time) || time < 0) {
    throw new TypeError(`the timestamp is ${typeof time === "string" ? JSON.stringify(time) : shown(time)}; expected whole milliseconds since 1970`);
  }
  return time;
}

/** Builds a column of texts and byte strings: end positions, indexes of nulls, and data as a list of byte strings. */
function column(parts, texts) {
  const ends = new Uint32Array(parts.length);
  if (texts) {
    const data = latin1(parts.join(""));
    if (data !== undefined) {
      let end = 0;
      for (let at = 0; at < parts.length; at++) {
        ends[at] = end += parts[at].length;
      }
      return { ends, nulls: [], data: [data], length: end, latin1: true };
    }
  }
  const [nulls, data] = [[], []];
  let end = 0;
  parts.forEach((part, at) => {
    if (part === null) {
      nulls.push(at);
    } else {
      const bytes = typeof part === "string" ? utf8(part) : part;
      data.push(bytes);
      end += bytes.length;
    }
    ends[at] = end;
  });
  return { ends, nulls, data, length: end, latin1: false };
}

/** Gives a column an element for each row, unless it is empty. */
function filled(elements, rows, absent) {
  const isComplete = elements.length === 0 || (elements.length === rows.length && !elements.includes(undefined));
  return isComplete ? elements : rows.map((_, at) => (elements[at] === undefined ? absent : elements[at]));
}

/** Output of one record. */
export class Output {
  constructor(results, record) {
    this.results = results;
    this.record = record;
  }

  /** Forwards the record unchanged to the output topic with this name or index. */
  keep(topic = 0) {
    const { results } = this;
    const input = this.record.index;
    const index = topic === 0 ? 0 : checkedTopic(topic);
    // The packed batch keeps a record once, before its rows, and has one byte for its topic. Anything else needs a row.
    if (input <= results.last || index > 0xff) {
      this.row({ topic: index });
    } else {
      results.last = input;
      results.routed ||= index !== 0;
      results.kept.push(input);
      results.keptTopics.push(index);
    }
  }

  /** Forwards the record with a new value (text, bytes or null) to the first output topic. */
  value(value, surplus) {
    if (surplus !== undefined) {
      throw new TypeError("out.value and out.json take one argument; out.row({ topic, key, value }) sets the topic or the key");
    }
    const { results } = this;
    const input = this.record.index;
    if (typeof value !== "string") {
      value = checked(value);
      results.hasTextValues = false;
    }
    if (input < results.last) {
      results.isSorted = false;
    } else {
      results.last = input;
    }
    results.values.push(value);
    results.inputs.push(input);
  }

  /** Forwards the record with `value` as JSON to the first output topic. */
  json(value, surplus) {
    this.value(checkedJson(value, "out.json", this.record), surplus);
  }

  /** Writes a record. Key, value, headers and timestamp are copied from the input if they are omitted. */
  row(fields) {
    if (fields?.constructor !== Object || !Object.keys(fields).every(isRowField)) {
      checkRow(fields);
    }
    const { results } = this;
    const { topic = 0, key, headers, timestamp } = fields;
    const value = "json" in fields ? checkedJson(fields.json, "out.row", this.record) : fields.value;
    const own = headers === undefined ? undefined : [...headers].map(checkedHeader);
    const time = timestamp === undefined ? undefined : checkedTimestamp(timestamp);
    const index = topic === 0 ? 0 : checkedTopic(topic);
    const ownKey = typeof key === "string" || key === undefined ? key : checked(key);
    const at = results.inputs.length;
    // This is the last step that can throw. A function that catches the error must not leave a part of a row behind.
    this.value(value === undefined ? "" : value);
    let inherits = value === undefined ? VALUE_ONLY | VALUE : VALUE_ONLY;
    if (key !== undefined) {
      inherits ^= KEY;
      results.keys[at] = ownKey;
      results.hasTextKeys &&= typeof key === "string";
    }
    if (own !== undefined) {
      inherits ^= HEADERS;
      results.headers[at] = own;
    }
    if (time !== undefined) {
      inherits ^= TIMESTAMP;
      results.timestamps[at] = BigInt(time);
    }
    results.topics[at] = index;
    results.inherits[at] = inherits;
  }

  /** Reports that the record cannot be processed, and why. Its output and its change of state are discarded. */
  fail(message) {
    this.results.fail(this.record.index, String(message));
  }
}

/** Results of the records in a batch. */
export class Results {
  constructor(records, failures) {
    this.records = records;
    /** Messages by input. */
    this.failures = failures;
    this.kept = [];
    this.keptTopics = [];
    this.routed = false;
    this.inputs = [];
    this.values = [];
    /** These columns have holes for the rows that do not set them. */
    this.topics = [];
    this.inherits = [];
    this.keys = [];
    this.headers = [];
    this.timestamps = [];
    this.hasTextKeys = this.hasTextValues = true;
    /** Highest input that has output. */
    this.last = -1;
    this.isSorted = true;
  }

  fail(input, message) {
    if (!this.failures.has(input)) {
      this.failures.set(input, message);
    }
  }

  /** Removes the output of failed records, and sorts the rows by input. */
  normalize() {
    const { failures, inputs, kept } = this;
    const order = [...inputs.keys()].filter((at) => !failures.has(inputs[at])).sort((a, b) => inputs[a] - inputs[b] || a - b);
    for (const name of ["inputs", "values", "topics", "inherits", "keys", "headers", "timestamps"]) {
      const elements = this[name];
      this[name] = elements.length === 0 ? elements : order.map((at) => elements[at]);
    }
    this.keptTopics = this.keptTopics.filter((_, at) => !failures.has(kept[at]));
    this.kept = kept.filter((input) => !failures.has(input));
  }

  /** Returns the output and the changed states as a packed batch. */
  pack(states) {
    if (!this.isSorted || this.failures.size > 0) {
      this.normalize();
    }
    const rows = filled(this.headers, this.inputs, []);
    const headers = rows.flat();
    const writer = new Writer([this.records, this.inputs.length, headers.length, this.failures.size, 0, states.texts.length]);
    writer.verdicts(this);
    writer.rows(this);
    writer.headers(rows, headers);
    writer.states(states);
    return writer.bytes.subarray(0, writer.length);
  }
}

/** Writes the packed batch, section by section. */
class Writer {
  constructor(counts) {
    this.bytes = new Uint8Array(1 << 16);
    this.view = new DataView(this.bytes.buffer);
    this.length = HEADER + SECTIONS * 8;
    this.at = HEADER;
    this.view.setUint32(0, 0x424f534d, true);
    this.view.setUint32(4, 2 | (SECTIONS << 16), true);
    counts.forEach((count, at) => this.view.setUint32(8 + at * 4, count, true));
  }

  /** Starts a section of `length` bytes and returns the position of its content. */
  section(length) {
    const start = (this.length + 7) & ~7;
    if (start + length > this.bytes.length) {
      const grown = new Uint8Array(Math.max(start + length + 4096, this.bytes.length * 2));
      grown.set(this.bytes.subarray(0, this.length));
      this.bytes = grown;
      this.view = new DataView(grown.buffer);
    }
    this.length = start + length;
    this.view.setUint32(this.at, start, true);
    this.view.setUint32(this.at + 4, length, true);
    this.at += 8;
    return start;
  }

  words(numbers) {
    const start = this.section(numbers.length * 4);
    new Uint32Array(this.bytes.buffer, start, numbers.length).set(numbers);
  }

  bitmap(set, elements) {
    const start = this.section(set.length === 0 ? 0 : (elements + 7) >> 3);
    for (const index of set) {
      this.bytes[start + (index >> 3)] |= 1 << (index & 7);
    }
  }

  column({ ends, nulls, data, length }, withNulls = true) {
    this.words(ends);
    if (withNulls) {
      this.bitmap(nulls, ends.length);
    }
    let at = this.section(length);
    for (const part of data) {
      this.bytes.set(part, at);
      at += part.length;
    }
  }

  verdicts(output) {
    this.bitmap(output.kept, output.records);
    const topics = this.section(output.routed ? output.records : 0);
    if (output.routed) {
      output.kept.forEach((input, at) => (this.bytes[topics + input] = output.keptTopics[at]));
    }
    const failed = [...output.failures.keys()].sort((a, b) => a - b);
    this.bitmap(failed, output.records);
    // Error messages and header names are always UTF-8, never Latin-1.
    this.column(column(failed.map((input) => output.failures.get(input)), false), false);
  }

  rows(output) {
    const { inputs } = output;
    this.words(inputs);
    this.shorts(filled(output.topics, inputs, 0));
    const inherits = filled(output.inherits, inputs, VALUE_ONLY);
    // A new section can replace `this.bytes`.
    const start = this.section(inherits.length);
    this.bytes.set(inherits, start);
    this.longs(filled(output.timestamps, inputs, 0n));
    const packedKeys = column(filled(output.keys, inputs, ""), output.hasTextKeys);
    this.column(packedKeys);
    const packedValues = column(output.values, output.hasTextValues);
    this.column(packedValues);
    this.view.setUint32(24, (packedKeys.latin1 ? KEYS_LATIN1 : 0) | (packedValues.latin1 ? VALUES_LATIN1 : 0), true);
  }

  states({ indexes, texts, timers, expiries }) {
    this.words(indexes);
    const values = column(texts, !texts.includes(null));
    this.column(values);
    this.bytes[24] |= values.latin1 ? STATES_LATIN1 : 0;
    this.longs(timers);
    this.longs(expiries);
  }

  shorts(numbers) {
    const start = this.section(numbers.length * 2);
    new Uint16Array(this.bytes.buffer, start, numbers.length).set(numbers);
  }

  longs(numbers) {
    const start = this.section(numbers.length * 8);
    new BigInt64Array(this.bytes.buffer, start, numbers.length).set(numbers);
  }

  headers(rows, headers) {
    let end = 0;
    this.words(headers.length === 0 ? [] : rows.map((row) => (end += row.length)));
    this.column(column(headers.map(([name]) => name), false), false);
    this.column(column(headers.map(([, value]) => value), false));
  }
}
