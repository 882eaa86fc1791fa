/** `crypto`. */
import { randomBytes, unit } from "host";

export class Crypto {
  get subtle() {
    return unit("./subtle.js").subtle;
  }

  getRandomValues(array) {
    if (!/int\d/i.test(array?.[Symbol.toStringTag])) {
      throw new DOMException("getRandomValues fills only typed arrays of integers, such as a Uint8Array", "TypeMismatchError");
    }
    new Uint8Array(array.buffer, array.byteOffset, array.byteLength).set(randomBytes(array.byteLength));
    return array;
  }

  randomUUID() {
    const bytes = randomBytes(16);
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    return bytes.toHex().replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }
}

export const crypto = new Crypto();
