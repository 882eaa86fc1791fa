/**
 * SDK for Millstream functions in JavaScript and TypeScript.
 *
 * A function is a module that exports `process(record, out)`, and `configure(settings)` if it has settings. The build turns it
 * into a component. `out.keep()`, `out.value(..)`, `out.json(..)` and `out.row({..})` write the output for a record. A record
 * without output is dropped, and the function's error policy applies if `process` throws. `process` may be async if it only
 * waits for its own promises: the record is done when its promise is settled. A return value is an error.
 */
import { forgetJobs, hasJobs, settled } from "./promise.js";
import "./console.js";
import { hint } from "./globals.js";
import { emit } from "millstream:transform/sink@1.0.0";
import { log as write } from "millstream:transform/logger@1.0.0";
import { Batch, Record } from "./batch.js";
import { shown } from "./inspect.js";
import { withExactIntegers } from "./json.js";
import { Output } from "./output.js";

export { Batch, Record, Output };

/** Writes a line to the function's log. The level is "debug", "info", "warn" or "error". */
export function log(level, message) {
  write(level, shown(message));
}

function words(error) {
  return error instanceof Error ? `${error.message}${hint(error)}` : shown(error);
}

/**
 * Throws an error for a return value of `process`, which would be lost. False and null are allowed, because filters may end with
 * `condition && out.keep()`.
 */
function refuse(returned) {
  const kind = typeof returned?.next === "function" ? "a generator, which nothing runs" : `a value (${shown(returned).slice(0, 100)}), which goes nowhere`;
  throw new TypeError(`process returned ${kind}: say what becomes of the record by out.json(..), out.value(..), out.row(..) or out.keep()`);
}

/** Processes one record and runs its promise callbacks. */
function one(module, record, out) {
  let returned = module.process(record, out);
  if (returned !== undefined || hasJobs()) {
    returned = settled(returned);
    if (returned !== undefined && returned !== null && returned !== false) {
      refuse(returned);
    }
  }
}

/**
 * Creates the exports of the component for a function's module. The build calls it. `load` evaluates and returns the module. This
 * happens when an instance starts, not when the component is built, so that constants such as the current time are correct.
 */
export function component(load) {
  let module;
  const out = new Output();
  return {
    configure(settings) {
      try {
        module = load();
        if (typeof module.process !== "function") {
          throw new TypeError("the function's module must export process(record, out)");
        }
        settled(module.configure?.(withExactIntegers(settings, JSON.parse(settings))));
      } catch (error) {
        forgetJobs();
        throw words(error);
      }
    },
    process(bytes) {
      const batch = new Batch(bytes);
      out.clear(batch.length);
      for (let index = 0; index < batch.length; index++) {
        out.input = index;
        try {
          one(module, new Record(batch, index), out);
        } catch (error) {
          forgetJobs();
          out.fail(words(error));
        }
      }
      emit(out.pack());
    },
  };
}
