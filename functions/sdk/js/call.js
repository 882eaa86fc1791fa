/**
 * Runs the records of one batch. A record that waits for a response does not hold up the next one, so that their requests go to the
 * host together. Records with the same key run one after the other.
 */
import { Record } from "./batch.js";
import { requests, send } from "./fetch.js";
import { hint } from "./globals.js";
import { shown } from "./inspect.js";
import { running } from "./json.js";
import { Output, Results } from "./output.js";
import { placeOf } from "./place.js";
import { NEVER_SETTLED, forgetJobs, hasJobs, runJobs } from "./promise.js";
import { takeChanges } from "./state.js";
import { adoptTimeouts, clearTimeouts, dueTimeouts, queueDueTimeouts, sleep, untilNextMs } from "./timeouts.js";

/** No record starts while this many requests wait, which bounds the memory of their responses. */
const REQUESTS_MAX = 256;
/** Maximum time for which one record waits for timeouts. */
const SLEEP_MS_MAX = 10_000;
const SLEEPS_TOO_LONG = `a timeout or an interval would keep the record waiting for more than ${SLEEP_MS_MAX} ms; clear it, or set a timer with record.state.setTimerIn(..)`;

/** Returns the message of a thrown value. */
export function messageOf(error) {
  return error instanceof Error ? `${error.message}${hint(error)}${placeOf(error)}` : shown(error);
}

/**
 * Throws an error for a return value of `process`, which would be lost. False and null are allowed, because filters may end with
 * `condition && out.keep()`.
 */
function checkReturned(returned) {
  if (returned !== undefined && returned !== null && returned !== false) {
    const kind = typeof returned.next === "function" ? "a generator, which nothing runs" : `a value (${shown(returned).slice(0, 100)}), which goes nowhere`;
    throw new TypeError(`process returned ${kind}: say what becomes of the record by out.json(..), out.value(..), out.row(..) or out.keep()`);
  }
}

function missing(name) {
  return () => {
    throw new TypeError(`the function's module does not export ${name}`);
  };
}

export class Call {
  constructor(module, batch) {
    this.process = module.process ?? missing("process(record, out)");
    this.timer = module.timer ?? missing("timer(timer, out)");
    this.batch = batch;
    this.results = new Results(batch.length, batch.failures);
    /** Records that wait, each with the number of its promises, requests and timeouts that are still open. */
    this.tasks = [];
    /** For the key of each waiting record, the later records with that key. */
    this.queues = new Map();
    /** Requests to send, each with its task. */
    this.requests = [];
  }

  /** Processes all records and returns the packed output. */
  run() {
    const { batch } = this;
    // Timeouts that no record waits for run with the first record.
    queueDueTimeouts();
    for (let index = 0; index < batch.length; index++) {
      if (this.tasks.length === 0) {
        this.start(index);
        continue;
      }
      while (this.requests.length >= REQUESTS_MAX) {
        this.exchange();
      }
      const queue = this.queues.get(batch.sequence(index));
      if (queue === undefined) {
        this.start(index);
      } else {
        queue.push(index);
      }
    }
    while (this.tasks.length > 0) {
      this.exchange();
    }
    // The engine can free the batch before the next one arrives.
    running.record = {};
    return this.results.pack(takeChanges(batch));
  }

  /** Runs a record until it is complete or waits. Returns whether it waits. */
  start(index) {
    const { batch, results } = this;
    if (batch.hasDeadlines && batch.mustWait(index)) {
      return false;
    }
    const record = (running.record = new Record(batch, index));
    let returned;
    try {
      returned = (batch.kinds?.[index] === 1 ? this.timer : this.process)(record, new Output(results, record));
    } catch (error) {
      results.fail(index, messageOf(error));
    }
    return (returned !== undefined || requests.length > 0 || hasJobs()) && this.suspend(record, returned);
  }

  /** Runs the promise callbacks of a record. Returns whether the record still waits afterwards. */
  suspend(record, returned) {
    const task = { record, open: 1, sleptMs: 0 };
    const fail = (error) => this.results.fail(record.index, messageOf(error));
    const settle = (check) => (value) => {
      task.open--;
      try {
        check(value);
      } catch (error) {
        fail(error);
      }
    };
    if (typeof returned?.then === "function") {
      Promise.resolve(returned).then(settle(checkReturned), settle(fail));
    } else {
      settle(checkReturned)(returned);
    }
    this.resume(task);
    if (task.open === 0) {
      return false;
    }
    this.tasks.push(task);
    const sequence = this.batch.sequence(record.index);
    if (sequence !== null && !this.queues.has(sequence)) {
      this.queues.set(sequence, []);
    }
    return true;
  }

  /** Runs the pending callbacks. Their requests, timeouts and unhandled errors belong to `task`. */
  resume(task) {
    running.record = task.record;
    try {
      runJobs();
    } catch (error) {
      forgetJobs();
      this.results.fail(task.record.index, messageOf(error));
    }
    adoptTimeouts(task);
    for (const request of requests.splice(0)) {
      task.open++;
      this.requests.push({ ...request, task });
    }
  }

  /** Sends the waiting requests or waits for a timeout, and continues the records that can. */
  exchange() {
    if (this.requests.length > 0) {
      send(this.requests.splice(0), ({ task }) => {
        task.open--;
        this.resume(task);
      });
    } else if (this.tasks.every((task) => task.open > 0)) {
      this.wait();
    }
    const complete = this.tasks.filter((task) => task.open === 0);
    this.tasks = this.tasks.filter((task) => task.open > 0);
    for (const { record } of complete) {
      this.startQueued(this.batch.sequence(record.index));
    }
  }

  /** Runs the next timeouts, or fails the records that can't wait for them. */
  wait() {
    const ms = untilNextMs();
    const late = this.tasks.filter((task) => task.sleptMs + ms > SLEEP_MS_MAX);
    for (const task of late) {
      this.results.fail(task.record.index, clearTimeouts(task) ? SLEEPS_TOO_LONG : NEVER_SETTLED);
      task.open = 0;
    }
    if (late.length > 0) {
      return;
    }
    const sleptMs = sleep(ms);
    this.tasks.forEach((task) => (task.sleptMs += sleptMs));
    for (const timeout of dueTimeouts()) {
      const task = timeout.holds ? timeout.task : this.tasks[0];
      queueMicrotask(() => timeout.run());
      this.resume(task);
    }
  }

  startQueued(sequence) {
    const queue = this.queues.get(sequence) ?? [];
    while (queue.length > 0) {
      if (this.start(queue.shift())) {
        return;
      }
    }
    this.queues.delete(sequence);
  }
}
