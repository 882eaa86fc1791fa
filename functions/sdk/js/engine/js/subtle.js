/** `crypto.subtle`. Libraries take an error for a wrong signature, so all that only we lack is `unsupported`. */
import * as host from "host";

const RSA = "RSASSA-PKCS1-v1_5";
const HASHES = ["SHA-1", "SHA-256", "SHA-384", "SHA-512"];
const MISSING = /^(RSA-(PSS|OAEP)|AES-(CBC|CTR|KW)|ECDH|HKDF|PBKDF2|(Ed|X)(25519|448))$/i;

function refuse(name, message) {
  throw new DOMException(message, name);
}

function lack(feature) {
  host.unsupported(`crypto.subtle does not support ${feature}; it has digests, HMAC and AES-GCM, and verifies ${RSA} and ECDSA on P-256. Use an npm package that is all JavaScript`);
}

function bytesOf(data) {
  if (!ArrayBuffer.isView(data) && !(data instanceof ArrayBuffer)) {
    throw new TypeError(`crypto.subtle got a value of type ${typeof data}; expected bytes, as from new TextEncoder().encode(text)`);
  }
  return new Uint8Array(data.buffer ?? data, data.byteOffset, data.byteLength);
}

/** Returns the standard spelling of an algorithm's name. */
function nameOf(algorithm, known) {
  const name = algorithm?.name ?? algorithm;
  if (typeof name !== "string") {
    throw new TypeError(`an algorithm or its hash has no name; expected one of ${known.join(", ")}`);
  }
  const found = known.find((one) => one.toUpperCase() === name.toUpperCase());
  return found ?? (MISSING.test(name) ? lack(name) : refuse("NotSupportedError", `the algorithm is ${name}; expected one of ${known.join(", ")}`));
}

const hashOf = (algorithm) => nameOf(algorithm, HASHES).replace("SHA-", "sha");
const encode = (bytes) => bytes.toBase64({ alphabet: "base64url", omitPadding: true });
const invalid = (expected) => refuse("DataError", `the key is invalid; expected ${expected}`);

function decode(text) {
  try {
    return Uint8Array.fromBase64(text.replaceAll("-", "+").replaceAll("_", "/"));
  } catch {
    return invalid("a JWK with all its members in base64url");
  }
}

/**
 * The algorithms with keys. `read` returns the *material* of a key, in the form that the host takes,
 * and its members of `key.algorithm`. `jwk` returns the members of its JWK.
 */
const ALGORITHMS = {
  HMAC: {
    formats: ["raw", "jwk"],
    usages: ["sign", "verify"],
    read(format, data, { hash, length }) {
      const secret = format === "jwk" ? decode(data.k) : data;
      const members = { hash: { name: nameOf(hash, HASHES) }, length: secret.length * 8 };
      return secret.length > 0 && (length ?? members.length) === members.length ? [secret, members] : invalid(`${length ?? "at least 8"} bits`);
    },
    jwk: (secret, { hash }) => ({ kty: "oct", alg: `HS${hash.name.slice(4)}`, k: encode(secret) }),
    verify: (secret, hash, data, signature) => host.areEqual(host.hmac(hash, secret, data), signature),
  },
  "AES-GCM": {
    formats: ["raw", "jwk"],
    usages: ["encrypt", "decrypt", "wrapKey", "unwrapKey"],
    read(format, data) {
      const secret = format === "jwk" ? decode(data.k) : data;
      return [16, 24, 32].includes(secret.length) ? [secret, { length: secret.length * 8 }] : invalid(`16, 24 or 32 bytes, not ${secret.length}`);
    },
    jwk: (secret, { length }) => ({ kty: "oct", alg: `A${length}GCM`, k: encode(secret) }),
  },
  [RSA]: {
    formats: ["spki", "jwk"],
    usages: ["verify"],
    read(format, data, { hash }) {
      const [n, e] = (format === "jwk" ? host.rsaKey(decode(data.n), decode(data.e)) : host.rsaKey(data)) ?? invalid("a public RSA key of 1024 to 8192 bits");
      return [[n, e], { modulusLength: n.length * 8 + 24 - Math.clz32(n[0]), publicExponent: e.slice(), hash: { name: nameOf(hash, HASHES) } }];
    },
    jwk: ([n, e], { hash }) => ({ kty: "RSA", alg: `RS${hash.name.slice(4)}`, n: encode(n), e: encode(e) }),
    verify: ([n, e], hash, data, signature) => host.rsaVerify(n, e, hash, host.digest(hash, data), signature),
  },
  ECDSA: {
    formats: ["raw", "spki", "jwk"],
    usages: ["verify"],
    read(format, data, { namedCurve }) {
      if (/^P-(384|521)$/.test(namedCurve)) {
        lack(`the curve ${namedCurve}`);
      }
      const members = { namedCurve: nameOf(namedCurve, ["P-256"]) };
      // Some issuers omit the leading zeros of a coordinate.
      const coordinate = (text) => decode(text).toHex().replace(/^0+/, "").padStart(64, "0");
      const bytes = format === "jwk" ? Uint8Array.fromHex(`04${coordinate(data.x)}${coordinate(data.y)}`) : data;
      return [host.p256Key(bytes, format === "spki") ?? invalid("a public key on P-256"), members];
    },
    jwk: (point) => ({ kty: "EC", crv: "P-256", x: encode(point.subarray(1, 33)), y: encode(point.subarray(33)) }),
    verify: (point, hash, data, signature) => host.p256Verify(point, host.digest(hash, data), signature),
  },
};

const materials = new WeakMap();

