/**
 * Encodes and decodes UTF-8. In QuickJS, a loop takes about 200 ns per byte. Its native functions (base64, escape,
 * decodeURIComponent) take about 5 ns, so they convert the text, a whole batch at a time.
 */

/** Returns the bytes as a binary string (one character per byte). */
export function binary(bytes) {
  return atob(bytes.toBase64());
}

const BEYOND_ASCII = /[\x80-\xff]/;

/** Decodes a binary string as UTF-8. Throws if it is not valid UTF-8. */
export function decode(bytes) {
  if (!BEYOND_ASCII.test(bytes)) {
    return bytes;
  }
  try {
    return decodeURIComponent(escape(bytes));
  } catch {
    throw new Error("the bytes are not UTF-8");
  }
}

/** One valid UTF-8 character, or one invalid byte. */
const UTF8 = /[\x00-\x7f]+|[\xc2-\xdf][\x80-\xbf]|\xe0[\xa0-\xbf][\x80-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]{2}|\xed[\x80-\x9f][\x80-\xbf]|\xf0[\x90-\xbf][\x80-\xbf]{2}|[\xf1-\xf3][\x80-\xbf]{3}|\xf4[\x80-\x8f][\x80-\xbf]{2}|[^]/g;

/** Decodes bytes as UTF-8. An invalid byte becomes U+FFFD. */
export function decodeLeniently(bytes) {
  try {
    return decode(binary(bytes));
  } catch {
    return binary(bytes).replace(UTF8, (part) => (part.length === 1 && part > "\x7f" ? "\ufffd" : decode(part)));
  }
}

/** Encodes text as Latin-1. Returns undefined if a character is above 255. */
export function latin1(text) {
  try {
    return Uint8Array.fromBase64(btoa(text));
  } catch {
    return undefined;
  }
}

/** Encodes text as UTF-8. An unpaired surrogate becomes U+FFFD. */
export function utf8(text) {
  return latin1(unescape(encodeURIComponent(text.toWellFormed())));
}
