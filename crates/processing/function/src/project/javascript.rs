//! Bundles JavaScript or TypeScript with its packages into one script.

use super::build::{Built, built, package_name};
use super::files::write;
use super::toolchain::run;
use crate::Error;
use std::path::Path;
use std::process::Command;

/// Options of esbuild. The script is not minified, so that stacks have the names of the source. It
/// goes to standard output, which makes the paths in its source map relative to the project.
const BUNDLE: [&str; 12] = [
    "--bundle",
    "--format=esm",
    "--target=es2023",
    "--external:millstream",
    "--external:buffer",
    "--external:crypto",
    "--external:node:buffer",
    "--external:node:crypto",
    "--banner:js=const require = globalThis[Symbol.for('millstream.require')];",
    "--sourcemap=inline",
    "--sources-content=false",
    "--log-level=error",
];

/// Builds the function in `folder`, which contains a `package.json`.
pub(super) fn javascript(folder: &Path) -> Result<Built, Error> {
    let name = package_name(folder, "package.json")?;
    let source = ["src/index.ts", "src/index.js"]
        .into_iter()
        .find(|source| folder.join(source).is_file());
    let Some(source) = source else {
        return Err(Error::File {
            path: folder.join("src/index.js"),
            reason: "it is missing; expected src/index.js or src/index.ts".into(),
        });
    };
    install(folder)?;
    let script = run(Command::new("npx")
        .current_dir(folder)
        .args(["esbuild", source])
        .args(BUNDLE))
    .map_err(with_advice)?;
    let path = folder.join(format!("target/{name}.js"));
    write(&path, script)?;
    built(path, "esbuild")
}

/// Makes the installed packages equal to the lock file, with the tool that has written it. That
/// needs no network if they are equal already.
fn install(folder: &Path) -> Result<(), Error> {
    let tools = [
        ("pnpm-lock.yaml", "pnpm"),
        ("yarn.lock", "yarn"),
        ("bun.lock", "bun"),
        ("package-lock.json", "npm"),
    ];
    // The lock file of a workspace is above the folder.
    let real = folder.canonicalize().unwrap_or_default();
    let tool = real
        .ancestors()
        .find_map(|above| tools.iter().find(|(lock, _)| above.join(lock).is_file()))
        .map_or("npm", |(_, tool)| *tool);
    let mut command = Command::new(tool);
    // The bundler is a development dependency, which NODE_ENV=production would remove.
    command
        .current_dir(folder)
        .env_remove("NODE_ENV")
        .arg("install");
    if tool == "npm" {
        // npm trusts this list of the installed versions, which can be wrong. It may be missing.
        let _ = std::fs::remove_file(folder.join("node_modules/.package-lock.json"));
        command.args(["--no-audit", "--no-fund", "--loglevel=error"]);
    }
    run(&mut command).map(drop)
}

/// Adds advice to errors for which the bundler's own advice does not apply to functions.
fn with_advice(error: Error) -> Error {
    let Error::Build {
        command,
        mut output,
    } = error
    else {
        return error;
    };
    if output.contains("is built into node") {
        output.push_str(
            "\n\nA function does not run in Node.js and has no files, sockets, streams or processes: remove this import, or import a part of the package without it, such as csv-parse/sync.",
        );
    } else if output.contains("Could not resolve") {
        output.push_str(
            "\n\nA package has to be installed in the function's folder: npm install NAME",
        );
    }
    Error::Build { command, output }
}
