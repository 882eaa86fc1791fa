/** Keyed state. Each record works on its own copy, which replaces that of the batch if the record succeeds. */
import { hasWrittenBigint, parse } from "./json.js";
import { checkedJson, checkedTimestamp } from "./output.js";

const NONE = -1;

export class State {
  constructor(batch, input, index) {
    const earlier = batch.changes[index];
    this.batch = batch;
    this.input = input;
    this.index = index;
    this.isChanged = false;
    if (earlier === undefined) {
      this.text = batch.stateValues.text(index);
      this.due = Number(batch.stateTimers[index]);
      this.expiry = Number(batch.stateExpiries[index]);
    } else {
      this.text = earlier.text;
      this.due = earlier.due;
      this.expiry = earlier.expiry;
    }
  }

  get key() {
    return this.batch.stateKeys.text(this.index);
  }

  get timer() {
    return this.due < 0 ? null : this.due;
  }

  get() {
    return this.text === null ? undefined : parse(this.text, "the state", this.batch.hasLongDigits || hasWrittenBigint);
  }

  set(value) {
    this.text = checkedJson(value, "state.set");
    this.isChanged = true;
  }

  delete() {
    this.text = null;
    this.expiry = NONE;
    this.clearTimer();
  }

  setTimer(time) {
    this.due = checkedTimestamp(time);
    this.isChanged = true;
  }

  setTimerIn(milliseconds) {
    this.setTimer(this.after(milliseconds));
  }

  clearTimer() {
    this.due = NONE;
    this.isChanged = true;
  }

  expireAt(time) {
    this.expiry = checkedTimestamp(time);
    this.isChanged = true;
  }

  expireIn(milliseconds) {
    this.expireAt(this.after(milliseconds));
  }

  after(milliseconds) {
    const { batch } = this;
    return (batch.isEventTime ? Number(batch.timestamps[this.input]) : batch.time) + Math.ceil(milliseconds);
  }

  toJSON() {
    throw new TypeError("a state has no JSON form: use state.get()");
  }
}
