/**
 * `setTimeout` and `setInterval`. As in Node.js, a timeout keeps its owner open until it has run or is cleared, unless `unref` is
 * called. The owner is the task of the record that has set it.
 */
import { now, subscribeDuration } from "wasi:clocks/monotonic-clock@0.2.0";

const pending = new Map();
/** Timeouts that have no owner yet. */
const created = [];
let lastId = 0;
let isInBackground = false;

/** Returns the time of the monotonic clock. */
export const nowMs = () => Number(now()) / 1e6;

class Timeout {
  constructor(callback, delay, values, repeats) {
    if (typeof callback !== "function") {
      throw new TypeError(`the callback of a timeout is a ${typeof callback}; expected a function`);
    }
    this.id = ++lastId;
    this.callback = () => callback(...values);
    this.delay = Math.max(Number(delay) || 0, repeats ? 1 : 0);
    this.repeats = repeats;
    this.at = nowMs() + this.delay;
    this.holds = !isInBackground;
    this.task = undefined;
    pending.set(this.id, this);
    created.push(this);
    // With a job, the record gets a task even if it has returned no promise.
    queueMicrotask(() => {});
  }

  unref() {
    if (this.holds && this.task !== undefined) {
      this.task.open--;
    }
    this.holds = false;
    return this;
  }

  run() {
    isInBackground = !this.holds;
    try {
      this.callback();
    } finally {
      isInBackground = false;
      if (this.repeats) {
        this.at = nowMs() + this.delay;
      } else {
        clear(this);
      }
    }
  }

  [Symbol.toPrimitive]() {
    return this.id;
  }
}

function clear(id) {
  pending.get(Number(id))?.unref();
  pending.delete(Number(id));
}

globalThis.setTimeout = (callback, delay, ...values) => new Timeout(callback, delay, values, false);
globalThis.setInterval = (callback, delay, ...values) => new Timeout(callback, delay, values, true);
globalThis.clearTimeout = globalThis.clearInterval = clear;

/** Makes `task` the owner of the new timeouts. Without a task, nothing waits for them. */
export function adoptTimeouts(task) {
  while (created.length > 0) {
    const timeout = created.pop();
    if (task === undefined) {
      timeout.unref();
    } else if (timeout.holds) {
      timeout.task = task;
      task.open++;
    }
  }
}

/** Clears the timeouts that keep `task` open. Returns whether there were any. */
export function clearTimeouts(task) {
  const owned = [...pending.values()].filter((timeout) => timeout.holds && timeout.task === task);
  owned.forEach(clear);
  return owned.length > 0;
}

/** Returns the timeouts that are due, the earliest first. One that is cleared meanwhile is left out. */
export function* dueTimeouts() {
  const time = pending.size > 0 ? nowMs() : 0;
  const due = [...pending.values()].filter((timeout) => timeout.at <= time);
  for (const timeout of due.sort((a, b) => a.at - b.at)) {
    if (pending.has(timeout.id)) {
      yield timeout;
    }
  }
}

/** Queues a job that runs the timeouts that are due. */
export function queueDueTimeouts() {
  if (pending.size > 0) {
    queueMicrotask(() => dueTimeouts().forEach((timeout) => timeout.run()));
  }
}

/** Returns the milliseconds until the next timeout, or Infinity. */
export function untilNextMs() {
  const next = [...pending.values()].reduce((at, timeout) => Math.min(at, timeout.at), Infinity);
  return Math.max(next - nowMs(), 0);
}

/** Returns the milliseconds that have passed. */
export function sleep(ms) {
  const began = nowMs();
  const pollable = subscribeDuration(Math.ceil(ms * 1e6));
  pollable.block();
  pollable[Symbol.dispose]();
  return nowMs() - began;
}
