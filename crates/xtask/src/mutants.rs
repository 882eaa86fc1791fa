//! `cargo xtask mutants`: applies plausible bugs, one patch each, to a copy of the source tree. The
//! simulations must find all of them, otherwise they prove less than they seem to.
//!
//! A patch starts with a description of the bug and a line `Found by: cargo test -p CRATE ...`, the
//! command that must fail.

use crate::command::{plain, target_folder};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// Folder of the patches.
const FOLDER: &str = "crates/xtask/mutants";
const FOUND_BY: &str = "Found by: cargo test -p ";
/// Timeout of a test with a mutant, in seconds. If the test hangs, the mutant counts as found.
const LIMIT_SECONDS: &str = "600";
/// Filter of the simulation of whole nodes. It has no timeout, because it needs the full build, and
/// fails by itself when simulated time runs out.
const NODES: &str = "node::simulation::";
const NODE_SEEDS: &str = "0..300";
/// Exit code of `timeout` after the limit.
const STOPPED: i32 = 124;

/// A known bug as a patch.
struct Mutant {
    name: String,
    path: PathBuf,
    /// Arguments of the `cargo test` call that must fail.
    test: Vec<String>,
    /// Files that the patch changes.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "what it changes is checked by a test")
    )]
    changes: Vec<String>,
}

/// Returns all mutants, sorted by name.
fn mutants(root: &Path) -> Result<Vec<Mutant>, String> {
    let folder = root.join(FOLDER);
    let entries =
        fs::read_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let paths: BTreeSet<PathBuf> = entries
        .filter_map(Result::ok)
        .map(|entry| entry.path())
        .collect();
    paths.into_iter().map(read).collect()
}

fn read(path: PathBuf) -> Result<Mutant, String> {
    let wrong = |what: &str| format!("{}: {what}", path.display());
    let text = fs::read_to_string(&path).map_err(|error| wrong(&error.to_string()))?;
    let test = text.lines().find_map(|line| line.strip_prefix(FOUND_BY));
    let test = test.ok_or_else(|| {
        wrong("it does not say which test finds it, in a line `Found by: cargo test -p ...`")
    })?;
    let changes = text
        .lines()
        .filter_map(|line| line.strip_prefix("+++ b/"))
        .map(str::to_owned)
        .collect();
    let test = ["-p"]
        .into_iter()
        .chain(test.split_whitespace())
        .map(str::to_owned)
        .collect();
    let name = path
        .file_stem()
        .map(|stem| stem.to_string_lossy().into_owned())
        .unwrap_or_default();
    Ok(Mutant {
        name,
        path,
        test,
        changes,
    })
}

/// Applies each mutant whose name contains `only` to a copy, and fails unless the test of each
/// mutant fails.
pub fn run(root: &Path, only: &str) -> Result<(), String> {
    let mutants: Vec<Mutant> = mutants(root)?
        .into_iter()
        .filter(|mutant| mutant.name.contains(only))
        .collect();
    let copy = target_folder(root).join("mutants");
    copy_tree(root, &copy)?;
    let tests: BTreeSet<&Vec<String>> = mutants.iter().map(|mutant| &mutant.test).collect();
    for test in tests {
        eprintln!("== without a mutant: cargo test {}", test.join(" "));
        let output = cargo(&copy, test)?;
        if !output.status.success() {
            return Err(format!(
                "it fails without a mutant, too:\n{}",
                printed(&output)
            ));
        }
    }
    let mut survivors = Vec::new();
    for mutant in &mutants {
        match run_mutant(&copy, mutant)? {
            Some(found) => eprintln!("{}: found by {found}", mutant.name),
            None => survivors.push(mutant.name.as_str()),
        }
    }
    if survivors.is_empty() {
        Ok(())
    } else {
        Err(format!("not found: {}", survivors.join(", ")))
    }
}

/// Returns the test that found the mutant, or `None` if all tests passed.
fn run_mutant(copy: &Path, mutant: &Mutant) -> Result<Option<String>, String> {
    git(copy, &["apply"], &mutant.path)?;
    let built = cargo(copy, &[&mutant.test[..], &["--no-run".to_owned()]].concat());
    let output = built.and_then(|built| {
        if built.status.success() {
            cargo(copy, &mutant.test)
        } else {
            Err(format!(
                "{} does not compile:\n{}",
                mutant.name,
                printed(&built)
            ))
        }
    });
    git(copy, &["apply", "-R"], &mutant.path)?;
    let output = output?;
    if output.status.success() {
        return Ok(None);
    }
    if output.status.code() == Some(STOPPED) {
        return Ok(Some(format!(
            "a test that did not end within {LIMIT_SECONDS} s"
        )));
    }
    let text = printed(&output);
    let failed = text
        .lines()
        .filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
    let failed: Vec<&str> = failed.collect();
    if failed.is_empty() {
        Err(format!(
            "{}: the test ended without telling what failed:\n{text}",
            mutant.name
        ))
    } else {
        Ok(Some(failed.join(", ")))
    }
}

