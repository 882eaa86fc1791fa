//! Binaries of earlier releases, for the tests of upgrades. Each is built once from the git
//! history, and kept in a cache folder.

use crate::command::{passes, plain};
use crate::{clients, files};
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the binary of a commit, after building it if it is missing.
pub fn binary(root: &Path, commit: &str) -> Result<PathBuf, String> {
    let folder = clients::folder()?.with_file_name("releases").join(commit);
    let binary = folder.join("millstream");
    if !binary.exists() {
        let source = folder.join("source");
        let built = build(root, commit, &source)?;
        fs::rename(built, &binary).map_err(files::failed(&binary))?;
        fs::remove_dir_all(&source).map_err(files::failed(&source))?;
    }
    Ok(binary)
}

/// Unpacks a commit into `source` and builds it there, so the workspace's own build stays valid.
fn build(root: &Path, commit: &str, source: &Path) -> Result<PathBuf, String> {
    files::empty_folder(source)?;
    let archive = source.join("source.tar");
    let mut git = plain("git");
    git.args(["archive", commit, "--output"]).arg(&archive);
    passes(git.current_dir(root))
        .map_err(|error| format!("{error}; a shallow clone needs `git fetch --unshallow`"))?;
    passes(plain("tar").arg("-xf").arg(&archive).current_dir(source))?;
    let mut cargo = plain("cargo");
    cargo
        .args(["build", "--locked", "--workspace", "--bin=millstream"])
        .env("CARGO_TARGET_DIR", source.join("target"))
        .env("CARGO_INCREMENTAL", "0")
        // Rustup then takes the compiler that the commit names.
        .env_remove("RUSTUP_TOOLCHAIN");
    passes(cargo.current_dir(source))?;
    Ok(source.join("target/debug/millstream"))
}
