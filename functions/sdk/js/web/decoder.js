/** `TextDecoder`, with all encodings of the web. */
import { TextDecoder as Decoder } from "@exodus/bytes/encoding.js";
import { binary, decode } from "../text.js";

globalThis.TextDecoder = class TextDecoder extends Decoder {
  #isStreaming = false;

  decode(input, options) {
    const isWhole = !this.#isStreaming && !options?.stream;
    this.#isStreaming = Boolean(options?.stream);
    // The engine's own functions are many times faster than the package's loops.
    if (isWhole && input instanceof Uint8Array && input[0] !== 0xef && this.encoding === "utf-8") {
      try {
        return decode(binary(input));
      } catch {
        // The package replaces or reports invalid bytes.
      }
    }
    return super.decode(input, options);
  }
};
