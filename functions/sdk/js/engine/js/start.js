/** The only unit that every instance runs. It lists the globals and modules that other units supply. */
import { random, unit, unsupported } from "host";

/** The globals that each unit exports. The first use of one loads its unit. */
const GLOBALS = {
  "./blob.js": ["Blob", "File", "FormData"],
  "./buffer.js": ["Buffer"],
  "./clone.js": ["structuredClone"],
  "./console.js": ["console", "reportError"],
  "./crypto.js": ["Crypto", "crypto"],
  "./events.js": ["AbortController", "AbortSignal", "CustomEvent", "ErrorEvent", "Event", "EventTarget", "MessageChannel", "MessageEvent", "MessagePort", "PromiseRejectionEvent"],
  "./fetch.js": ["Headers", "Request", "Response", "fetch"],
  "./intl.js": ["Intl"],
  "./pattern.js": ["URLPattern"],
  "./subtle.js": ["CryptoKey", "SubtleCrypto"],
  "./text.js": ["TextDecoder", "TextEncoder"],
  "./timeouts.js": ["Performance", "clearInterval", "clearTimeout", "performance", "setInterval", "setTimeout"],
  "./url.js": ["URL", "URLSearchParams"],
};

/** The unit of each module that a script can import. */
const MODULES = { millstream: "./millstream.js", "node:buffer": "./buffer.js", "node:crypto": "./node-crypto.js" };

export function exportsOf(name) {
  // Packages also write "buffer" and "buffer/".
  const known = [name, `node:${name.replace("/", "")}`].find((one) => Object.hasOwn(MODULES, one));
  if (known === undefined) {
    throw unit("./errors.js").unknownImport(name, Object.keys(MODULES));
  }
  return unit(MODULES[known]);
}

// `function build` makes this the `require` of the CommonJS packages in a bundle.
globalThis[Symbol.for("millstream.require")] = (name) => exportsOf(name).default ?? exportsOf(name);

function define(object, name, value) {
  Reflect.defineProperty(object, name, { value, writable: true, configurable: true });
  return value;
}

const loading = new Set();

/** A package may look for the global that it supplies, and must not find it. */
function loadGlobal(file, name) {
  if (loading.has(file)) {
    return undefined;
  }
  loading.add(file);
  try {
    return define(globalThis, name, unit(file)[name]);
  } finally {
    loading.delete(file);
  }
}

for (const [file, names] of Object.entries(GLOBALS)) {
  for (const name of names) {
    Object.defineProperty(globalThis, name, {
      get: () => loadGlobal(file, name),
      set(value) {
        define(this ?? globalThis, name, value);
      },
      configurable: true,
    });
  }
}

globalThis.self = globalThis;
globalThis.navigator = { userAgent: "Millstream" };
// QuickJS would seed its generator with the clock.
Math.random = random;
// The script's own frame may be far below those of a package.
Error.stackTraceLimit = 50;

define(Promise.prototype, "toJSON", () => {
  throw new TypeError("a Promise has no JSON form: await it first");
});

// QuickJS does not remember the last match, so these would be undefined without an error.
const lastMatch = { get: () => unsupported("functions do not support RegExp.$1 and the like; use the result of match or exec"), configurable: true };
for (const name of "$1 $2 $3 $4 $5 $6 $7 $8 $9 $_ $& $+ $` $' input lastMatch lastParen leftContext rightContext".split(" ")) {
  Object.defineProperty(RegExp, name, lastMatch);
}

// QuickJS has these methods, but they ignore locales and options.
let localeMethods;
for (const [type, method, name = "toLocaleString"] of [
  [Number, "number"],
  [BigInt, "number"],
  [Array, "list"],
  [Object.getPrototypeOf(Uint8Array), "list"],
  [Date, "dateAndTime"],
  [Date, "date", "toLocaleDateString"],
  [Date, "time", "toLocaleTimeString"],
  [String, "compare", "localeCompare"],
  [String, "lower", "toLocaleLowerCase"],
  [String, "upper", "toLocaleUpperCase"],
]) {
  define(type.prototype, name, function (first, second, third) {
    localeMethods ??= unit("./intl.js").methods;
    return localeMethods[method](this, first, second, third);
  });
}