export class CryptoKey {
  get [Symbol.toStringTag]() {
    return "CryptoKey";
  }
}

function materialOf(key) {
  if (!materials.has(key)) {
    throw new TypeError("the key is not a CryptoKey; expected the awaited result of importKey or generateKey");
  }
  return materials.get(key);
}

/** Returns the material of a key that allows this use. */
function use(key, algorithm, usage) {
  const material = materialOf(key);
  const name = nameOf(algorithm, Object.keys(ALGORITHMS));
  if (name !== key.algorithm.name || !key.usages.includes(usage)) {
    refuse("InvalidAccessError", `the key is for ${key.algorithm.name} with the usages [${key.usages}]; expected ${name} with ${usage}`);
  }
  return material;
}

/** Refuses a JWK that was issued for another purpose than that of its key. */
function checkPurpose(jwk, key) {
  const { name } = key.algorithm;
  const own = { alg: "ES256", use: name === "AES-GCM" ? "enc" : "sig", ...ALGORITHMS[name].jwk(materialOf(key), key.algorithm) };
  const wrong = ["kty", "crv"].find((member) => jwk[member] !== own[member]) ?? ["alg", "use"].find((member) => (jwk[member] ?? own[member]) !== own[member]);
  if (wrong) {
    invalid(`${wrong} ${own[wrong]}, not ${jwk[wrong]}`);
  }
  if ((jwk.ext === false && key.extractable) || key.usages.some((usage) => jwk.key_ops?.includes(usage) === false)) {
    invalid("a JWK whose ext and key_ops allow this import");
  }
}

function crypt(usage, algorithm, key, data) {
  const secret = use(key, algorithm, usage);
  const { iv, additionalData = new Uint8Array(), tagLength = 128 } = algorithm;
  const nonce = bytesOf(iv);
  if (nonce.length < 12) {
    refuse("OperationError", `the iv has ${nonce.length} bytes; expected 12`);
  }
  if (![12, 16].includes(nonce.length) || Number(tagLength) !== 128) {
    lack(`an iv of ${nonce.length} bytes with a tag of ${tagLength} bits, only 12 or 16 with 128`);
  }
  const result = host.aesGcm(secret, nonce, bytesOf(data), bytesOf(additionalData), usage === "encrypt");
  return result?.buffer ?? refuse("OperationError", "the data was changed, or encrypted with another key, iv or additionalData");
}

export class SubtleCrypto {
  async digest(algorithm, data) {
    return host.digest(hashOf(algorithm), bytesOf(data)).buffer;
  }

  async importKey(format, data, algorithm, extractable, usages) {
    const name = nameOf(algorithm, Object.keys(ALGORITHMS));
    const kind = ALGORITHMS[name];
    const type = kind.formats.includes("spki") ? "public" : "secret";
    if (format === "pkcs8" || data?.d !== undefined) {
      lack("private keys");
    }
    if (!kind.formats.includes(format)) {
      refuse("NotSupportedError", `the format is ${format}; expected one of ${kind.formats.join(", ")}`);
    }
    if (usages.some((usage) => !kind.usages.includes(usage)) || (type === "secret" && usages.length === 0)) {
      refuse("SyntaxError", `the usages are [${usages}]; expected some of ${kind.usages.join(", ")}`);
    }
    const [material, members] = kind.read(format, format === "jwk" ? data : bytesOf(data).slice(), typeof algorithm === "string" ? {} : algorithm);
    const key = Object.freeze(Object.assign(new CryptoKey(), { type, extractable: Boolean(extractable), algorithm: { name, ...members }, usages: [...usages] }));
    materials.set(key, material);
    if (format === "jwk") {
      checkPurpose(data, key);
    }
    return key;
  }

  async generateKey(algorithm, extractable, usages) {
    const name = nameOf(algorithm, Object.keys(ALGORITHMS));
    if (ALGORITHMS[name].formats.includes("spki")) {
      lack("private keys");
    }
    const bits = algorithm.length ?? (name !== "HMAC" ? 0 : /384|512/.test(hashOf(algorithm.hash)) ? 1024 : 512);
    return this.importKey("raw", host.randomBytes(bits / 8), algorithm, extractable, usages);
  }

  async exportKey(format, key) {
    const material = materialOf(key);
    const kind = ALGORITHMS[key.algorithm.name];
    if (!key.extractable || !kind.formats.includes(format)) {
      refuse("InvalidAccessError", `the key is not extractable as ${format}`);
    }
    if (format === "jwk") {
      return { key_ops: [...key.usages], ext: true, ...kind.jwk(material, key.algorithm) };
    }
    return format === "raw" ? material.slice().buffer : lack(`an export as ${format}`);
  }

  async sign(algorithm, key, data) {
    const secret = use(key, algorithm, "sign");
    return host.hmac(hashOf(key.algorithm.hash), secret, bytesOf(data)).buffer;
  }

  async verify(algorithm, key, signature, data) {
    const material = use(key, algorithm, "verify");
    return ALGORITHMS[key.algorithm.name].verify(material, hashOf(key.algorithm.hash ?? algorithm.hash), bytesOf(data), bytesOf(signature));
  }

  async encrypt(algorithm, key, data) {
    return crypt("encrypt", algorithm, key, data);
  }

  async decrypt(algorithm, key, data) {
    return crypt("decrypt", algorithm, key, data);
  }
}

for (const name of ["deriveBits", "deriveKey", "unwrapKey", "wrapKey"]) {
  SubtleCrypto.prototype[name] = async () => lack(name);
}

export const subtle = new SubtleCrypto();
