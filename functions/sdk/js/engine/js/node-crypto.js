/** The hashes and random values of the module `node:crypto`. */
import * as host from "host";
import { Buffer } from "./buffer.js";
import { crypto as webcrypto } from "./crypto.js";

const HASHES = ["md5", "sha1", "sha224", "sha256", "sha384", "sha512"];
const RANGE_MAX = 2 ** 48;

function hashOf(algorithm, Unknown = Error) {
  const name = algorithm.toLowerCase().replace(/^rsa-/, "").replace(/^sha2?-/, "sha");
  if (HASHES.includes(name)) {
    return name;
  }
  const message = `node:crypto does not support the hash ${algorithm}; expected one of ${HASHES.join(", ")}`;
  throw /sha3-|sha512[-/]|shake|blake2|r(ipe)?md|sm3|md5-|ssl3-|withrsa/.test(name) ? host.unsupported(message) : new Unknown(message);
}

function viewOf(data) {
  if (!ArrayBuffer.isView(data) && !(data instanceof ArrayBuffer)) {
    throw new TypeError(`node:crypto got a value of type ${typeof data}; expected bytes, or for a hash also a text`);
  }
  return new Uint8Array(data.buffer ?? data, data.byteOffset, data.byteLength);
}

const copyOf = (data, encoding) => (typeof data !== "string" ? viewOf(data).slice() : Buffer.isEncoding(encoding) ? Buffer.from(data, encoding) : host.utf8(data));

class Hash {
  #finish;
  #parts = [];

  constructor(finish) {
    this.#finish = finish;
  }

  update(data, encoding) {
    this.#open().push(copyOf(data, encoding));
    return this;
  }

  copy() {
    return new Hash(this.#finish).update(Buffer.concat(this.#open()));
  }

  digest(encoding) {
    const parts = this.#open();
    this.#parts = undefined;
    const digest = Buffer.from(this.#finish(parts.length === 1 ? parts[0] : Buffer.concat(parts)).buffer);
    return Buffer.isEncoding(encoding) ? digest.toString(encoding) : digest;
  }

  #open() {
    if (this.#parts === undefined) {
      throw new Error("digest() has ended this hash; create a new one for each value");
    }
    return this.#parts;
  }
}

/** Returns a result, or passes it to a callback in the style of Node.js. */
const deliver = (result, callback) => (callback ? queueMicrotask(() => callback(null, result)) : result);

export const createHash = (algorithm) => new Hash(host.digest.bind(null, hashOf(algorithm)));
export const createHmac = (algorithm, key, options) => new Hash(host.hmac.bind(null, hashOf(algorithm, TypeError), copyOf(key, options?.encoding)));
export const hash = (algorithm, data, encoding = "hex") => createHash(algorithm).update(data).digest(encoding);
export const getHashes = () => [...HASHES];
export const randomBytes = (size, callback) => deliver(randomFillSync(Buffer.alloc(size)), callback);
export const { getRandomValues, randomUUID, subtle } = webcrypto;
export { webcrypto };

export function randomFillSync(target, offset = 0, size = undefined) {
  const width = target.BYTES_PER_ELEMENT ?? 1;
  viewOf(target).set(host.randomBytes(size === undefined ? target.byteLength - offset * width : size * width), offset * width);
  return target;
}

export function randomInt(...given) {
  const [min, max, callback] = ["undefined", "function"].includes(typeof given[1]) ? [0, ...given] : given;
  const range = max - min;
  if (!Number.isSafeInteger(min) || !Number.isSafeInteger(max) || range <= 0 || range >= RANGE_MAX) {
    throw new RangeError(`randomInt got ${min} and ${max}; expected rising integers that differ by less than 2^48`);
  }
  const drawn = randomBytes(6).readUIntBE(0, 6);
  // The last, incomplete multiple of the range would favor low results.
  return drawn < RANGE_MAX - (RANGE_MAX % range) ? deliver(min + (drawn % range), callback) : randomInt(...given);
}

export function timingSafeEqual(first, second) {
  if (viewOf(first).length !== viewOf(second).length) {
    throw new RangeError(`timingSafeEqual got ${first.byteLength} and ${second.byteLength} bytes; expected equal lengths`);
  }
  return host.areEqual(viewOf(first), viewOf(second));
}

const all = { createHash, createHmac, getHashes, getRandomValues, hash, randomBytes, randomFillSync, randomInt, randomUUID, subtle, timingSafeEqual, webcrypto };
// Callers catch the errors of these functions, and would take them for a wrong key or signature.
for (const name of "createCipheriv createDecipheriv createPrivateKey createPublicKey createSecretKey createSign createVerify hkdfSync pbkdf2 pbkdf2Sync privateDecrypt publicEncrypt scrypt scryptSync sign verify".split(" ")) {
  all[name] = () => host.unsupported(`node:crypto does not support ${name}, only hashes, HMAC and random values; crypto.subtle has AES-GCM and verifies signatures`);
}
export default all;
