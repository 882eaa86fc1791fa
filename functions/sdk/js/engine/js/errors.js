/** Turns a thrown value into the message of a failed record or deploy. */
import { scriptText } from "host";
import { shown } from "./inspect.js";
import { atLine, framesOf, placeOf } from "./stack.js";

export function messageOf(error) {
  if (!(error instanceof Error)) {
    return shown(error);
  }
  const frames = framesOf(withLine(error));
  const stack = frames.map(({ name, place }) => (name === undefined ? "" : `\n    at ${name} (${place})`));
  const kind = error instanceof SyntaxError && stack[0] === "" ? "syntax error: " : "";
  const cause = error.cause ?? (error instanceof AggregateError ? error.errors : undefined);
  const reason = cause === undefined ? "" : ` (cause: ${shown(cause)})`;
  return `${kind}${error.message || error.name}${hint(error)}${placeOf(error, frames)}${reason}${stack.join("")}`;
}

export function unknownImport(name, known) {
  const message = `can't import "${name}": a script can import only ${known.join(", ")}; \`millstream function build\` bundles other files and npm packages into one script`;
  return atImport(new Error(message), name);
}

/** Adds the line to the errors of imports and exports, for which QuickJS has none. */
function withLine(error) {
  const [, module, variable] = /^Could not find export .* in module '(.*)'$|^exported variable '(.*)' does not exist$/.exec(error.message) ?? [];
  if (variable !== undefined) {
    return atMatch(error, variable, (name) => `(^\\s*|\\bexport\\s*\\{.*)\\b${name}\\b`);
  }
  return module === undefined ? error : atImport(error, module);
}

function atImport(error, module) {
  return atMatch(error, module, (name) => `(\\bfrom|\\bimport)[\\s(]*["']${name}["']`);
}

/** Gives an error the first line of code that has `name` in a pattern. */
function atMatch(error, name, patternOf) {
  const pattern = new RegExp(patternOf(RegExp.escape(name)));
  const index = scriptText().split("\n").findIndex((line) => line.includes(name) && pattern.test(line) && !/^\s*(\/\/|\*|import type )/.test(line));
  return index < 0 ? error : atLine(error, index + 1);
}

const NETWORK = "a function has no sockets; use fetch";
const NODE = "functions do not run in Node.js; use a package that works in browsers";
const BROWSER = "functions do not run in a browser; use a package that works in web workers";

/** Explanations for missing globals of browsers and Node.js. */
const ABSENT = {
  setImmediate: `${NODE}, and setTimeout`,
  requestAnimationFrame: BROWSER,
  XMLHttpRequest: NETWORK,
  WebSocket: NETWORK,
  EventSource: NETWORK,
  process: NODE,
  require: "functions are ES modules; write `import name from \"package\"`",
  module: "functions are ES modules; write `export function process(record, out)`",
  exports: "functions are ES modules; write `export function process(record, out)`",
  global: `${NODE}, and globalThis`,
  __dirname: NODE,
  __filename: NODE,
  WebAssembly: "functions can't load WebAssembly; use a package that is all JavaScript",
  document: BROWSER,
  window: BROWSER,
};

function explanation(name) {
  if (Object.hasOwn(ABSENT, name)) {
    return ABSENT[name];
  }
  return /^(Readable|Writable|Transform|(Dec|C)ompression|Text(De|En)coder)Stream/.test(name) ? "functions have no streams; use whole texts or bytes" : undefined;
}

/** Returns an explanation to append to an error message, or an empty text. */
function hint(error) {
  const name = error instanceof ReferenceError ? /^'?([\w$]+)'? is not defined/.exec(error.message)?.[1] : undefined;
  const text = name && explanation(name);
  return text ? `: ${text}` : "";
}
