/** Context of the instance: the function's name, its use, and the names of its inputs, outputs and tables. */
export const context = {};

/** Returns the index of an output or a table. `flag` is the option of `function deploy` that adds one. */
export function indexOf(names, name, kind, flag) {
  const index = names.indexOf(name);
  if (index < 0) {
    throw new Error(`the function has no ${kind} "${name}", only [${names.join(", ")}]; deploy it with ${flag} ${name}`);
  }
  return index;
}

let isConfigured = false;

/** Notes that `configure` has returned. */
export function setConfigured() {
  isConfigured = true;
}

/** Throws an error during `configure`, when the host offers neither HTTP nor tables. */
export function checkConfigured(feature) {
  if (!isConfigured) {
    throw new Error(`${feature} is not available while the function starts; use it in process or timer`);
  }
}
