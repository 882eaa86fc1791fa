/** Prints expressions for `evaluate.mjs`, each with its result in Node.js. */
import { generateKeyPairSync, sign } from "node:crypto";
import { evaluate } from "./evaluate.mjs";

const cases = [];
const add = (lines) => cases.push(...lines.trim().split(/\n\s*/));
const literal = (value) => (value instanceof Buffer ? `hex("${value.toString("hex")}")` : JSON.stringify(value));

for (const encoding of [undefined, "utf8", "UTF-8", "hex", "base64", "base64url", "latin1", "binary", "ascii", "utf16le", "nonesuch"].map(literal)) {
  for (const text of ["a", "c0FFee", "abc", "12g4", "-_+/ w\n==", "YQ==YQ==", "café ☃", "\ufeffa\ud800"].map(literal)) {
    add(`[Buffer.from(${text}, ${encoding}), Buffer.byteLength(${text}, ${encoding}), Buffer.isEncoding(${encoding})]
      ((to) => [to.write(${text}, 1, 4, ${encoding}), to])(Buffer.alloc(6))`);
  }
  for (const range of ["", "1", "2, 7", "-3, 900", "1.5, 4.9"]) {
    add(`Buffer.from(bytes(61)).subarray(1).toString(${encoding}, ${range})`);
  }
}
add(`[Imported === Buffer, Buffer.isBuffer(hex("01").subarray(0)), Buffer.isBuffer(bytes(1)), hex("01") instanceof Uint8Array]
  ["f09f98", "f09f9880", "eda080", "c080", "efbbbf41", ""].map((one) => [String(hex(one)), hex(one).toString("utf8", 3, 1), hex(one).utf8Slice()])
  [Buffer.concat([bytes(2), hex("ff")], 5), Buffer.compare(bytes(2), bytes(3)), Buffer.from(bytes(4)).equals(bytes(4)), Buffer.from(bytes(4)).includes(bytes(4))]
  ((to) => [hex("010203").copy(to, 1), to])(bytes(3))
  ((all) => [all.slice(1).fill(7), all, structuredClone(all)])(hex("010203"))
  ((all) => [all.readInt32BE(1), all.readDoubleLE(), all.readUIntLE(2, 5), String(all.readBigInt64BE()), all.swap32()])(Buffer.from(bytes(12)))
  [Buffer.from("aéb,é").indexOf("é", 2), Buffer.from("a,b,").lastIndexOf(44), Buffer.alloc(5, "é"), Buffer.from(bytes(4).buffer, 1, 2)]
  ((to) => [to.write("é"), to.write("_w", 2, "base64url"), to.utf8Write("☃☃", 3), to.write("a", 8), to])(Buffer.alloc(8))
  hex("01").write("a", 2)
  hex("01").readUInt16BE()
  Buffer.from(5)
  new Response(Buffer.from("abc").subarray(1)).text()
  [new TextDecoder().decode(hex("c3a9")), new TextDecoder("utf-16le").decode(hex("e900")), new TextDecoder("latin1").decode(hex("80e9").subarray(1))]`);

const LENGTHS = [0, 1, 55, 64, 129, 1000];
for (const length of LENGTHS) {
  for (const hash of ["md5", "sha1", "sha224", "SHA256", "sha-256", "RSA-SHA256", "sha384", "sha512", "nonesuch"]) {
    add(`node.createHash("${hash}").update(bytes(${length})).copy().update("é").update("c0ff", "hex").digest("base64url")
      [node.createHmac("${hash}", bytes(${length})).update("é").digest(), node.createHmac("${hash}", "é").digest("hex")]`);
  }
  for (const hash of ["SHA-1", "sha-256", "SHA-384", "SHA-512"]) {
    const key = `await hmac(${length}, "${hash}")`;
    add(`subtle.digest({ name: "${hash}" }, bytes(${length}))
      [${key}, await subtle.sign("HMAC", ${key}, bytes(9).buffer), await subtle.exportKey("jwk", ${key})]
      Promise.all([undefined, 0, -1].map(async (end) => subtle.verify("HMAC", ${key}, (await subtle.sign("HMAC", ${key}, bytes(9))).slice(0, end), bytes(9))))`);
  }
  for (const key of [16, 24, 32, 20].map((size) => `await aes(${size})`)) {
    for (const options of ["iv: bytes(12)", "iv: bytes(16), additionalData: bytes(7), tagLength: 128"]) {
      const sealed = `await subtle.encrypt({ name: "AES-GCM", ${options} }, ${key}, bytes(${length}))`;
      add(`[${sealed}, await subtle.decrypt({ name: "AES-GCM", ${options} }, ${key}, ${sealed})]
        subtle.decrypt({ name: "AES-GCM", ${options}, additionalData: bytes(1) }, ${key}, ${sealed})`);
    }
  }
}

