/** The body of a request or a response. It is whole, never a stream. */
import { decodeLeniently, parse, utf8 } from "host";

/** Value of the property `body`, which is a stream elsewhere. It can only become the body of another message. */
class WholeBody {
  constructor(content) {
    this.content = content;
  }

  cancel() {
    return Promise.resolve();
  }
}

for (const name of ["getReader", "pipeThrough", "pipeTo", "tee", Symbol.asyncIterator]) {
  WholeBody.prototype[name] = () => {
    throw new TypeError("a function has no streams; read the body with text(), json() or bytes()");
  };
}

/** Returns a body as text, a copy of its bytes, a promise of bytes or null, with its content type if it has one. */
export function encodeBody(body) {
  if (typeof body === "string") {
    return [body, "text/plain;charset=UTF-8"];
  }
  if (body === undefined || body === null) {
    return [null];
  }
  if (ArrayBuffer.isView(body)) {
    return [new Uint8Array(body.buffer, body.byteOffset, body.byteLength).slice()];
  }
  if (body instanceof ArrayBuffer) {
    return [new Uint8Array(body).slice()];
  }
  if (body instanceof WholeBody) {
    return [body.content];
  }
  switch (body[Symbol.toStringTag]) {
    case "URLSearchParams":
      return [String(body), "application/x-www-form-urlencoded;charset=UTF-8"];
    case "Blob":
    case "File":
      return [body.bytes(), body.type];
    case "FormData":
      return body[Symbol.for("millstream.encode")]();
    default:
      throw new TypeError("a body must be text, bytes, URLSearchParams, a Blob or FormData; stringify(..) of the SDK converts an object");
  }
}

export class Body {
  /** `content` is the first result of `encodeBody`. */
  constructor(content) {
    this._content = content;
    this.bodyUsed = false;
  }

  get body() {
    return this._content === null ? null : new WholeBody(this._content);
  }

  bytes() {
    return this.#read((content) => (typeof content === "string" ? utf8(content) : content.slice()));
  }

  arrayBuffer() {
    return this.bytes().then((bytes) => bytes.buffer);
  }

  text() {
    return this.#read(textOf);
  }

  json() {
    return this.#read((content) => parse(textOf(content), this.status === undefined ? "the request" : `the response (status ${this.status})`));
  }

  blob() {
    return this.bytes().then((bytes) => new Blob([bytes], { type: this.headers.get("content-type") ?? "" }));
  }

  formData() {
    return this.#read((content) => {
      const type = this.headers.get("content-type");
      if (!/^application\/x-www-form-urlencoded/i.test(type)) {
        throw new TypeError(`the content type is ${type}; formData() reads only application/x-www-form-urlencoded`);
      }
      const form = new FormData();
      new URLSearchParams(textOf(content)).forEach((value, name) => form.append(name, value));
      return form;
    });
  }

  #read(convert) {
    const content = this._content;
    this.bodyUsed = content !== null;
    return content instanceof Promise ? content.then(convert) : Promise.try(convert, content ?? "");
  }
}

function textOf(content) {
  const text = typeof content === "string" ? content : decodeLeniently(content);
  return text.startsWith("\ufeff") ? text.slice(1) : text;
}
