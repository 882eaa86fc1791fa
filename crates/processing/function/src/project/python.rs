//! Builds Python to a component: componentize-py imports the function with its packages, and stores
//! the interpreter with its memory.

use super::build::{Built, built};
use super::files::{absolute, component_path, invalid, write};
use super::sdk::WIT;
use super::toolchain::{PYTHON_HINT, run};
use crate::Error;
use std::path::{Path, PathBuf};
use std::process::Command;

const COMPONENTIZE_VERSION: &str = "0.25.1";

/// Selects wheels without native code for the interpreter of componentize-py.
const PURE_WHEELS: [&str; 3] = [
    "--only-binary=:all:",
    "--platform=any",
    "--python-version=3.14",
];

/// Builds the function in `folder`, which contains an `app.py`.
pub(super) fn python(folder: &Path, cache: &Path) -> Result<Built, Error> {
    let tool = install_tool(cache)?;
    install_packages(folder)?;
    write(&folder.join("target/wit/transform.wit"), WIT)?;
    let path = component_path(folder)?;
    run(Command::new("python3")
        .current_dir(folder)
        .env("PYTHONPATH", &tool)
        // The tool would add the packages of this environment, which may have native code.
        .env_remove("VIRTUAL_ENV")
        .arg(tool.join("bin/componentize-py"))
        .args([
            "-d",
            "target/wit",
            "-w",
            "function",
            "componentize",
            "millstream._component",
        ])
        .args(["-p", ".", "-p", "target/packages", "-o"])
        .arg(absolute(&path)?))
    .map_err(with_advice)?;
    built(path, "componentize-py")
}

/// Installs componentize-py once, and returns its folder.
fn install_tool(cache: &Path) -> Result<PathBuf, Error> {
    let name = format!("componentize-py-{COMPONENTIZE_VERSION}");
    let tool = absolute(&cache.join(&name))?;
    if tool.is_dir() {
        return Ok(tool);
    }
    let partial = cache.join(format!("{name}.{}", std::process::id()));
    run(pip(&partial).arg(format!("componentize-py=={COMPONENTIZE_VERSION}")))
        .map_err(with_advice)?;
    if let Err(error) = std::fs::rename(&partial, &tool) {
        let _ = std::fs::remove_dir_all(&partial);
        // Another build may have been faster.
        if !tool.is_dir() {
            return Err(invalid(&tool, error.to_string()));
        }
    }
    Ok(tool)
}

/// Installs the packages of `requirements.txt` if the file has changed.
fn install_packages(folder: &Path) -> Result<(), Error> {
    let wanted = std::fs::read_to_string(folder.join("requirements.txt")).unwrap_or_default();
    let packages = absolute(&folder.join("target/packages"))?;
    let installed = packages.join("requirements.txt");
    if std::fs::read_to_string(&installed).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    // The folder may be missing.
    let _ = std::fs::remove_dir_all(&packages);
    if wanted
        .lines()
        .map(str::trim)
        .any(|line| !line.is_empty() && !line.starts_with('#'))
    {
        run(pip(&packages)
            .current_dir(folder)
            .args(PURE_WHEELS)
            .args(["-r", "requirements.txt"]))
        .map_err(with_advice)?;
    }
    write(&installed, wanted)
}

fn pip(target: &Path) -> Command {
    let mut command = Command::new("python3");
    command
        .args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--no-compile",
            "--disable-pip-version-check",
            "--target",
        ])
        .arg(target);
    command
}

fn with_advice(error: Error) -> Error {
    let Error::Build {
        command,
        mut output,
    } = error
    else {
        return error;
    };
    if output.contains("No module named pip") {
        return Error::Tool {
            tool: "pip".into(),
            install_hint: PYTHON_HINT,
        };
    }
    if output.contains("No module named") {
        output.push_str("\n\nList the package in requirements.txt. Modules with native code, such as ssl and numpy, are not available.");
    } else if output.contains("No matching distribution") && !output.contains("componentize-py") {
        output.push_str("\n\nA function can use only packages that have a wheel without native code (py3-none-any).");
    }
    Error::Build { command, output }
}
