//! Files of a project, with their path in every error.

use crate::Error;
use std::path::{Path, PathBuf};

/// Writes a file and its folders. An equal file keeps its modification time, so that compilers do
/// not build it again.
pub(super) fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<(), Error> {
    if std::fs::read(path).is_ok_and(|old| old == content.as_ref()) {
        return Ok(());
    }
    path.parent()
        .map_or(Ok(()), std::fs::create_dir_all)
        .and_then(|()| std::fs::write(path, content))
        .map_err(|error| invalid(path, format!("can't be written: {error}")))
}

/// Reads a file that a compiler should have written.
pub(super) fn read_built(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path)
        .map_err(|error| invalid(path, format!("the build did not create it: {error}")))
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf, Error> {
    std::path::absolute(path).map_err(|error| invalid(path, error.to_string()))
}

/// Returns the path of a component that is named after its project's folder.
pub(super) fn component_path(folder: &Path) -> Result<PathBuf, Error> {
    let resolved = folder
        .canonicalize()
        .map_err(|error| invalid(folder, error.to_string()))?;
    let name = resolved.file_name().unwrap_or_default();
    Ok(folder.join(format!("{}.wasm", name.display())))
}

pub(super) fn invalid(path: &Path, reason: impl Into<String>) -> Error {
    Error::File {
        path: path.to_owned(),
        reason: reason.into(),
    }
}
