/** Lookups in the tables that the deployment names. */
import { get } from "millstream:transform/tables@2.0.0";
import { checkConfigured, context, indexOf } from "./context.js";
import { packFields, unpackFields } from "./fields.js";
import { parse, stringify } from "./json.js";
import { binary, decode } from "./text.js";

/** Opens a table. Throws if the deployment does not name it. */
export function table(name) {
  const index = indexOf(context.tables, name, "table", "--table");
  const bytes = (key) => {
    checkConfigured("a lookup");
    if (key === undefined || key === null) {
      return undefined;
    }
    const field = typeof key === "string" || key instanceof Uint8Array ? key : stringify(key);
    return unpackFields(get(index, packFields([field])))[0] ?? undefined;
  };
  return {
    bytes,
    get(key) {
      const found = bytes(key);
      return found && parse(decode(binary(found)), `the row of table "${name}"`);
    },
  };
}
