/**
 * SDK for Millstream functions in JavaScript and TypeScript.
 *
 * A function is a module that exports `process(record, out)`, `timer(timer, out)` or both, and `configure(settings, context)` if it
 * has settings. The build turns it into a component. `index.d.ts` describes the interface.
 */
import { forgetJobs, settled } from "./promise.js";
import "./console.js";
import { emit } from "millstream:transform/sink@2.0.0";
import { log as write } from "millstream:transform/logger@2.0.0";
import { Batch } from "./batch.js";
import { Call, messageOf } from "./call.js";
import { context, setConfigured } from "./context.js";
import { shown } from "./inspect.js";
import { parse, stringify as exactJson } from "./json.js";
import { setPlaces } from "./place.js";
import { adoptTimeouts } from "./timeouts.js";

export { Record } from "./batch.js";
export { Output } from "./output.js";
export { table } from "./table.js";

/** Writes a line to the function's log. The level is "debug", "info", "warn" or "error". */
export function log(level, message) {
  write(level, shown(message));
}

/** Like `JSON.stringify`, but with bigints and the digits of the numbers that the record has read. */
export function stringify(value) {
  return exactJson(value);
}

/**
 * Creates the exports of the component for a function's module. The build calls it. `load` evaluates and returns the module. This
 * happens when an instance starts, not when the component is built, so that constants such as the current time are correct.
 * `places` is described in place.js.
 */
export function component(load, places) {
  let module;
  setPlaces(places);
  return {
    configure(settings, contextText) {
      try {
        Object.assign(context, JSON.parse(contextText));
        module = load();
        if (typeof module.process !== "function" && typeof module.timer !== "function") {
          throw new TypeError("the function's module must export process(record, out) or timer(timer, out)");
        }
        settled(module.configure?.(parse(settings, "the settings"), context));
        adoptTimeouts(undefined);
        setConfigured();
      } catch (error) {
        forgetJobs();
        throw messageOf(error);
      }
    },
    process(bytes) {
      emit(new Call(module, new Batch(bytes)).run());
    },
  };
}
