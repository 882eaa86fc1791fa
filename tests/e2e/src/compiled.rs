//! Shares compiled guests between the nodes of one run, because a compilation takes seconds. A node
//! gets only links, so it cannot change the code of another job's node.

use millstream_testing::fixture;
use std::fs;
use std::path::{Path, PathBuf};

/// Name of the node's cache in its data folder, and of the fixture.
const CACHE: &str = "components";

/// Links all shared code into the cache of a node. If that fails, the node compiles it.
pub fn lend(data: &Path) -> Option<()> {
    let cache = data.join(CACHE);
    for shared in code_files(&fixture(CACHE)?) {
        fs::create_dir_all(&cache).ok()?;
        std::os::unix::fs::symlink(&shared, cache.join(shared.file_name()?)).ok()?;
    }
    Some(())
}

/// Shares the code that a node has compiled itself.
pub fn collect(data: &Path) -> Option<()> {
    let shared = fixture(CACHE)?;
    fs::create_dir_all(&shared).ok()?;
    for file in code_files(&data.join(CACHE)) {
        // Another job may have shared the same code.
        let _ = fs::hard_link(&file, shared.join(file.file_name()?));
    }
    Some(())
}

fn code_files(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths.filter(|path| !path.is_symlink() && path.extension().is_some_and(|it| it == "code"))
}
