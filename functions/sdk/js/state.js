/**
 * Keyed state. The records of a key run one after the other and share one object, because creating it takes QuickJS a microsecond.
 * Each record notes what it found, which is restored if it fails.
 */
import { digitsOf } from "./digits.js";
import { shown } from "./inspect.js";
import { parse, running } from "./json.js";
import { checkedTimestamp } from "./output.js";

const NONE = -1;
/** Maximum depth of a value, which also ends a cycle. */
const DEPTH_MAX = 128;
const OBJECT = Object.prototype;
const { getPrototypeOf, keys, values } = Object;
const { isSafeInteger } = Number;

export class State {
  constructor(batch, input, index) {
    this.batch = batch;
    /** Latest record that has used the state. */
    this.input = input;
    this.index = index;
    /** Value and `[timer, expiry]`. Each is undefined until it is changed. */
    this.text = this.times = this.oldText = this.oldTimes = undefined;
    /** Latest record that has changed the state. */
    this.changedBy = this.oldChangedBy = 0;
  }

  /** Undoes the changes of the latest record if it has failed. */
  settle() {
    if (this.batch.failures.has(this.input)) {
      this.text = this.oldText;
      this.times = this.oldTimes;
      this.changedBy = this.oldChangedBy;
    }
  }

  get key() {
    return (this._key ??= this.batch.stateKeys.text(this.index));
  }

  get timer() {
    const due = this.currentTimes()[0];
    return due < 0 ? null : due;
  }

  get() {
    const text = this.text ?? this.currentText();
    if (text === null) {
      return undefined;
    }
    return this.batch.hasOddStates ? parse(text, "the state") : parse(text, "the state", false, null);
  }

  set(value) {
    const digits = running.record.unsearched && digitsOf(running.record);
    if ((isFlat(value) || check(value, 0)) && digits === undefined) {
      this.text = JSON.stringify(value);
    } else {
      this.text = digits ? digits.stringify(value, exactNumber) : JSON.stringify(value, exactNumber);
      this.batch.hasOddStates = true;
    }
    this.changedBy = this.input;
  }

  delete() {
    this.changedBy = this.input;
    this.text = null;
    this.times = [NONE, NONE];
  }

  setTimer(time) {
    this.setTimes(checkedTimestamp(time), this.currentTimes()[1]);
  }

  setTimerIn(milliseconds) {
    this.setTimer(this.after(milliseconds));
  }

  clearTimer() {
    this.setTimes(NONE, this.currentTimes()[1]);
  }

  expireAt(time) {
    this.setTimes(this.currentTimes()[0], checkedTimestamp(time));
  }

  expireIn(milliseconds) {
    this.expireAt(this.after(milliseconds));
  }

  setTimes(due, expiry) {
    // A changed state includes its value.
    this.text = this.currentText();
    this.times = [due, expiry];
    this.changedBy = this.input;
    this.batch.hasDeadlines = true;
  }

  currentText() {
    return this.text === undefined ? this.batch.stateValues.text(this.index) : this.text;
  }

  currentTimes() {
    return this.times ?? [Number(this.batch.stateTimers[this.index]), Number(this.batch.stateExpiries[this.index])];
  }

  after(milliseconds) {
    const { batch } = this;
    return Number((batch.isEventTime ? batch.timestamps : batch.times)[this.input]) + Math.ceil(milliseconds);
  }

  toJSON() {
    throw new TypeError("a state has no JSON form: use state.get()");
  }
}

/** Returns whether a value is an object of integers other than 0, such as counts and times. Native calls make this faster than `check`. */
function isFlat(value) {
  if (value?.__proto__ !== OBJECT) {
    return false;
  }
  const items = values(value);
  return items.every(isSafeInteger) && !items.includes(0);
}

/**
 * Throws unless `get` can return the value as it is. Returns false if it has a number that needs `exactNumber`. `key` names the value
 * in its object.
 */
function check(value, depth, key) {
  const type = typeof value;
  if (type === "object" && value !== null) {
    const prototype = getPrototypeOf(value);
    if (prototype !== OBJECT && prototype !== null && !(prototype === Array.prototype && keys(value).length === value.length)) {
      refuse(value, key, "plain objects and arrays without holes: convert it, for example with getTime() or Object.fromEntries(..)");
    }
    if (depth === DEPTH_MAX) {
      refuse(value, key, `at most ${DEPTH_MAX} levels, and no cycle`);
    }
    let isPlain = true;
    for (const name of keys(value)) {
      const item = value[name];
      if (typeof item !== "string" && !check(item, depth + 1, name)) {
        isPlain = false;
      }
    }
    return isPlain;
  }
  if (type === "number") {
    return value === 0 ? 1 / value > 0 : value > -9e15 && value < 9e15;
  }
  if (type === "bigint") {
    return Number.isSafeInteger(Number(value)) && refuse(value, key, "a bigint beyond 2^53: convert it with Number(..) or String(..)");
  }
  return type === "string" || type === "boolean" || value === null || refuse(value, key, "JSON data: use null for a missing value");
}

/** Writes the numbers that `JSON.stringify` would change, or that would be read as bigints. */
function exactNumber(key, item) {
  if (typeof item === "bigint") {
    return JSON.rawJSON(`${item}`);
  }
  if (typeof item !== "number" || (Math.abs(item) <= Number.MAX_SAFE_INTEGER && !Object.is(item, -0))) {
    return item;
  }
  return Number.isFinite(item) ? JSON.rawJSON(item === 0 ? "-0" : item.toExponential()) : refuse(item, key, "a finite number: look for a missing field in the calculation");
}

function refuse(value, key, expected) {
  const kind = typeof value === "object" ? ` (${value.constructor?.name || "of a class"})` : "";
  const found = `${shown(value).slice(0, 100)}${kind}${key ? ` in "${key}"` : ""}`;
  throw new TypeError(`state.set got ${found}, which would not come back as it is; expected ${expected}`);
}

/** Returns the changed states of a batch as columns. */
export function takeChanges(batch) {
  const [indexes, texts, timers, expiries] = [[], [], [], []];
  const hasFailures = batch.failures.size > 0;
  // The states refer to the batch. Without this cycle, the engine frees the batch at once.
  const states = batch.states.splice(0);
  for (let index = 0, at = 0; index < states.length; index++) {
    const state = states[index];
    if (hasFailures) {
      state?.settle();
    }
    if (state?.text !== undefined) {
      const times = state.times;
      indexes[2 * at] = index;
      indexes[2 * at + 1] = state.changedBy;
      texts[at] = state.text;
      timers[at] = times ? BigInt(times[0]) : batch.stateTimers[index];
      expiries[at++] = times ? BigInt(times[1]) : batch.stateExpiries[index];
    }
  }
  return { indexes, texts, timers, expiries };
}
