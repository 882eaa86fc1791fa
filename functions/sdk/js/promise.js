/**
 * Promises whose callbacks are run by the SDK before `process` completes a record. A component has no event loop, so the engine
 * never runs the callbacks of its own promises, and the code after an `await` would be lost. The build turns async functions into
 * generators over `Promise`, which is this class.
 */

const [PENDING, FULFILLED, REJECTED] = [0, 1, 2];

/** Message for a promise that nothing can settle. */
export const NEVER_SETTLED = "it waits for something that never comes: a function can wait only for fetch and setTimeout, and only in process or timer";

let jobs = [];
/** Rejected promises without a handler. */
let unhandled = [];

class SyncPromise {
  constructor(executor) {
    if (typeof executor !== "function") {
      throw new TypeError("a Promise needs a function (resolve, reject)");
    }
    this._state = PENDING;
    this._value = undefined;
    this._reactions = [];
    const { resolve, reject } = resolvers(this);
    try {
      executor(resolve, reject);
    } catch (error) {
      reject(error);
    }
  }

  then(onFulfilled, onRejected) {
    const next = this.constructor.withResolvers();
    const react = () => {
      const handler = this._state === FULFILLED ? onFulfilled : onRejected;
      if (typeof handler !== "function") {
        (this._state === FULFILLED ? next.resolve : next.reject)(this._value);
        return;
      }
      try {
        next.resolve(handler(this._value));
      } catch (error) {
        next.reject(error);
      }
    };
    unhandled = unhandled.filter((promise) => promise !== this);
    if (this._state === PENDING) {
      this._reactions.push(react);
    } else {
      jobs.push(react);
    }
    return next.promise;
  }

  catch(onRejected) {
    return this.then(undefined, onRejected);
  }

  finally(onFinally) {
    if (typeof onFinally !== "function") {
      return this.then(onFinally, onFinally);
    }
    const type = this.constructor;
    return this.then(
      (value) => type.resolve(onFinally()).then(() => value),
      (error) =>
        type.resolve(onFinally()).then(() => {
          throw error;
        }),
    );
  }

  toJSON() {
    throw new TypeError("a Promise has no JSON form: await it first");
  }

  get [Symbol.toStringTag]() {
    return "Promise";
  }

  static get [Symbol.species]() {
    return this;
  }

  static withResolvers() {
    const made = {};
    made.promise = new this((resolve, reject) => Object.assign(made, { resolve, reject }));
    return made;
  }

  static resolve(value) {
    return value instanceof SyncPromise && value.constructor === this ? value : new this((resolve) => resolve(value));
  }

  static reject(error) {
    return new this((_, reject) => reject(error));
  }

  static try(call, ...values) {
    return new this((resolve) => resolve(call(...values)));
  }

  static all(promises) {
    return gather(this, promises, (settled) => ({ value: (value) => settled(value) }));
  }

  static allSettled(promises) {
    return gather(this, promises, (settled) => ({
      value: (value) => settled({ status: "fulfilled", value }),
      error: (reason) => settled({ status: "rejected", reason }),
    }));
  }

  static any(promises) {
    // Inverse of `all`: the first value resolves the promise, and errors are collected.
    const { promise, resolve, reject } = this.withResolvers();
    const errors = gather(this, promises, (settled) => ({ value: resolve, error: (error) => settled(error) }));
    errors.then((all) => reject(new AggregateError(all, "all promises were rejected")), reject);
    return promise;
  }

  static race(promises) {
    return new this((resolve, reject) => {
      for (const promise of promises) {
        this.resolve(promise).then(resolve, reject);
      }
    });
  }
}

/** Returns a promise of the results that `handlers` produce for each of `promises`, in order. */
function gather(type, promises, handlers) {
  return new type((resolve, reject) => {
    const values = [];
    let left = 1;
    const done = () => --left === 0 && resolve(values);
    let count = 0;
    for (const promise of promises) {
      const at = count++;
      left++;
      const settled = (value) => {
        values[at] = value;
        done();
      };
      const { value, error } = handlers(settled);
      type.resolve(promise).then(value, error ?? reject);
    }
    done();
  });
}

/** Returns the functions that settle a promise. Only the first call has an effect. */
function resolvers(promise) {
  let isResolved = false;
  const once = (settle) => (value) => {
    if (!isResolved) {
      isResolved = true;
      settle(value);
    }
  };
  const reject = (error) => settle(promise, REJECTED, error);
  const resolve = (value) => {
    if (value === promise) {
      return reject(new TypeError("a promise can't be resolved with itself"));
    }
    let then;
    try {
      then = value !== null && (typeof value === "object" || typeof value === "function") ? value.then : undefined;
    } catch (error) {
      return reject(error);
    }
    if (typeof then !== "function") {
      return settle(promise, FULFILLED, value);
    }
    jobs.push(() => {
      const inner = resolvers(promise);
      try {
        then.call(value, inner.resolve, inner.reject);
      } catch (error) {
        inner.reject(error);
      }
    });
  };
  return { resolve: once(resolve), reject: once(reject) };
}

function settle(promise, state, value) {
  promise._state = state;
  promise._value = value;
  if (state === REJECTED && promise._reactions.length === 0) {
    unhandled.push(promise);
  }
  jobs.push(...promise._reactions);
  promise._reactions = [];
}

Object.defineProperty(SyncPromise, "name", { value: "Promise" });
globalThis.Promise = SyncPromise;
globalThis.queueMicrotask = (job) => {
  jobs.push(job);
};

/** Returns whether callbacks or unhandled rejections are pending. */
export function hasJobs() {
  return jobs.length > 0 || unhandled.length > 0;
}

/** Discards pending callbacks and rejections after an error. */
export function forgetJobs() {
  [jobs, unhandled] = [[], []];
}

/** Runs all pending callbacks, including new ones. Throws the error of an unhandled rejection. */
export function runJobs() {
  for (let at = 0; at < jobs.length; at++) {
    jobs[at]();
  }
  const [lost] = unhandled;
  forgetJobs();
  if (lost !== undefined) {
    throw lost._value;
  }
}

/** Runs pending callbacks and returns `value`, or its result if it is a promise. */
export function settled(value) {
  if (typeof value?.then !== "function") {
    runJobs();
    return value;
  }
  let outcome;
  SyncPromise.resolve(value).then(
    (value) => (outcome = { value }),
    (error) => (outcome = { error }),
  );
  runJobs();
  if (outcome === undefined) {
    throw new Error(NEVER_SETTLED);
  }
  if ("error" in outcome) {
    throw outcome.error;
  }
  return outcome.value;
}
