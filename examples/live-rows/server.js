// Serves the page, and stands in for your login: it signs a token for any name, without a password.
const { generateKeyPairSync, randomUUID, sign } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { createServer } = require("node:http");
const { join } = require("node:path");

const ORIGIN = "http://localhost:8080";
const CLIENT = join(require.resolve("@electric-sql/client/package.json"), "../dist/index.browser.mjs");
const { publicKey, privateKey } = generateKeyPairSync("ed25519");
const kid = randomUUID();

function token(user) {
  const claims = { iss: ORIGIN, aud: "shop", sub: user, exp: Math.floor(Date.now() / 1000) + 300 };
  const text = [{ alg: "EdDSA", kid }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${text}.${sign(null, Buffer.from(text), privateKey).toString("base64url")}`;
}

const ROUTES = {
  "/": () => ["text/html", readFileSync(join(__dirname, "index.html"))],
  "/page.js": () => ["text/javascript", readFileSync(join(__dirname, "page.js"))],
  "/client.js": () => ["text/javascript", readFileSync(CLIENT)],
  "/keys": () => ["application/json", JSON.stringify({ keys: [{ ...publicKey.export({ format: "jwk" }), kid }] })],
  "/token": (query) => ["text/plain", token(query.get("user") ?? "ada")],
};

createServer((request, response) => {
  const url = new URL(request.url, ORIGIN);
  const [type, body] = ROUTES[url.pathname]?.(url.searchParams) ?? [];
  response.writeHead(body ? 200 : 404, { "content-type": type ?? "text/plain" }).end(body);
}).listen(8080, "127.0.0.1", () => console.log(`The shop is at ${ORIGIN}`));
