/**
 * Input of a function: a packed batch, read in place. `wit/transform-2.0.0/transform.wit` describes the format.
 */
import { context } from "./context.js";
import { parse } from "./json.js";
import { State } from "./state.js";
import { binary, decode } from "./text.js";

const HEADER = 48;
const KEYS_ASCII = 1;
const VALUES_ASCII = 2;
const LONG_DIGITS = 4;
const STATES_ASCII = 8;
const EVENT_TIME = 16;
const STATE_FRACTIONS = 32;
const DEADLINES = 64;
const SECTIONS = 28;
const VERSION = 2;

/** State index of a record without state. */
const NO_STATE = 0xffffffff;

/** A column of byte strings in the batch. */
class Column {
  constructor(bytes, view, first, hasNulls, ascii) {
    this.bytes = bytes;
    this.view = view;
    this.ends = numbers(Uint32Array, view, first);
    this.nulls = hasNulls ? section(view, first + 1) : { at: 0, length: 0 };
    const data = section(view, first + (hasNulls ? 2 : 1));
    this.data = data.at;
    this.length = data.length;
    // All values as one binary string (one character per byte), created by the first call of `text`.
    this.ascii = ascii;
    this.all = undefined;
  }

  isNull(index) {
    return this.nulls.length > 0 && ((this.bytes[this.nulls.at + (index >> 3)] >> (index & 7)) & 1) === 1;
  }

  /** Start of a value in the column's data. */
  start(index) {
    return index === 0 ? 0 : this.ends[index - 1];
  }

  end(index) {
    return this.ends[index];
  }

  get(index) {
    return this.isNull(index) ? null : this.bytes.subarray(this.data + this.start(index), this.data + this.end(index));
  }

  binaryText(index) {
    const bytes = this.get(index);
    return bytes && binary(bytes);
  }

  text(index) {
    if (this.nulls.length > 0 && this.isNull(index)) {
      return null;
    }
    this.all ??= binary(this.bytes.subarray(this.data, this.data + this.length));
    const text = this.all.slice(index === 0 ? 0 : this.ends[index - 1], this.ends[index]);
    return this.ascii ? text : decode(text);
  }
}

function section(view, index) {
  const at = HEADER + index * 8;
  return { at: view.getUint32(at, true), length: view.getUint32(at + 4, true) };
}

/** Returns a section as a typed array. It is aligned: sections start at multiples of 8, and each batch has its own buffer. */
function numbers(type, view, index) {
  const { at, length } = section(view, index);
  return new type(view.buffer, view.byteOffset + at, length / type.BYTES_PER_ELEMENT);
}

/** Records of one call. */
export class Batch {
  constructor(bytes) {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    const version = bytes.length < HEADER ? 0 : view.getUint16(4, true);
    if (bytes.length < HEADER || view.getUint32(0, true) !== 0x4249534d || version !== VERSION || view.getUint16(6, true) < SECTIONS) {
      throw new Error(`the host passed a packed batch of version ${version}; this SDK reads version ${VERSION}`);
    }
    this.view = view;
    this.length = view.getUint32(8, true);
    this.offsets = numbers(BigInt64Array, view, 0);
    this.timestamps = numbers(BigInt64Array, view, 1);
    const flags = view.getUint32(16, true);
    this.keys = new Column(bytes, view, 2, true, (flags & KEYS_ASCII) !== 0);
    this.values = new Column(bytes, view, 5, true, (flags & VALUES_ASCII) !== 0);
    this.hasLongDigits = (flags & LONG_DIGITS) !== 0;
    /** Set if a state may have a number that a double does not keep. */
    this.hasOddStates = (flags & (LONG_DIGITS | STATE_FRACTIONS)) !== 0;
    this.headerEnds = section(view, 8);
    this.headerNames = new Column(bytes, view, 9, false, false);
    this.headerValues = new Column(bytes, view, 11, true, false);
    this.partition = view.getInt32(24, true);
    this.times = numbers(BigInt64Array, view, 25);
    this.watermarks = numbers(BigInt64Array, view, 26);
    this.partitions = numbers(Int32Array, view, 27);
    /** Has 0 for each value without an odd number. Older nodes do not send it, so that all values are searched. */
    this.oddNumbers = view.getUint16(6, true) > SECTIONS ? numbers(Uint8Array, view, 28) : [];
    /** Set once a state has a timer or an expiry. */
    this.hasDeadlines = (flags & DEADLINES) !== 0;
    /** Indexes of the states whose remaining records are left out. */
    this.waiting = new Set();
    this.isEventTime = (flags & EVENT_TIME) !== 0;
    this.topic = decode(binary(numbers(Uint8Array, view, 14)));
    this.source = binary(numbers(Uint8Array, view, 15));
    this.kinds = section(view, 16).length === 0 ? null : numbers(Uint8Array, view, 16);
    this.stateIndexes = numbers(Uint32Array, view, 17);
    this.stateKeys = new Column(bytes, view, 18, false, (flags & STATES_ASCII) !== 0);
    this.stateValues = new Column(bytes, view, 20, true, (flags & STATES_ASCII) !== 0);
    this.stateTimers = numbers(BigInt64Array, view, 23);
    this.stateExpiries = numbers(BigInt64Array, view, 24);
    /** Messages of the failed records, by index. */
    this.failures = new Map();
    /** Each state, or undefined until a record uses it. */
    this.states = Array.from({ length: view.getUint32(20, true) });
  }

