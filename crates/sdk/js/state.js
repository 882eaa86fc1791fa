/**
 * Keyed state. The records of a key run one after the other and share one object, because creating it takes QuickJS a microsecond.
 * Each record notes what it found, which is restored if it fails.
 */
import { hasWrittenBigint, parse } from "./json.js";
import { checkedJson, checkedTimestamp } from "./output.js";

const NONE = -1;

export class State {
  constructor(batch, input, index) {
    this.batch = batch;
    /** Latest record that has used the state. */
    this.input = input;
    this.index = index;
    /** Value and `[timer, expiry]`. Each is undefined until it is changed. */
    this.text = this.times = this.oldText = this.oldTimes = undefined;
  }

  /** Undoes the changes of the latest record if it has failed. */
  settle() {
    if (this.batch.failures.has(this.input)) {
      this.text = this.oldText;
      this.times = this.oldTimes;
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
    return text === null ? undefined : parse(text, "the state", this.batch.hasLongDigits || hasWrittenBigint);
  }

  set(value) {
    this.text = checkedJson(value, "state.set");
  }

  delete() {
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
  }

  currentText() {
    return this.text === undefined ? this.batch.stateValues.text(this.index) : this.text;
  }

  currentTimes() {
    return this.times ?? [Number(this.batch.stateTimers[this.index]), Number(this.batch.stateExpiries[this.index])];
  }

  after(milliseconds) {
    const { batch } = this;
    return (batch.isEventTime ? Number(batch.timestamps[this.input]) : batch.time) + Math.ceil(milliseconds);
  }

  toJSON() {
    throw new TypeError("a state has no JSON form: use state.get()");
  }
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
      indexes[at] = index;
      texts[at] = state.text;
      timers[at] = times ? BigInt(times[0]) : batch.stateTimers[index];
      expiries[at++] = times ? BigInt(times[1]) : batch.stateExpiries[index];
    }
  }
  return { indexes, texts, timers, expiries };
}
