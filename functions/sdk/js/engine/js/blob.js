/** `Blob`, `File` and `FormData`. */
import { FormDataEncoder } from "form-data-encoder";
import { Blob, File, FormData } from "formdata-node";

// The package's own method needs `ReadableStream`. It reads nested blobs from any async iterable.
Blob.prototype.stream = async function* () {
  yield await this.bytes();
};

Blob.prototype.bytes = async function () {
  return new Uint8Array(await this.arrayBuffer());
};

/** Returns the content and its type, for body.js. */
FormData.prototype[Symbol.for("millstream.encode")] = function () {
  const encoder = new FormDataEncoder(this);
  return [new Blob(encoder.values()).bytes(), encoder.contentType];
};

export { Blob, File, FormData };
