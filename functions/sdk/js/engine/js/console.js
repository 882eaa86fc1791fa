/** `console`, which writes to the function's log. */
import { log } from "host";
import { format, inspect } from "./inspect.js";
import { placeOf } from "./stack.js";

let indent = "";
const counts = new Map();
const times = new Map();

function write(level, values) {
  log(level, indent + format(values));
}

function elapsed(label) {
  const began = times.get(label);
  return began === undefined ? `${label}: no such timer` : `${label}: ${(performance.now() - began).toFixed(3)} ms`;
}

export const console = {
  log: (...values) => write("info", values),
  info: (...values) => write("info", values),
  debug: (...values) => write("debug", values),
  warn: (...values) => write("warn", values),
  error: (...values) => write("error", values),
  trace: (...values) => write("debug", [format(["Trace:", ...values]) + placeOf(new Error())]),
  dir: (value) => write("info", [inspect(value)]),
  table: (value) => write("info", [inspect(value)]),
  assert(holds, ...values) {
    if (!holds) {
      write("error", ["Assertion failed:", ...values]);
    }
  },
  count(label = "default") {
    counts.set(label, (counts.get(label) ?? 0) + 1);
    write("info", [`${label}: ${counts.get(label)}`]);
  },
  countReset: (label = "default") => void counts.delete(label),
  time: (label = "default") => void times.set(label, performance.now()),
  timeLog: (label = "default", ...values) => write("info", [elapsed(label), ...values]),
  timeEnd(label = "default") {
    write("info", [elapsed(label)]);
    times.delete(label);
  },
  group(...values) {
    if (values.length > 0) {
      write("info", values);
    }
    indent += "  ";
  },
  groupEnd: () => void (indent = indent.slice(2)),
};
console.groupCollapsed = console.group;

export const reportError = (error) => console.error(error);
