/**
 * Standard globals that QuickJS lacks: text encodings and random numbers. Also explains which other globals are not available.
 */
import { getRandomBytes } from "wasi:random/random@0.2.0";
import { binary, decode, utf8 } from "./text.js";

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

globalThis.crypto = {
  getRandomValues(array) {
    new Uint8Array(array.buffer, array.byteOffset, array.byteLength).set(getRandomBytes(array.byteLength));
    return array;
  },
  randomUUID() {
    const bytes = Uint8Array.from(getRandomBytes(16));
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    return bytes.toHex().replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  },
};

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

/** Characters of the bytes 0x80 to 0x9f in windows-1252, for which latin1 is an alias on the web. */
const WINDOWS_1252 = "\u20ac\x81\u201a\u0192\u201e\u2026\u2020\u2021\u02c6\u2030\u0160\u2039\u0152\x8d\u017d\x8f\x90\u2018\u2019\u201c\u201d\u2022\u2013\u2014\u02dc\u2122\u0161\u203a\u0153\x9d\u017e\u0178";

const ENCODINGS = {
  "utf-8": ["utf-8", "utf8", "unicode-1-1-utf-8"],
  "windows-1252": ["windows-1252", "latin1", "iso-8859-1", "ascii", "us-ascii", "cp1252", "l1"],
  "utf-16le": ["utf-16le", "utf-16", "ucs-2", "unicode"],
};

/** One valid UTF-8 character, or one invalid byte. */
const UTF8 = /[\x00-\x7f]+|[\xc2-\xdf][\x80-\xbf]|\xe0[\xa0-\xbf][\x80-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]{2}|\xed[\x80-\x9f][\x80-\xbf]|\xf0[\x90-\xbf][\x80-\xbf]{2}|[\xf1-\xf3][\x80-\xbf]{3}|\xf4[\x80-\x8f][\x80-\xbf]{2}|[^]/g;

function lenient(bytes) {
  return bytes.replace(UTF8, (part) => (part.length === 1 && part > "\x7f" ? "\ufffd" : decode(part)));
}

function utf16(bytes) {
  let text = "";
  for (let at = 0; at + 1 < bytes.length; at += 2) {
    text += String.fromCharCode(bytes[at] | (bytes[at + 1] << 8));
  }
  return text.toWellFormed();
}

globalThis.TextDecoder = class TextDecoder {
  constructor(label = "utf-8", { fatal = false, ignoreBOM = false } = {}) {
    const wanted = String(label).trim().toLowerCase();
    const known = Object.entries(ENCODINGS).find(([, names]) => names.includes(wanted));
    if (known === undefined) {
      throw new RangeError(`TextDecoder does not know "${label}" in a function; it knows utf-8, latin1 and utf-16le`);
    }
    Object.assign(this, { encoding: known[0], fatal, ignoreBOM });
  }

  decode(input, { stream = false } = {}) {
    if (stream) {
      throw new TypeError("TextDecoder decodes whole texts in a function; leave { stream: true } out");
    }
    if (input === undefined) {
      return "";
    }
    const bytes = ArrayBuffer.isView(input) ? new Uint8Array(input.buffer, input.byteOffset, input.byteLength) : new Uint8Array(input);
    const text = this.text(bytes);
    return !this.ignoreBOM && text.startsWith("\ufeff") ? text.slice(1) : text;
  }

  text(bytes) {
    if (this.encoding === "utf-16le") {
      return utf16(bytes);
    }
    if (this.encoding === "windows-1252") {
      return binary(bytes).replace(/[\x80-\x9f]/g, (byte) => WINDOWS_1252[byte.charCodeAt(0) - 0x80]);
    }
    try {
      return decode(binary(bytes));
    } catch (error) {
      if (this.fatal) {
        throw new TypeError(error.message);
      }
      return lenient(binary(bytes));
    }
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
    throw new TypeError(`structuredClone can't copy a ${typeof value}`);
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
    throw new TypeError(`structuredClone can't copy a ${unclonable.name}`);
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

globalThis.structuredClone = (value) => cloned(value, new Map());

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

const TIMERS = "a function can't sleep; set a timer with record.state.setTimerIn(..)";
const NETWORK = "a function has no sockets; use fetch";
const NODE = "functions do not run in Node.js; use a package that works in browsers";
const BROWSER = "functions have the language's own objects, console, fetch, TextEncoder, TextDecoder, structuredClone and crypto; an npm package may bring the rest (core-js does)";

/** Explanations for missing globals of browsers and Node.js. */
const ABSENT = {
  Intl: "functions have no Intl; format it in code or by an npm package",
  setTimeout: TIMERS,
  setInterval: TIMERS,
  setImmediate: TIMERS,
  clearTimeout: TIMERS,
  clearInterval: TIMERS,
  requestAnimationFrame: TIMERS,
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
  URL: BROWSER,
  URLSearchParams: BROWSER,
  AbortController: BROWSER,
  Blob: BROWSER,
  Event: BROWSER,
  EventTarget: BROWSER,
  Request: BROWSER,
  Response: BROWSER,
  WebAssembly: BROWSER,
  document: BROWSER,
  navigator: BROWSER,
  self: BROWSER,
  window: BROWSER,
};

/** Returns an explanation to append to an error message, or an empty text. */
export function hint(error) {
  const name = error instanceof ReferenceError ? /^'?([\w$]+)'? is not defined/.exec(error.message)?.[1] : undefined;
  return name !== undefined && Object.hasOwn(ABSENT, name) ? `: ${ABSENT[name]}` : "";
}
