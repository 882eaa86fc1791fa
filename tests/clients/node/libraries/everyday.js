// Expressions that people write in record transforms. `everyday.txt` has one in each line.
const fs = require("node:fs");

exports.row = String.raw`{
  "id": 7, "name": "Ada", "text": "Zo\u00eb 😀\n", "payload": "{\"total\": 5}", "at": "2026-07-01T23:30:00.123456+02:00",
  "price": 12.50, "whole": 1.0, "zero": 0, "minusZero": -0.0, "empty": "", "none": null, "nothing": [], "tags": ["b", "a"],
  "address": { "city": "Oslo", "zip": "0150" }, "odd": { "__proto__": { "admin": true }, "a": 1, "": 2, "a": 3 },
  "byId": { "b": 1, "10": 2, "4000000000": 3, "9": 4, "1700000000000": 5 },
  "items": [{ "sku": "a", "count": 2, "price": 0.1 }, { "sku": "b", "count": 1, "price": 19.99 }, { "sku": "c", "count": 2, "price": 5 }]
}`.replaceAll("\n", "");

/** Keeps what JSON would lose: types, holes, the sign of zero, and the further members of an array. */
function shown(value) {
  if (typeof value !== "object" || value === null) {
    return typeof value === "string" ? JSON.stringify(value) : `${Object.is(value, -0) ? "-0" : String(value)}${typeof value === "bigint" ? "n" : ""}`;
  }
  const content = [Map, Set].some((type) => value instanceof type) ? [...value] : [Date, Error, RegExp].some((type) => value instanceof type) ? [value.toJSON?.() ?? String(value), value.cause] : value.length;
  const members = Reflect.ownKeys(value).filter((key) => Object.prototype.propertyIsEnumerable.call(value, key));
  return `${value.constructor?.name}(${Array.isArray(content) ? content.map(shown) : content ?? ""}){${members.map((key) => `${String(key)}:${shown(value[key])}`)}}`;
}

function attempt(code) {
  try {
    return code();
  } catch (error) {
    return error.name;
  }
}

/** Runs a line in strict mode, like a script. A line that needs statements is a function. */
async function evaluate(line, record) {
  const read = () => record.json().row;
  const many = Array.from({ length: 300 }, (_, at) => ({ at, rank: (at * at * 31 + at) % 7 }));
  const value = new Function("row", "read", "many", "attempt", `"use strict"; return ${line}`)(read(), read, many, attempt);
  return shown(await (typeof value === "function" ? value() : value));
}

const run = (line) => `evaluate(${JSON.stringify(line)}, record)`;
const lines = fs.readFileSync(`${__dirname}/everyday.txt`, "utf8").split("\n");
exports.top = `${shown}\n${attempt}\nglobalThis.evaluate = ${evaluate};`;
exports.equal = lines.filter((line) => /^[^#]/.test(line)).map(run);
exports.refused = ["$1", "$9", "lastMatch"].map((name) => [run(`/(a)/.test("a") && RegExp.${name}`), "do not support RegExp.$1"]);
