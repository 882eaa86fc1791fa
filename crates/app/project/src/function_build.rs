//! Builds a function with the tools in the user's cache folder.

use millstream_command::Error;
#[cfg(feature = "functions")]
use millstream_function::project;
use std::path::PathBuf;

/// Returns the folder for tools and compiled components, if the user has a home folder.
pub fn cache() -> Option<PathBuf> {
    std::env::home_dir().map(|home| home.join(".cache/millstream"))
}

/// Builds the function in a folder.
#[cfg(feature = "functions")]
pub fn build(folder: &std::path::Path) -> Result<project::Built, Error> {
    let homeless = || Error::Local("the build needs a home folder for its tools: set HOME".into());
    let cache = cache().ok_or_else(homeless)?;
    project::build(folder, &cache).map_err(|error| Error::Local(error.to_string()))
}

/// Returns the error of a binary that has no Wasm engine.
#[cfg(not(feature = "functions"))]
pub fn without_functions() -> Error {
    let message = "this binary was built without functions; build it with the feature `functions`";
    Error::Usage(message.into())
}