  stateIndex(index) {
    return this.stateIndexes[index] ?? NO_STATE;
  }

  /** Returns whether the host must first apply a timer or an expiry of the record's state. It then passes the record again. */
  mustWait(index) {
    const at = this.stateIndex(index);
    if (at === NO_STATE || this.kinds?.[index] === 1) {
      return false;
    }
    const state = this.states[at];
    if (this.failures.size > 0) {
      state?.settle();
    }
    const time = this.times[index];
    const timer = state?.times?.[0] ?? this.stateTimers[at];
    const expiry = state?.times?.[1] ?? this.stateExpiries[at];
    if ((timer >= 0 && timer <= time) || (expiry >= 0 && expiry <= time)) {
      this.waiting.add(at);
    }
    return this.waiting.has(at);
  }

  /** Returns the value that the records of one key share: the index of their state, or their key. Null if there is neither. */
  sequence(index) {
    const state = this.stateIndex(index);
    return state === NO_STATE ? this.keys.binaryText(index) : state;
  }
}

/** One record of a batch. */
export class Record {
  constructor(batch, index) {
    this.batch = batch;
    this.index = index;
  }

  get offset() {
    return this.batch.offsets[this.index];
  }

  get timestamp() {
    return Number(this.batch.timestamps[this.index]);
  }

  get key() {
    return this.batch.keys.get(this.index);
  }

  get value() {
    return this.batch.values.get(this.index);
  }

  get topic() {
    return this.batch.topic;
  }

  get partition() {
    return this.batch.partitions[this.index] ?? this.batch.partition;
  }

  get watermark() {
    const watermark = this.batch.watermarks[this.index];
    return watermark >= 0 ? Number(watermark) : null;
  }

  get idempotencyKey() {
    const { source, partitions } = this.batch;
    return source === "" ? null : `${source}-${partitions.length > 0 ? `${this.partition}-` : ""}${this.offset}`;
  }

  get state() {
    const batch = this.batch;
    const index = batch.stateIndexes[this.index] ?? NO_STATE;
    if (index === NO_STATE) {
      throw new Error(context.state ? "the record is a tombstone, which has no field for --key-by and so no state: check for a null value first" : "the function has no state here; deploy it with --state");
    }
    const state = (batch.states[index] ??= new State(batch, this.index, index));
    if (state.input < this.index) {
      if (batch.failures.size > 0) {
        state.settle();
      }
      state.input = this.index;
      state.oldText = state.text;
      state.oldTimes = state.times;
      state.oldChangedBy = state.changedBy;
    }
    return state;
  }

  toJSON() {
    throw new TypeError("a record has no JSON form: use record.json() or record.text()");
  }

  keyText() {
    return this.batch.keys.text(this.index);
  }

  text() {
    const text = this.batch.values.text(this.index);
    if (text === null) {
      throw new Error("the record has no value");
    }
    return text;
  }

  json() {
    const { batch, index } = this;
    return parse(batch.values.text(index) ?? this.text(), "the value", batch.hasLongDigits, this, batch.oddNumbers[index] !== 0);
  }

  headers() {
    const { headerEnds, view, headerNames, headerValues } = this.batch;
    const found = [];
    if (headerEnds.length > 0) {
      const end = view.getUint32(headerEnds.at + this.index * 4, true);
      for (let at = this.index === 0 ? 0 : view.getUint32(headerEnds.at + (this.index - 1) * 4, true); at < end; at++) {
        found.push([headerNames.text(at), headerValues.get(at)]);
      }
    }
    return found;
  }
}
