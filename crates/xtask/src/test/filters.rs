//! Finds filters of `cargo test` that match no test. Cargo reports success for them, so a renamed
//! test would otherwise drop out of its check unnoticed.

use crate::command::{output, plain};
use std::path::Path;

/// Options whose value is the next word.
const WITH_VALUE: [&str; 2] = ["--test", "--skip"];

/// Fails unless `cargo test` with these arguments has a test for each of its filters, and at least
/// one test.
pub fn check(root: &Path, arguments: &str) -> Result<(), String> {
    let words: Vec<&str> = arguments.split(' ').collect();
    let list = |options: &[&str]| {
        let mut cargo = plain("cargo");
        cargo.arg("test").args(&words).current_dir(root);
        if !words.contains(&"--") {
            cargo.arg("--");
        }
        output(cargo.arg("--list").args(options))
    };
    let listed = list(&[])?;
    // Without one of these options, the list includes ignored tests that would not run.
    let ignored = if words.contains(&"--ignored") || words.contains(&"--include-ignored") {
        String::new()
    } else {
        list(&["--ignored"])?
    };
    check_list(&words, &listed, &ignored)
}

/// Returns the tests in the output of `--list`, without those in the output of `--list --ignored`.
pub fn runnable<'a>(listed: &'a str, ignored: &str) -> Vec<&'a str> {
    listed
        .lines()
        .filter(|line| !ignored.lines().any(|ignored| ignored == *line))
        .filter_map(|line| line.strip_suffix(": test"))
        .collect()
}

/// Like [`check`], for the lists that a test program has printed.
pub fn check_list(words: &[&str], listed: &str, ignored: &str) -> Result<(), String> {
    let tests = runnable(listed, ignored);
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if WITH_VALUE.contains(word) {
            words.next();
        } else if !word.starts_with('-') && !tests.iter().any(|test| test.contains(word)) {
            return Err(format!("its filter `{word}` selects no test"));
        }
    }
    if tests.is_empty() {
        return Err("it selects no test".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_filter_needs_a_test_that_runs() {
        let both = "log::seals: test\ncold::reads: test\n\n2 tests, 0 benchmarks\n";
        let dead = Err("its filter `cold::` selects no test");
        for (arguments, listed, ignored, expected) in [
            ("--test e2e -- log:: cold:: --skip x", both, "", Ok(())),
            ("log:: cold::", "log::seals: test\n", "", dead),
            ("log:: cold::", both, "cold::reads: test\n", dead),
            ("--lib", both, both, Err("it selects no test")),
        ] {
            let words: Vec<&str> = arguments.split(' ').collect();
            let outcome = check_list(&words, listed, ignored);
            assert_eq!(outcome, expected.map_err(str::to_owned), "{arguments}");
        }
    }
}
