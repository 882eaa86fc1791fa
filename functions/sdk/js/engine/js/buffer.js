/** `Buffer` and the module `node:buffer`. The package lacks base64url, and its other codecs are slow in an interpreter. */
import { Buffer, SlowBuffer, kMaxLength } from "buffer";
import { decodeLeniently, utf8 } from "host";

/** Like Node.js, this takes both alphabets and skips other characters. */
function fromBase64(text) {
  const digits = text.split("=", 1)[0].replaceAll("-", "+").replaceAll("_", "/").replace(/[^A-Za-z0-9+/]/g, "");
  return Uint8Array.fromBase64(digits.length % 4 === 1 ? digits.slice(0, -1) : digits);
}

const CODECS = {
  __proto__: null,
  utf8: { toBytes: utf8, toText: decodeLeniently },
  "utf-8": { toBytes: utf8, toText: decodeLeniently },
  hex: { toBytes: (text) => Uint8Array.fromHex(text.slice(0, `${text}.`.search(/[^\da-f]/i) & ~1)), toText: (bytes) => bytes.toHex() },
  base64: { toBytes: fromBase64, toText: (bytes) => bytes.toBase64() },
  base64url: { toBytes: fromBase64, toText: (bytes) => bytes.toBase64({ alphabet: "base64url", omitPadding: true }) },
};

const codecOf = (encoding) => CODECS[encoding && typeof encoding === "string" ? encoding.toLowerCase() : "utf8"];
const asBuffer = (bytes) => (bytes instanceof Uint8Array && !(bytes instanceof Buffer) ? from(bytes.buffer, bytes.byteOffset, bytes.length) : bytes);

const { byteLength, from, isEncoding, prototype } = Buffer;
const { copy, equals, indexOf, lastIndexOf, toString, write } = prototype;

Object.assign(Buffer, {
  from(value, encoding, length) {
    const codec = typeof value === "string" && codecOf(encoding);
    return codec ? Object.setPrototypeOf(codec.toBytes(value), prototype) : from(value, encoding, length);
  },
  byteLength(value, encoding) {
    const toBytes = typeof value === "string" && codecOf(encoding)?.toBytes;
    // Node.js assumes that base64 is valid.
    return toBytes === utf8 ? utf8(value).length : toBytes === fromBase64 ? (value.replace(/==?$/, "").length * 3) >>> 2 : byteLength(value, encoding);
  },
  isEncoding: (encoding) => isEncoding(encoding) || codecOf(encoding) === CODECS.base64url,
});

Object.assign(prototype, {
  toString(encoding, start = 0, end = this.length) {
    const codec = codecOf(encoding);
    const first = Math.min(Math.max(Math.trunc(start) || 0, 0), this.length);
    const length = Math.max(Math.min(end, this.length) - first, 0);
    return codec ? codec.toText(new Uint8Array(this.buffer, this.byteOffset + first, length)) : toString.call(this, encoding, start, end);
  },
  // That of the package can write half a character.
  write(text, ...rest) {
    const encoding = typeof rest.at(-1) === "string" ? rest.pop() : undefined;
    const [offset = 0, length = this.length] = rest;
    const codec = codecOf(encoding);
    if (!codec || offset < 0 || length < 0) {
      return write.call(this, text, offset, length, encoding);
    }
    const bytes = codec.toBytes(text);
    let count = Math.min(bytes.length, length, this.length - offset);
    while (codec.toBytes === utf8 && (bytes[count] & 0xc0) === 0x80) {
      count--;
    }
    this.set(bytes.subarray(0, count), offset);
    return count;
  },
});

// The package refuses a plain Uint8Array, such as `record.value`.
for (const [name, method] of Object.entries({ copy, equals, indexOf, lastIndexOf })) {
  prototype[name] = function (other, ...rest) {
    return method.call(this, asBuffer(other), ...rest);
  };
}

// Packages that find a `Buffer` call these undocumented methods of Node.js.
for (const encoding of ["ascii", "base64", "hex", "latin1", "ucs2", "utf8"]) {
  prototype[`${encoding}Slice`] = function (start, end) {
    return prototype.toString.call(this, encoding, start, end);
  };
  prototype[`${encoding}Write`] = function (text, offset, length) {
    return prototype.write.call(this, text, offset, length, encoding);
  };
}

export const { atob, btoa } = globalThis;
export const constants = { MAX_LENGTH: kMaxLength, MAX_STRING_LENGTH: 2 ** 30 - 1 };
export { Buffer, SlowBuffer, kMaxLength };
export default { Buffer, SlowBuffer, atob, btoa, constants, kMaxLength };
