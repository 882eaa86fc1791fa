//! Installs the toolchain for Wasm guests and builds the functions of this repository.
//!
//! The scripts `functions/toolchain.sh` and `functions/build.sh` do the work. They can also be run
//! by hand.

use crate::command::{passes, target_folder};
use std::path::Path;
use std::process::Command;

/// Installs a toolchain for Rust guests if there is none: the target from rustup, or a standard
/// library for Debian's compiler. Neither needs root.
///
/// # Errors
/// Returns the missing tool and how to install it.
pub fn install(root: &Path) -> Result<(), String> {
    run(root, "toolchain.sh", &[])
}

/// Builds the named functions, or the current ones, and runs the tests of their sources. The
/// result is stored next to each source.
///
/// # Errors
/// Returns the step that failed.
pub fn build(root: &Path, names: &[&str]) -> Result<(), String> {
    run(root, "build.sh", names)
}

/// Runs the tests of the guest SDK and of the functions, which are outside the workspace.
///
/// # Errors
/// Returns the first folder whose tests fail.
pub fn test(root: &Path) -> Result<(), String> {
    let target = target_folder(root).join("guests");
    for folder in [
        "crates/sdk/rust",
        "functions/filter",
        "functions/flights-enrich",
    ] {
        let mut command = Command::new("cargo");
        command
            .current_dir(root.join(folder))
            .args(["test", "--quiet"])
            .env("CARGO_TARGET_DIR", &target);
        passes(&mut command)?;
    }
    Ok(())
}

fn run(root: &Path, script: &str, arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new("bash");
    command
        .arg(root.join("functions").join(script))
        .args(arguments);
    passes(&mut command)
}
