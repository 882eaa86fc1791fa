/** `TextEncoder` and `TextDecoder`. */
import { decode, decodeLeniently, unit, utf8 } from "host";

export class TextEncoder {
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
}

/** Decodes whole texts in UTF-8 by itself, because the decoder for all other cases is large and slow. */
export class TextDecoder {
  #options;
  #general;
  #isStreaming = false;

  constructor(label = "utf-8", options) {
    this.#options = { fatal: Boolean(options?.fatal), ignoreBOM: Boolean(options?.ignoreBOM) };
    if (!/^utf-?8$/i.test(label)) {
      this.#load(label);
    }
  }

  get encoding() {
    return this.#general?.encoding ?? "utf-8";
  }

  get fatal() {
    return this.#options.fatal;
  }

  get ignoreBOM() {
    return this.#options.ignoreBOM;
  }

  decode(input, options) {
    const isWhole = !this.#isStreaming && !options?.stream;
    this.#isStreaming = Boolean(options?.stream);
    const bytes = input instanceof ArrayBuffer ? new Uint8Array(input) : input;
    if (!isWhole || !(bytes instanceof Uint8Array) || this.encoding !== "utf-8") {
      return this.#load("utf-8").decode(input, options);
    }
    const text = this.fatal ? decode(bytes) : decodeLeniently(bytes);
    return text[0] === "\ufeff" && !this.ignoreBOM ? text.slice(1) : text;
  }

  #load(label) {
    return (this.#general ??= new (unit("./decoder.js").TextDecoder)(label, this.#options));
  }
}