for (const [type, options] of [["rsa", { modulusLength: 2048 }], ["rsa", { modulusLength: 1028, publicExponent: 3 }], ["ec", { namedCurve: "P-256" }]]) {
  const { publicKey, privateKey } = generateKeyPairSync(type, options);
  const jwk = publicKey.export({ format: "jwk" });
  const spki = publicKey.export({ format: "der", type: "spki" });
  const wrong = [{ kty: "oct" }, { use: "enc" }, { ext: false }, { key_ops: ["sign"] }, { n: undefined, x: jwk.y }].map((change) => ["jwk", { ...jwk, ...change }]);
  for (const hash of ["SHA-1", "SHA-256", "SHA-384", "SHA-512"]) {
    const algorithm = literal({ name: type === "rsa" ? "RSASSA-PKCS1-v1_5" : "ECDSA", namedCurve: "P-256", hash });
    const signed = (text) => sign(hash, Buffer.from(text), { key: privateKey, dsaEncoding: "ieee-p1363" });
    for (const [format, data] of [["jwk", jwk], ["spki", spki], ["raw", spki.subarray(-65)], ["spki", spki.subarray(1)], ...wrong]) {
      const key = `await subtle.importKey("${format}", ${literal(data)}, ${algorithm}, true, ["verify"])`;
      const good = signed("a");
      const signatures = [good, signed("b"), good.subarray(1), Buffer.from([0, ...good]), Buffer.alloc(0), Buffer.alloc(good.length), Buffer.alloc(good.length, 255)];
      add(`((key) => Promise.all([key, subtle.exportKey("jwk", key), ...[${signatures.map(literal)}].map((one) => subtle.verify(${algorithm}, key, one, hex("61")))]))(${key})`);
    }
  }
}

add(`subtle.digest("MD5", bytes(1))
  subtle.digest("SHA-256", "text")
  subtle.sign("HMAC", await aes(16), bytes(1))
  subtle.sign("HMAC", bytes(16), bytes(1))
  subtle.decrypt({ name: "AES-GCM", iv: bytes(12) }, await aes(16), bytes(3))
  subtle.importKey("raw", bytes(16), "AES-GCM", false, ["sign"])
  subtle.exportKey("raw", await subtle.importKey("jwk", await subtle.exportKey("jwk", await aes(32)), "AES-GCM", true, ["decrypt"]))
  subtle.importKey("jwk", await subtle.exportKey("jwk", await hmac(9, "SHA-1")), { name: "HMAC", hash: "SHA-256" }, true, ["sign"])
  [await subtle.generateKey({ name: "AES-GCM", length: 256 }, false, ["encrypt"]), await subtle.generateKey({ name: "HMAC", hash: "SHA-512" }, true, ["sign"])]
  ((hash) => [hash.digest(), hash.digest()])(node.createHash("md5"))
  node.createHash("md5").update(5)
  [node.timingSafeEqual(bytes(3), bytes(3)), node.timingSafeEqual(hex("01"), hex("02")), node.webcrypto.subtle === crypto.subtle]
  node.timingSafeEqual(bytes(3), bytes(4))
  [new Set(node.randomBytes(20000)).size, node.randomUUID().length, node.randomFillSync(new BigUint64Array(4), 1, 2).map((one) => BigInt(one > 0)).join()]
  [...new Set(Array.from({ length: 500 }, () => [node.randomInt(2), node.randomInt(-1, 2)].join()))].sort()
  new Promise((resolve) => node.randomBytes(3, (error, made) => resolve([error, made.length])))
  node.randomInt(3, 3)
  crypto.getRandomValues(new Float64Array(1))`);

console.log(JSON.stringify(await Promise.all(cases.map(async (one) => [one, await evaluate(one)]))));
