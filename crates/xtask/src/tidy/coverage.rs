//! Checks that the first set has a job for each guide, and for each crate with tests.

use super::File;
use super::dependencies::Package;
use crate::programs::first_set::FirstSet;
use std::path::Path;

const GUIDES: &str = "docs/guides/";

/// Returns one line per violation.
pub fn check(
    root: &Path,
    first_set: &FirstSet,
    packages: &[Package],
    sources: &[File],
    pages: &[File],
) -> Vec<String> {
    let is_test = |line: &str| {
        let line = line.trim_start();
        line.starts_with("#[test]") || line.starts_with("#[tokio::test")
    };
    let tests = sources.iter().filter(|it| it.text.lines().any(is_test));
    let tests = Vec::from_iter(tests.map(|file| root.join(&file.path)));
    let has_tests = |package: &&Package| {
        let folder = package.manifest_path.with_file_name("");
        tests.iter().any(|path| path.starts_with(&folder))
    };
    let crates = packages.iter().filter(has_tests);
    let crates = crates.map(|it| it.name.trim_start_matches("millstream-"));
    let guides = pages.iter().filter_map(|it| it.path.strip_prefix(GUIDES));
    first_set.gaps(&crates.chain(guides).collect())
}
