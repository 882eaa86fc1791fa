//! Folders of the servers that tests start, and *fixtures*: files that cost seconds to make, so that
//! the jobs of one run of `cargo xtask test` share them.

use std::path::PathBuf;
use tempfile::TempDir;

/// Environment variable in which the runner names the folder of the fixtures.
pub const FIXTURES_VARIABLE: &str = "MILLSTREAM_TEST_FIXTURES";

/// Creates a temporary folder for a server's data and log. Under the runner it outlives the test,
/// and the runner deletes it if the job passes.
#[must_use]
pub fn server_folder(server: &str) -> TempDir {
    tempfile::Builder::new()
        .prefix(&format!("{server}-"))
        .disable_cleanup(std::env::var_os(FIXTURES_VARIABLE).is_some())
        .tempdir()
        .expect("a temporary folder can be made")
}

/// Returns the path of a fixture, or `None` without the runner. Jobs run at the same time, so a job
/// must write a fixture under another name and then rename it.
#[must_use]
pub fn fixture(name: &str) -> Option<PathBuf> {
    std::env::var_os(FIXTURES_VARIABLE).map(|folder| PathBuf::from(folder).join(name))
}
