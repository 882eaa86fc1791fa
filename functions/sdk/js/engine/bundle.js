/** Bundles each file of `js/` with its packages, and writes the table of `src/units.rs` to the file that the argument names. */
import { build } from "esbuild";
import { mkdirSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { dirname, resolve } from "node:path";

/** Leaves the imports of other units to the engine. */
const units = {
  name: "units",
  setup: (build) => build.onResolve({ filter: /^(\.\/|host$)/ }, ({ path, resolveDir }) => (resolveDir === resolve("js") ? { path, external: true } : undefined)),
};

/** QuickJS reads the large tables of `URL` faster as JSON than as code. */
const tables = {
  name: "tables",
  setup: (build) => build.onLoad({ filter: /\.json$/ }, ({ path }) => ({ contents: `module.exports = JSON.parse(${JSON.stringify(JSON.stringify(JSON.parse(readFileSync(path))))})` })),
};

let rows = "";
for (const name of readdirSync("js").sort()) {
  const { outputFiles } = await build({
    entryPoints: [`js/${name}`],
    plugins: [units, tables],
    bundle: true,
    minify: true,
    // Scripts see the names of classes, but nothing of these two units, which delay their start.
    keepNames: !["start.js", "typescript.js"].includes(name),
    format: "cjs",
    // For a browser, the packages would only export the browser's globals.
    platform: "neutral",
    mainFields: ["module", "main"],
    legalComments: "none",
    write: false,
  });
  rows += `("./${name}", r########"(function(module,require){"use strict";${outputFiles[0].text}})"########),\n`;
}
mkdirSync(dirname(process.argv[2]), { recursive: true });
writeFileSync(process.argv[2], `&[${rows}]`);
