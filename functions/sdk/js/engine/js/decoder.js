/** The `TextDecoder` for all encodings of the web. */
export { TextDecoder } from "@exodus/bytes/encoding.js";
