/** `structuredClone`. */

/** Errors that structuredClone copies with their type. */
const ERRORS = { EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError };
const BOXES = [Boolean, Number, String, BigInt];
const UNCLONABLE = [Promise, WeakMap, WeakSet, WeakRef, Symbol, Iterator];
/** Classes whose private content never changes, so that an object can stand for its copy. */
const IMMUTABLE = ["Blob", "CryptoKey", "File"];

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
    throw new DOMException(`structuredClone can't copy this ${unclonable.name}`, "DataCloneError");
  }
  if (IMMUTABLE.includes(value[Symbol.toStringTag])) {
    return value;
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

export const structuredClone = (value, { transfer = [] } = {}) => {
  if (!transfer.every((item) => item instanceof ArrayBuffer)) {
    throw new DOMException("structuredClone can transfer only an ArrayBuffer", "DataCloneError");
  }
  const copy = cloned(value, new Map());
  transfer.forEach((buffer) => buffer.transfer());
  return copy;
};
