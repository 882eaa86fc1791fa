//! Runs external commands, and finds cargo's paths.

use crate::times;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs a command and waits for its end.
///
/// # Errors
/// Returns the command and the reason of its failure.
pub fn passes(command: &mut Command) -> Result<(), String> {
    let status = times::status(command)
        .map_err(|error| format!("{command:?}: {error}; is it installed?"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("{command:?} failed ({status})"))
    }
}

/// Returns the standard output of a command.
///
/// # Errors
/// Returns the command, the reason of its failure and its error output.
pub fn output(command: &mut Command) -> Result<String, String> {
    let output = command
        .output()
        .map_err(|error| format!("{command:?}: {error}; is it installed?"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(format!(
            "{command:?} failed ({}): {}",
            output.status,
            errors.trim()
        ))
    }
}

/// Creates a command without the environment variables that `cargo run` sets. Some build scripts
/// depend on them and would rebuild DataFusion whenever calls from here and from the shell
/// alternate.
pub fn plain(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let is_from_cargo = |name: &str| {
        name == "OUT_DIR"
            || [
                "CARGO_PKG_",
                "CARGO_MANIFEST_",
                "CARGO_BIN_",
                "CARGO_CRATE_",
                "CARGO_PRIMARY_",
            ]
            .iter()
            .any(|start| name.starts_with(start))
    };
    for (name, _) in std::env::vars().filter(|(name, _)| is_from_cargo(name)) {
        command.env_remove(name);
    }
    command
}

/// Returns the target triple of the compiler's host. A build with its own flags must name it as its
/// target, otherwise cargo passes the flags to build scripts too.
pub fn host() -> Result<String, String> {
    let text = output(Command::new("rustc").arg("-vV"))?;
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned)
        .ok_or_else(|| "rustc -vV names no host".to_owned())
}

/// Returns cargo's target folder.
pub fn target_folder(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from)
}
