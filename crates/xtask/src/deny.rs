//! `cargo xtask deny`: checks the licenses, the sources and the banned crates of all dependencies
//! with cargo-deny.

use crate::command::{passes, plain};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Runs cargo-deny with the rules of `deny.toml`. Without cargo-deny the check is skipped, so that
/// an unreachable package registry does not fail the build.
pub fn run(root: &Path) -> Result<(), String> {
    let Some(program) = program() else {
        eprintln!("skipped: cargo-deny is missing; install it with `cargo install cargo-deny`");
        return Ok(());
    };
    // The check also downloads the dependencies of other platforms, which a build leaves out.
    passes(
        plain(program)
            .args(["--locked", "check", "bans", "licenses", "sources"])
            .current_dir(root),
    )
}

/// Returns cargo-deny from the PATH or from the project's cache folder, where micromamba installs
/// it once.
fn program() -> Option<PathBuf> {
    if runs(Path::new("cargo-deny")) {
        return Some("cargo-deny".into());
    }
    let folder = PathBuf::from(std::env::var_os("HOME")?).join(".cache/millstream/cargo-deny");
    let program = folder.join("bin/cargo-deny");
    if !runs(&program) {
        let mut install = Command::new("micromamba");
        install
            .args(["create", "--yes", "--quiet", "--prefix"])
            .arg(&folder);
        install.args(["--channel", "conda-forge", "cargo-deny"]);
        install
            .env("MAMBA_REMOTE_CONNECT_TIMEOUT_SECS", "10")
            .env("MAMBA_REMOTE_MAX_RETRIES", "1");
        // `runs` decides whether the installation succeeded.
        let _ = install
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
    }
    runs(&program).then_some(program)
}

fn runs(program: &Path) -> bool {
    let version = Command::new(program)
        .arg("--version")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    version.is_ok_and(|status| status.success())
}
