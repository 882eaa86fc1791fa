/** `fetch` over the import `http`, with `Headers`, `Request` and `Response`. */
import { cancel, send, stringify } from "host";
import { Body, encodeBody } from "./body.js";

const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;

export class Headers {
  /** The values of each name. */
  #values = new Map();

  constructor(headers = []) {
    for (const [name, value] of Symbol.iterator in headers ? headers : Object.entries(headers)) {
      this.append(name, value);
    }
  }

  append(name, value) {
    const earlier = this.#values.get(name.toLowerCase()) ?? [];
    this.set(name, value);
    this.#values.get(name.toLowerCase()).unshift(...earlier);
  }

  set(name, value) {
    const text = String(value).trim();
    if (!HEADER_NAME.test(name) || /[\r\n\0]/.test(text)) {
      throw new TypeError(`the header ${JSON.stringify(name)} has an invalid name or a line break in its value`);
    }
    this.#values.set(name.toLowerCase(), [text]);
  }

  get(name) {
    return this.#values.get(name.toLowerCase())?.join(", ") ?? null;
  }

  getSetCookie() {
    return [...(this.#values.get("set-cookie") ?? [])];
  }

  has(name) {
    return this.#values.has(name.toLowerCase());
  }

  delete(name) {
    this.#values.delete(name.toLowerCase());
  }

  forEach(callback, self) {
    this.entries().forEach(([name, value]) => callback.call(self, value, name, this));
  }

  keys() {
    return this.entries().map(([name]) => name);
  }

  values() {
    return this.entries().map(([, value]) => value);
  }

  entries() {
    const pairs = (name) => (name === "set-cookie" ? this.getSetCookie() : [this.get(name)]).map((value) => [name, value]);
    return [...this.#values.keys()].sort().flatMap(pairs).values();
  }

  [Symbol.iterator]() {
    return this.entries();
  }
}

/** Returns a copy of the headers, with `type` as the default of the content type. */
function withType(given, type) {
  const headers = new Headers(given);
  if (type && !headers.has("content-type")) {
    headers.set("content-type", type);
  }
  return headers;
}

export class Request extends Body {
  #signal;

  constructor(input, { method, headers, body, signal } = {}) {
    const base = input instanceof Request ? input : undefined;
    const [content, type] = encodeBody(body ?? base?.body);
    super(content);
    this.url = base?.url ?? String(input);
    this.method = (method ?? base?.method ?? "GET").toUpperCase();
    this.headers = withType(headers ?? base?.headers, type);
    this.#signal = signal ?? base?.#signal;
  }

  get signal() {
    return (this.#signal ??= new AbortController().signal);
  }

  clone() {
    return new Request(this);
  }

  /** Like `signal`, but creates none. */
  get _signal() {
    return this.#signal;
  }
}

export class Response extends Body {
  /** Headers, or the host's lines until they are read. */
  #headers;

  constructor(body, { status = 200, statusText = "", headers } = {}) {
    const [content, type] = encodeBody(body);
    super(content);
    Object.assign(this, { url: "", status, statusText, ok: status >= 200 && status < 300, redirected: false, type: "default" });
    this.#headers = withType(headers, type);
  }

  get headers() {
    if (!(this.#headers instanceof Headers)) {
      this.#headers = new Headers(Array.from(this.#headers.matchAll(/([^:]+):([^\n]*)\n/g), (line) => line.slice(1)));
    }
    return this.#headers;
  }

  clone() {
    return Object.assign(new Response(this.body, this), { url: this.url, type: this.type });
  }

  static json(value, options = {}) {
    return new Response(stringify(value), { ...options, headers: withType(options.headers, "application/json") });
  }

  static redirect(url, status = 302) {
    return new Response(null, { status, headers: { location: url } });
  }

  static error() {
    return Object.assign(new Response(null, { status: 0 }), { type: "error" });
  }

  static _received(url, status, lines, body) {
    const response = Object.assign(new Response(null, { status }), { url, _content: body });
    response.#headers = lines;
    return response;
  }
}

for (const [name, type] of Object.entries({ Headers, Request, Response })) {
  type.prototype[Symbol.toStringTag] = name;
}

export const fetch = (input, options) =>
  new Promise((resolve, reject) => {
    const request = new Request(input, options);
    const signal = request._signal;
    const abort = () => {
      cancel(receive);
      reject(signal.reason);
    };
    // An error that is created now has the line of this call.
    const error = new TypeError();
    const receive = (status, body, lines) => {
      signal?.removeEventListener("abort", abort);
      if (status === 0) {
        reject(Object.assign(error, { message: body }));
      } else {
        resolve(Response._received(request.url, status, lines, body));
      }
    };
    const queue = (content) => {
      if (signal?.aborted) {
        return abort();
      }
      send([request.method, request.url, [...request.headers], content ?? ""], receive, signal?._dueMs, signal && (signal._hasController ?? true));
      signal?.addEventListener("abort", abort);
    };
    if (request._content instanceof Promise) {
      request._content.then(queue).catch(reject);
    } else {
      queue(request._content);
    }
  });
