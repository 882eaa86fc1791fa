/**
 * Bundles a function with the SDK and the web globals that it names. `millstream function build` runs this file with Node.js in the
 * project's folder, with the path of the source as the argument.
 */
import { execSync } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, posix, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { GROUPS } from "./web/groups.js";

const WORK = "node_modules/.millstream";
const SDK = dirname(fileURLToPath(import.meta.url));
const esbuild = createRequire(resolve("package.json"))("esbuild");
const BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

const OPTIONS = { bundle: true, minify: true, format: "esm", write: false, logLevel: "error", external: ["millstream:*", "wasi:*"] };

/** Returns the groups of web globals that the function or its packages name, in the order of evaluation. */
async function namedGroups(source) {
  const { outputFiles } = await esbuild.build({ ...OPTIONS, entryPoints: [source], external: [...OPTIONS.external, "millstream"], legalComments: "none" });
  const words = new Set(outputFiles[0].text.match(/[\w$]+/g));
  const isNamed = ({ globals, usedBy }) => [...globals, ...usedBy].some((name) => words.has(name));
  const named = GROUPS.filter(isNamed);
  return GROUPS.filter((group) => named.some((it) => it === group || it.needs.includes(group.file)));
}

/** Installs the packages of the groups, apart from those of the project, which may have other versions. */
function install(groups) {
  const manifest = JSON.stringify({ private: true, dependencies: Object.assign({}, ...groups.map((group) => group.packages)) });
  const done = join(WORK, "installed.json");
  if (groups.length === 0 || readFileSync(done, { encoding: "utf8", flag: "a+" }) === manifest) {
    return;
  }
  writeFileSync(join(WORK, "package.json"), manifest);
  execSync("npm install --no-audit --no-fund --no-package-lock --ignore-scripts --loglevel=error", { cwd: WORK, stdio: "inherit" });
  writeFileSync(done, manifest);
}

/** Bundles the groups on their own: for a browser, their packages would only export the browser's globals. */
async function bundleGroups(groups) {
  const web = join(SDK, "web");
  const setup = (build) =>
    build.onResolve({ filter: /^[^.]/ }, ({ path, kind, resolveDir }) => (resolveDir === web ? build.resolve(path, { kind, resolveDir: resolve(WORK) }) : undefined));
  await esbuild.build({
    ...OPTIONS,
    stdin: { contents: groups.map((group) => `import "./${group.file}";`).join(""), resolveDir: web },
    plugins: [{ name: "packages", setup }],
    platform: "neutral",
    mainFields: ["module", "main"],
    keepNames: true,
    outfile: join(WORK, "web.js"),
    write: true,
  });
}

/** Decodes one segment of a source map (ECMA-426). */
function numbersOf(segment) {
  return segment.match(/[g-z0-9+/]*[A-Za-f]/g).map((digits) => {
    const value = [...digits].reduceRight((sum, digit) => sum * 32 + (BASE64.indexOf(digit) & 31), 0);
    return value & 1 ? -(value >> 1) : value >> 1;
  });
}

/** Reduces a source map to the table that `place.js` reads. */
function placesOf({ sources, mappings }, lines) {
  const files = sources.map((path) => posix.join(WORK, path)).map((path) => (/(^|\/)node_modules\//.test(path) || dirname(resolve(path)) === SDK ? null : path));
  const places = [];
  let [file, line] = [0, 0];
  mappings.split(";").forEach((segments, bundleLine) => {
    // The map counts characters, and the engine counts bytes.
    let [column, bytes] = [0, 0];
    for (const numbers of segments.split(",").filter(Boolean).map(numbersOf)) {
      bytes += Buffer.byteLength(lines[bundleLine].slice(column, (column += numbers[0])));
      file += numbers[1] ?? 0;
      line += numbers[2] ?? 0;
      const place = numbers.length > 1 && files[file] !== null ? `${files[file]}:${line + 1}` : "";
      if (place !== places.at(-1)?.[2]) {
        places.push([bundleLine + 1, bytes + 1, place]);
      }
    }
  });
  return places;
}

async function bundle(source) {
  mkdirSync(WORK, { recursive: true });
  const groups = await namedGroups(source);
  install(groups);
  await bundleGroups(groups);
  // `require` delays the evaluation of the function's module until an instance starts. Otherwise its constants would contain the
  // time of the build.
  const entry = `import { component } from "millstream"; import "./web.js"; export const transform = component(() => require("../../${source}"), () => PLACES_OF_BUNDLE); export function wantsOddNumbers() {}`;
  writeFileSync(join(WORK, "entry.js"), entry);
  const outfile = join(WORK, "bundle.js");
  const { outputFiles } = await esbuild.build({
    ...OPTIONS,
    entryPoints: [join(WORK, "entry.js")],
    outfile,
    // Merged statements would give an error the line of an earlier one.
    minify: false,
    minifyIdentifiers: true,
    minifyWhitespace: true,
    sourcemap: "external",
    sourcesContent: false,
    // Async functions become generators over the SDK's `Promise`; see promise.js.
    supported: { "async-await": false, "async-generator": false, "for-await": false },
  });
  const [map, code] = [".map", ".js"].map((end) => outputFiles.find((file) => file.path.endsWith(end)).text);
  const places = JSON.stringify(placesOf(JSON.parse(map), code.split("\n")));
  writeFileSync(outfile, `${code}\nconst PLACES_OF_BUNDLE = ${JSON.stringify(places)};\n`);
}

bundle(process.argv[2]).catch((error) => {
  // esbuild has printed its errors.
  if (error.errors === undefined) {
    console.error(error.message);
  }
  process.exitCode = 1;
});
