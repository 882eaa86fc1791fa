/** A function whose records are expressions. It writes the value of each, or the name of its error. */
import { Buffer as Imported } from "node:buffer";
import node, { subtle } from "node:crypto";

/** Returns fixed bytes that start in the middle of their buffer. */
const bytes = (length) => Uint8Array.from({ length: length + 5 }, (_, at) => at * at * 37 + length).subarray(3, -2);
const hex = (text) => Buffer.from(text, "hex");
const aes = (length) => subtle.importKey("raw", bytes(length), "AES-GCM", true, ["encrypt", "decrypt"]);
const hmac = (length, hash) => subtle.importKey("raw", bytes(length), { name: "hmac", hash }, true, ["sign", "verify"]);
const scope = { Imported, aes, bytes, hex, hmac, node, subtle };

function comparable(_, value) {
  if (value instanceof CryptoKey) return [value.type, value.extractable, value.algorithm, value.usages];
  if (value instanceof ArrayBuffer) return [...new Uint8Array(value)];
  return value?.constructor === Object ? Object.entries(value).sort() : value;
}

export function evaluate(expression) {
  const run = new Function(...Object.keys(scope), `return async () => ${expression}`)(...Object.values(scope));
  return run().then((value) => JSON.stringify(value ?? null, comparable), (error) => error.name);
}

export const process = async (record, out) => out.value(await evaluate(record.text()));
