/** `fetch` and `Headers` over the import `http`. Bodies are whole, never streams. */
import { send as sendFields } from "millstream:transform/http@2.0.0";
import { checkConfigured } from "./context.js";
import { packFields, unpackFields } from "./fields.js";
import { parse } from "./json.js";

/** Requests that `fetch` has queued. The running call takes them from here. */
export const requests = [];

const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;

class Headers {
  #values = new Map();

  constructor(headers = []) {
    for (const [name, value] of Symbol.iterator in headers ? headers : Object.entries(headers)) {
      this.append(name, value);
    }
  }

  append(name, value) {
    this.set(name, this.has(name) ? `${this.get(name)}, ${value}` : value);
  }

  set(name, value) {
    const text = String(value).trim();
    if (!HEADER_NAME.test(name) || /[\r\n\0]/.test(text)) {
      throw new TypeError(`the header ${JSON.stringify(name)} has an invalid name or a line break in its value`);
    }
    this.#values.set(name.toLowerCase(), text);
  }

  get(name) {
    return this.#values.get(name.toLowerCase()) ?? null;
  }

  has(name) {
    return this.#values.has(name.toLowerCase());
  }

  delete(name) {
    this.#values.delete(name.toLowerCase());
  }

  forEach(callback) {
    this.#values.forEach((value, name) => callback(value, name, this));
  }

  keys() {
    return this.#values.keys();
  }

  values() {
    return this.#values.values();
  }

  entries() {
    return this.#values.entries();
  }

  [Symbol.iterator]() {
    return this.entries();
  }
}

let decoder;

function textOf(bytes) {
  return (decoder ??= new TextDecoder()).decode(bytes);
}

class Response {
  #lines;
  #headers;
  #body;

  constructor(url, status, lines, body) {
    Object.assign(this, { url, status, statusText: "", ok: status >= 200 && status < 300 });
    this.#lines = lines;
    this.#body = body;
  }

  get headers() {
    return (this.#headers ??= new Headers(Array.from(textOf(this.#lines).matchAll(/([^:]+):([^\n]*)\n/g), (line) => line.slice(1))));
  }

  bytes() {
    return Promise.resolve(this.#body.slice());
  }

  arrayBuffer() {
    return Promise.resolve(this.#body.slice().buffer);
  }

  text() {
    return Promise.resolve(textOf(this.#body));
  }

  json() {
    return Promise.try(parse, textOf(this.#body), `the response (status ${this.status})`);
  }
}

/** Returns a body as text or as a copy of its bytes. */
function checkedBody(body) {
  if (typeof body === "string") {
    return body;
  }
  if (ArrayBuffer.isView(body)) {
    return new Uint8Array(body.buffer, body.byteOffset, body.byteLength).slice();
  }
  if (body instanceof ArrayBuffer) {
    return new Uint8Array(body).slice();
  }
  throw new TypeError("the body of a request must be text or bytes; stringify(..) of the SDK converts an object");
}

globalThis.Headers = Headers;
globalThis.fetch = (url, { method = "GET", headers, body } = {}) =>
  new Promise((resolve, reject) => {
    checkConfigured("fetch");
    const all = new Headers(headers);
    if (typeof body === "string" && !all.has("content-type")) {
      all.set("content-type", "text/plain;charset=UTF-8");
    }
    const lines = Array.from(all, ([name, value]) => `${name}:${value}\n`).join("");
    requests.push({ fields: [method.toUpperCase(), String(url), lines, checkedBody(body ?? "")], resolve, reject });
  });

/** Sends requests together, settles the promise of each one, and then calls `settled` with it. */
export function send(queued, settled) {
  const fields = unpackFields(sendFields(packFields(queued.flatMap((request) => request.fields))));
  queued.forEach((request, at) => {
    const [digits, headers, body] = fields.slice(at * 3, at * 3 + 3);
    const status = Number(String.fromCharCode(...digits));
    if (status === 0) {
      request.reject(new TypeError(textOf(body)));
    } else {
      request.resolve(new Response(request.fields[1], status, headers, body));
    }
    settled(request);
  });
}
