/**
 * Small standard globals that QuickJS lacks. The folder `web` has the large ones. Also explains which globals are not available.
 */
import { getRandomBytes } from "wasi:random/random@0.2.0";
import { utf8 } from "./text.js";
import { nowMs } from "./timeouts.js";
import { GROUPS } from "./web/groups.js";

const RANDOM_WORDS = 1024;

let pool = new Uint32Array(0);
let used = 0;

function randomWord() {
  if (used === pool.length) {
    pool = new Uint32Array(Uint8Array.from(getRandomBytes(RANDOM_WORDS * 4)).buffer);
    used = 0;
  }
  return pool[used++];
}

// The state of the engine's own generator is part of the component, so every instance would produce the same numbers.
Math.random = () => ((randomWord() >>> 5) * 0x4000000 + (randomWord() >>> 6)) / 0x20000000000000;

globalThis.Crypto = class Crypto {
  getRandomValues(array) {
    new Uint8Array(array.buffer, array.byteOffset, array.byteLength).set(getRandomBytes(array.byteLength));
    return array;
  }

  randomUUID() {
    const bytes = Uint8Array.from(getRandomBytes(16));
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    return bytes.toHex().replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }
};
globalThis.crypto = new Crypto();

// The engine's own `performance` counts from the time of the build.
globalThis.Performance = class Performance {
  #origin;

  now() {
    return nowMs();
  }

  get timeOrigin() {
    return (this.#origin ??= Date.now() - nowMs());
  }

  toJSON() {
    return { timeOrigin: this.timeOrigin };
  }
};
globalThis.performance = new Performance();

globalThis.self = globalThis;
globalThis.navigator = { userAgent: "Millstream" };
globalThis.reportError = (error) => console.error(error);

globalThis.TextEncoder = class TextEncoder {
  get encoding() {
    return "utf-8";
  }

  encode(text = "") {
    return utf8(String(text));
  }

  encodeInto(text, target) {
    let [read, written] = [0, 0];
    for (const character of String(text)) {
      const bytes = utf8(character);
      if (written + bytes.length > target.length) {
        break;
      }
      target.set(bytes, written);
      written += bytes.length;
      read += character.length;
    }
    return { read, written };
  }
};

/** Errors that structuredClone copies with their type. */
const ERRORS = { EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError };
const BOXES = [Boolean, Number, String, BigInt];
const UNCLONABLE = [Promise, WeakMap, WeakSet, WeakRef, Symbol];

function clonedError(value, done, keep) {
  const copy = keep(new (Object.hasOwn(ERRORS, value.name) ? ERRORS[value.name] : Error)());
  for (const name of ["message", "stack", "cause"]) {
    if (name in value && (name !== "message" || value.message !== "")) {
      const content = name === "cause" ? cloned(value.cause, done) : String(value[name]);
      Object.defineProperty(copy, name, { value: content, writable: true, enumerable: false, configurable: true });
    }
  }
  return copy;
}

function cloned(value, done) {
  if (typeof value === "function" || typeof value === "symbol") {
    throw new DOMException(`structuredClone can't copy a ${typeof value}`, "DataCloneError");
  }
  if (typeof value !== "object" || value === null) {
    return value;
  }
  if (done.has(value)) {
    return done.get(value);
  }
  const keep = (copy) => {
    done.set(value, copy);
    return copy;
  };
  const unclonable = UNCLONABLE.find((type) => value instanceof type);
  if (unclonable !== undefined) {
    throw new DOMException(`structuredClone can't copy a ${unclonable.name}`, "DataCloneError");
  }
  if (BOXES.some((type) => value instanceof type)) {
    return keep(Object(value.valueOf()));
  }
  if (value instanceof Date) {
    return keep(new Date(value.getTime()));
  }
  if (value instanceof RegExp) {
    return keep(new RegExp(value.source, value.flags));
  }
  if (value instanceof Error) {
    return clonedError(value, done, keep);
  }
  if (value instanceof ArrayBuffer) {
    return keep(value.slice(0));
  }
  if (ArrayBuffer.isView(value)) {
    // Views of one buffer share its copy.
    const buffer = cloned(value.buffer, done);
    const type = value instanceof DataView ? DataView : globalThis[value[Symbol.toStringTag]];
    return keep(new type(buffer, value.byteOffset, value instanceof DataView ? value.byteLength : value.length));
  }
  if (value instanceof Map) {
    const copy = keep(new Map());
    value.forEach((item, key) => copy.set(cloned(key, done), cloned(item, done)));
    return copy;
  }
  if (value instanceof Set) {
    const copy = keep(new Set());
    value.forEach((item) => copy.add(cloned(item, done)));
    return copy;
  }
  const copy = keep(Array.isArray(value) ? new Array(value.length) : {});
  // An assignment would lose a field with the name `__proto__`.
  for (const key of Object.keys(value)) {
    Object.defineProperty(copy, key, { value: cloned(value[key], done), writable: true, enumerable: true, configurable: true });
  }
  return copy;
}

globalThis.structuredClone = (value, { transfer = [] } = {}) => {
  if (!transfer.every((item) => item instanceof ArrayBuffer)) {
    throw new DOMException("structuredClone can transfer only an ArrayBuffer", "DataCloneError");
  }
  const copy = cloned(value, new Map());
  transfer.forEach((buffer) => buffer.transfer());
  return copy;
};

// Without Intl, these functions would silently ignore their arguments.
for (const [type, names] of [
  [Number, ["toLocaleString"]],
  [BigInt, ["toLocaleString"]],
  [Date, ["toLocaleString", "toLocaleDateString", "toLocaleTimeString"]],
]) {
  for (const name of names) {
    const plain = type.prototype[name];
    type.prototype[name] = function (locales, options) {
      if (locales !== undefined || options !== undefined) {
        throw new RangeError(`${name} can't follow a locale or options: ${ABSENT.Intl}`);
      }
      return plain.call(this);
    };
  }
}

const NETWORK = "a function has no sockets; use fetch";
const NODE = "functions do not run in Node.js; use a package that works in browsers";
const BROWSER = "functions do not run in a browser; use a package that works in web workers";

/** Explanations for missing globals of browsers and Node.js. */
const ABSENT = {
  Intl: "functions have no Intl; format it in code or by an npm package",
  setImmediate: `${NODE}, and setTimeout`,
  requestAnimationFrame: BROWSER,
  XMLHttpRequest: NETWORK,
  WebSocket: NETWORK,
  EventSource: NETWORK,
  process: NODE,
  require: "functions are ES modules; write `import name from \"package\"`",
  module: "functions are ES modules; write `export function process(record, out)`",
  exports: "functions are ES modules; write `export function process(record, out)`",
  Buffer: `${NODE}, and Uint8Array for bytes`,
  global: `${NODE}, and globalThis`,
  __dirname: NODE,
  __filename: NODE,
  WebAssembly: "functions can't load WebAssembly; use a package that is all JavaScript",
  document: BROWSER,
  window: BROWSER,
};

function explanation(name) {
  if (Object.hasOwn(ABSENT, name)) {
    return ABSENT[name];
  }
  if (GROUPS.some((group) => group.globals.includes(name))) {
    return "the build includes it only if the source or a package names it";
  }
  return /^(Readable|Writable|Transform|(Dec|C)ompression|Text(De|En)coder)Stream/.test(name) ? "functions have no streams; use whole texts or bytes" : undefined;
}

/** Returns an explanation to append to an error message, or an empty text. */
export function hint(error) {
  const name = error instanceof ReferenceError ? /^'?([\w$]+)'? is not defined/.exec(error.message)?.[1] : undefined;
  const text = name && explanation(name);
  return text ? `: ${text}` : "";
}
