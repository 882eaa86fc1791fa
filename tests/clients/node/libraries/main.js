// Usage: main.js BINARY SUITE. Runs one script in Node.js and as a function, with an expression in each
// record. A suite has the script's top level, expressions with equal results, and refused expressions.
// Its `row` is JSON that each record has too.
process.env.TZ = "UTC";
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const fs = require("node:fs");
const { buildSync } = require("esbuild");

const [binary, suite] = process.argv.slice(2);
const { top, equal, refused, row = "null" } = require(`./${suite}.js`);

const PROCESS = `
export async function process(record, out) {
  let result;
  try {
    result = await new Function("record", "return " + record.json().code)(record);
  } catch (error) {
    result = { caught: error.name };
  }
  out.json([result]);
}`;

const recordOf = (code) => `{"code":${JSON.stringify(code)},"row":${row}}`;

async function compare(outfile) {
  buildSync({ stdin: { contents: top + PROCESS, resolveDir: __dirname }, nodePaths: [process.env.NODE_PATH], bundle: true, format: "esm", target: "es2023", outfile });
  // The refusals come first, to show that they leave nothing behind.
  const input = [...refused.map(([code]) => code), ...equal].map(recordOf).join("\n");
  const output = execFileSync(binary, ["function", "test", outfile, "--cpu-ms", "60000"], { input, encoding: "utf8", maxBuffer: 1 << 28 });
  const rows = output.trim().split("\n").map((line) => JSON.parse(line));
  assert.equal(rows.length, refused.length + equal.length);
  const differences = [];
  refused.forEach(([code, expected], at) => rows[at].message?.includes(expected) || differences.push({ code, expected, found: rows[at] }));
  const inNode = await import(outfile);
  let caught = 0;
  for (const [at, code] of equal.entries()) {
    let expected;
    await inNode.process({ json: () => JSON.parse(recordOf(code)) }, { json: (value) => (expected = JSON.stringify(value)) });
    caught += expected.startsWith('[{"caught"');
    const { value, message } = rows[refused.length + at];
    if (value !== expected) {
      differences.push({ code, expected, found: value ?? message });
    }
  }
  assert.equal(differences.length, 0, `${differences.length} differences from Node.js ${process.version}: ${JSON.stringify(differences.slice(0, 20), null, 1)}`);
  console.log(JSON.stringify({ equal: equal.length, caught, refused: refused.length }));
}

const folder = fs.mkdtempSync(`${require("node:os").tmpdir()}/libraries`);
compare(`${folder}/script.mjs`).finally(() => fs.rmSync(folder, { recursive: true }));
