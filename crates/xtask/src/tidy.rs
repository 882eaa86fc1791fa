//! Checks the rules that the compiler does not: dependencies between crates, their features,
//! patches, sizes, names, links in Markdown, the list of pages, the budget and the coverage of the
//! first set, and that the engine of scripts was built from its current sources.

pub mod contents;
mod coverage;
mod dependencies;
mod features;
pub mod links;
mod patches;
mod sources;

use crate::command::output;
use crate::files;
use crate::programs::first_set::FirstSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Folders with build output or downloaded files.
const SKIPPED_FOLDERS: [&str; 5] = [
    ".git",
    "target",
    "node_modules",
    "corpus",
    "millstream-data",
];

/// Checks the tree at `root`.
///
/// # Errors
/// Returns one line per violation.
pub fn run(root: &Path) -> Result<(), String> {
    let packages = dependencies::packages(root)?;
    let mut violations = dependencies::check(root, &packages)?;
    violations.extend(features::check(root, &packages)?);
    let manifest = files::read(&root.join("Cargo.toml"))?;
    let lock = files::read(&root.join("Cargo.lock"))?;
    violations.extend(patches::check(&manifest, &lock));
    let rust = read_files(root, "rs")?;
    violations.extend(sources::check(&rust));
    let mut engine = Command::new(root.join("functions/sdk/js/engine/build.sh"));
    violations.extend(output(engine.arg("--check")).err());
    let pages = read_files(root, "md")?;
    violations.extend(links::check(root, &pages));
    violations.extend(contents::check(&pages));
    let first_set = FirstSet::read(root)?;
    violations.extend(first_set.violations());
    violations.extend(coverage::check(root, &first_set, &packages, &rust, &pages));
    if violations.is_empty() {
        Ok(())
    } else {
        Err(violations.join("\n"))
    }
}

/// A text file of the repository.
pub struct File {
    /// Path from the root of the repository.
    pub path: String,
    pub text: String,
}

/// Returns all files with an extension, sorted by path.
pub fn read_files(root: &Path, extension: &str) -> Result<Vec<File>, String> {
    let mut files = Vec::new();
    let mut folders: Vec<PathBuf> = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        let unreadable = |error| format!("{}: {error}", folder.display());
        for entry in fs::read_dir(&folder).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            if path.is_dir() {
                if !SKIPPED_FOLDERS.iter().any(|name| path.ends_with(name)) {
                    folders.push(path);
                }
            } else if path.extension().is_some_and(|found| found == extension) {
                let text = fs::read_to_string(&path)
                    .map_err(|error| format!("{}: {error}", path.display()))?;
                let path = path
                    .strip_prefix(root)
                    .unwrap_or(&path)
                    .display()
                    .to_string();
                files.push(File { path, text });
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

#[cfg(test)]
impl File {
    pub fn new(path: &str, text: &str) -> Self {
        Self {
            path: path.to_owned(),
            text: text.to_owned(),
        }
    }
}