fn printed(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

fn cargo(copy: &Path, test: &[String]) -> Result<Output, String> {
    let mut command = plain("timeout");
    if test.iter().any(|argument| argument == NODES) {
        command.arg("0").env("MILLSTREAM_SEEDS", NODE_SEEDS);
    } else {
        command.arg(LIMIT_SECONDS);
    }
    // The copy has its own target folder, because cargo would confuse its crates with those of the
    // original workspace.
    command
        .args(["cargo", "test"])
        .args(test)
        .env("CARGO_TARGET_DIR", copy.join("target"));
    // The first failure of a property test is enough, so it is neither shrunk nor saved.
    command.envs([
        ("PROPTEST_MAX_SHRINK_ITERS", "0"),
        ("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1"),
    ]);
    command
        .current_dir(copy)
        .output()
        .map_err(|error| format!("timeout: {error}"))
}

fn git(folder: &Path, args: &[&str], patch: &Path) -> Result<(), String> {
    // The copy is usually inside the repository. Without this setting, git would resolve the paths
    // of the patch against the repository and leave the copy unchanged.
    let above = folder.parent().unwrap_or(folder);
    let mut git = Command::new("git");
    let output = git
        .args(args)
        .arg(patch)
        .current_dir(folder)
        .env("GIT_CEILING_DIRECTORIES", above)
        .output();
    let output = output.map_err(|error| format!("git: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!(
            "git {} {}: {}",
            args.join(" "),
            patch.display(),
            printed(&output)
        ))
    }
}

/// Copies every file that git tracks unless it is identical, so that unchanged crates are not
/// rebuilt.
fn copy_tree(root: &Path, copy: &Path) -> Result<(), String> {
    let listed = Command::new("git")
        .args(["ls-files", "-z"])
        .current_dir(root)
        .output();
    let listed = listed.map_err(|error| format!("git: {error}"))?.stdout;
    for name in listed
        .split(|byte| *byte == 0)
        .filter(|name| !name.is_empty())
    {
        let name = String::from_utf8_lossy(name).into_owned();
        let from = root.join(&name);
        let to = copy.join(&name);
        let failed = |error: std::io::Error| format!("{}: {error}", to.display());
        // The file was deleted, but the deletion is not committed yet.
        let Ok(content) = fs::read(&from) else {
            continue;
        };
        if fs::read(&to).is_ok_and(|before| before == content) {
            continue;
        }
        fs::create_dir_all(to.parent().unwrap_or(copy)).map_err(failed)?;
        fs::write(&to, content).map_err(failed)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Minimum number of mutants.
    const COUNT_MIN: usize = 12;
    const CRATES: [&str; 6] = [
        "group",
        "txn",
        "replica",
        "metadata",
        "storage",
        "partition",
    ];

    #[test]
    fn a_patch_changes_a_copy_that_lies_within_the_repository() {
        let folder = crate::root().join(format!("target/patched-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("file"), "right\n").unwrap();
        let patch = folder.join("wrong.patch");
        fs::write(
            &patch,
            "--- a/file\n+++ b/file\n@@ -1 +1 @@\n-right\n+wrong\n",
        )
        .unwrap();
        let applied = git(&folder, &["apply"], &patch);
        let content = fs::read_to_string(folder.join("file")).unwrap();
        fs::remove_dir_all(&folder).unwrap();
        assert_eq!((applied, content.as_str()), (Ok(()), "wrong\n"));
    }

    #[test]
    fn every_mutant_applies_to_the_product() {
        let root = crate::root();
        let mutants = mutants(&root).unwrap();
        assert!(mutants.len() >= COUNT_MIN, "{} mutants", mutants.len());
        for mutant in &mutants {
            git(&root, &["apply", "--check"], &mutant.path).unwrap();
            assert!(
                !mutant.changes.is_empty(),
                "{} changes nothing",
                mutant.name
            );
            for file in &mutant.changes {
                assert!(
                    file.starts_with("crates/") && file.contains("/src/"),
                    "{}: {file}",
                    mutant.name
                );
                assert!(!file.contains("tests"), "{}: {file} is a test", mutant.name);
            }
        }
        for name in CRATES {
            let package = format!("millstream-{name}");
            assert!(
                mutants.iter().any(|mutant| mutant.test[1] == package),
                "no mutant of {name}"
            );
        }
    }
}
