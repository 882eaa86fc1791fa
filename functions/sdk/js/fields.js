/** Field lists, the format of the imports `http` and `tables`. */
import { utf8 } from "./text.js";

/** Packs texts and byte strings. */
export function packFields(fields) {
  const parts = fields.map((field) => (typeof field === "string" ? utf8(field) : field));
  const bytes = new Uint8Array(parts.reduce((length, part) => length + 4 + part.length, 0));
  const view = new DataView(bytes.buffer);
  let at = 0;
  for (const part of parts) {
    view.setInt32(at, part.length, true);
    bytes.set(part, at + 4);
    at += 4 + part.length;
  }
  return bytes;
}

/** Returns each field as bytes or null. */
export function unpackFields(bytes) {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const fields = [];
  for (let at = 0; at < bytes.length; ) {
    const length = view.getInt32(at, true);
    at += 4;
    fields.push(length < 0 ? null : bytes.subarray(at, (at += length)));
  }
  return fields;
}
