/** The module `millstream`, which `index.d.ts` describes. */
import { checkTable, log as write, lookUp, stringify, unit } from "host";

export { stringify };

export function log(level, message) {
  write(level, unit("./inspect.js").shown(message));
}

export function table(name) {
  checkTable(name);
  const finder = (subject) => (key) => {
    if (key === undefined || key === null) {
      return undefined;
    }
    return lookUp(name, typeof key === "string" || key instanceof Uint8Array ? key : stringify(key), subject);
  };
  return { bytes: finder(), get: finder(`the row of table "${name}"`) };
}
