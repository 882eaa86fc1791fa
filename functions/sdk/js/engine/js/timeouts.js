/** `setTimeout`, `setInterval` and `performance`. */
import * as host from "host";

class Timeout {
  #id;

  constructor(callback, delay, values, repeats) {
    if (typeof callback !== "function") {
      throw new TypeError(`the callback of a timeout is a ${typeof callback}; expected a function`);
    }
    this.#id = host.setTimeout(() => callback(...values), Math.max(Number(delay) || 0, repeats ? 1 : 0), repeats);
  }

  unref() {
    host.unref(this.#id);
    return this;
  }

  [Symbol.toPrimitive]() {
    return this.#id;
  }
}

export const setTimeout = (callback, delay, ...values) => new Timeout(callback, delay, values, false);
export const setInterval = (callback, delay, ...values) => new Timeout(callback, delay, values, true);
export { clearTimeout, clearTimeout as clearInterval } from "host";

// The object of QuickJS would use the wall clock, which can go back.
export class Performance {
  timeOrigin = Date.now() - host.nowMs();

  now() {
    return host.nowMs();
  }

  toJSON() {
    return { timeOrigin: this.timeOrigin };
  }
}

export const performance = new Performance();
