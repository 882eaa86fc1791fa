/** `EventTarget` and `Event`, and the small classes that extend them. */
import { Event, EventTarget, defineEventAttribute, setErrorHandler, setWarningHandler } from "event-target-shim";
import { nowMs } from "host";

// An unhandled rejection fails the record.
setErrorHandler((error) => void Promise.reject(error));
setWarningHandler(() => {});

/** Returns a class of events that have the fields of `defaults`. */
function eventClass(name, defaults) {
  const made = class extends Event {
    constructor(type, fields) {
      super(type, fields);
      for (const [field, value] of Object.entries(defaults)) {
        this[field] = fields?.[field] === undefined ? value : fields[field];
      }
    }
  };
  return Object.defineProperty(made, "name", { value: name });
}

const CustomEvent = eventClass("CustomEvent", { detail: null });
const ErrorEvent = eventClass("ErrorEvent", { message: "", filename: "", lineno: 0, colno: 0, error: undefined });
const MessageEvent = eventClass("MessageEvent", { data: null, origin: "", lastEventId: "", source: null, ports: Object.freeze([]) });
const PromiseRejectionEvent = eventClass("PromiseRejectionEvent", { promise: undefined, reason: undefined });

function abort(signal, reason = new DOMException("the operation was aborted", "AbortError")) {
  if (!signal.aborted) {
    Object.assign(signal, { aborted: true, reason });
    signal.dispatchEvent(new Event("abort"));
  }
  return signal;
}

class AbortSignal extends EventTarget {
  aborted = false;
  reason = undefined;
  /** For `fetch`: the time of the signal's timeout, and whether code can abort it earlier. */
  _dueMs = Infinity;
  _hasController = true;

  throwIfAborted() {
    if (this.aborted) {
      throw this.reason;
    }
  }

  get [Symbol.toStringTag]() {
    return "AbortSignal";
  }

  static abort(reason) {
    return abort(new AbortSignal(), reason);
  }

  static timeout(ms) {
    const signal = new AbortSignal();
    setTimeout(() => abort(signal, new DOMException(`the operation timed out after ${ms} ms`, "TimeoutError")), ms).unref();
    return Object.assign(signal, { _dueMs: nowMs() + (Number(ms) || 0), _hasController: false });
  }

  static any(signals) {
    const any = Object.assign(new AbortSignal(), { _hasController: false });
    for (const signal of signals) {
      if (signal.aborted) {
        return abort(any, signal.reason);
      }
      signal.addEventListener("abort", () => abort(any, signal.reason));
      any._dueMs = Math.min(any._dueMs, signal._dueMs ?? Infinity);
      any._hasController ||= signal._hasController ?? true;
    }
    return any;
  }
}
defineEventAttribute(AbortSignal.prototype, "abort");

class AbortController {
  signal = new AbortSignal();

  abort(reason) {
    abort(this.signal, reason);
  }
}

const peers = new WeakMap();

class MessagePort extends EventTarget {
  /** Messages that have arrived before `start`. */
  #waiting = [];
  #onmessage = null;

  postMessage(message, transfer) {
    const event = new MessageEvent("message", { data: structuredClone(message, Array.isArray(transfer) ? { transfer } : transfer) });
    peers.get(this)?.#receive(event);
  }

  start() {
    const waiting = this.#waiting ?? [];
    this.#waiting = undefined;
    waiting.forEach((event) => this.#receive(event));
  }

  close() {
    peers.delete(peers.get(this));
    peers.delete(this);
  }

  get onmessage() {
    return this.#onmessage;
  }

  set onmessage(listener) {
    this.removeEventListener("message", this.#onmessage);
    this.addEventListener("message", (this.#onmessage = listener));
    this.start();
  }

  #receive(event) {
    if (this.#waiting === undefined) {
      setTimeout(() => this.dispatchEvent(event));
    } else {
      this.#waiting.push(event);
    }
  }
}

class MessageChannel {
  port1 = new MessagePort();
  port2 = new MessagePort();

  constructor() {
    peers.set(this.port1, this.port2).set(this.port2, this.port1);
  }
}

export { AbortController, AbortSignal, CustomEvent, ErrorEvent, Event, EventTarget, MessageChannel, MessageEvent, MessagePort, PromiseRejectionEvent };
