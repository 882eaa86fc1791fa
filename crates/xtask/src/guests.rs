//! Installs the toolchain for Wasm guests and builds the functions of this repository.
//!
//! The scripts `tests/guests/toolchain.sh` and `tests/guests/build.sh` do the work. They can also be run
//! by hand.

use crate::command::passes;
use std::path::Path;
use std::process::Command;

/// Names and folders of the crates outside the workspace that have tests.
pub const TESTED: [(&str, &str); 3] = [
    ("sdk", "functions/sdk/rust"),
    ("filter", "tests/guests/filter"),
    ("flights-enrich", "examples/flights/flights-enrich"),
];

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

fn run(root: &Path, script: &str, arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new("bash");
    command
        .arg(root.join("tests/guests").join(script))
        .args(arguments)
        .env_remove("RUSTC_WORKSPACE_WRAPPER");
    passes(&mut command)
}
