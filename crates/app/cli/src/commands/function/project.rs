//! The commands for a function's source folder: create, build and test, without a node.

use super::Language;
use crate::error::Error;
use std::path::Path;

/// Creates a folder with a working function.
#[cfg(feature = "functions")]
pub fn new(folder: &Path, language: Language) -> Result<(), Error> {
    let name = folder_name(folder)?;
    let language = match language {
        Language::Rust => millstream_function::project::Language::Rust,
        Language::Js => millstream_function::project::Language::JavaScript,
    };
    millstream_function::project::scaffold(folder, language, &name)
        .map_err(|error| Error::Local(error.to_string()))?;
    println!(
        "{}: created; next: millstream function build {}",
        folder.display(),
        folder.display()
    );
    Ok(())
}

/// Returns the folder's name, also for the path `.`.
#[cfg(feature = "functions")]
fn folder_name(folder: &Path) -> Result<String, Error> {
    let path = std::path::absolute(folder)?;
    Ok(path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
        .to_owned())
}

#[cfg(feature = "functions")]
pub fn build(folder: &Path) -> Result<(), Error> {
    let home = std::env::home_dir().ok_or_else(|| {
        Error::Local("the build needs a home folder for its tools: set HOME".into())
    })?;
    let built = millstream_function::project::build(folder, &home.join(".cache/millstream"))
        .map_err(|error| Error::Local(error.to_string()))?;
    println!(
        "{}: {} bytes, built by {}, hash {}",
        built.path.display(),
        built.bytes,
        built.toolchain,
        built.hash
    );
    Ok(())
}

/// Runs a component on records, one JSON value per line, and prints the outcome of each.
#[cfg(feature = "functions")]
pub async fn test(component: &Path, input: Option<&Path>, settings: &str) -> Result<(), Error> {
    use std::io::{Read, Write};
    let mut text = Vec::new();
    match input {
        Some(path) => {
            text = std::fs::read(path).map_err(|error| Error::file("read", path, &error))?
        }
        None => drop(std::io::stdin().read_to_end(&mut text)?),
    }
    let lines = text
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty());
    let trial = millstream_function::project::Trial {
        component: std::fs::read(component)
            .map_err(|error| Error::file("read", component, &error))?
            .into(),
        settings: settings.to_owned(),
        values: lines.map(bytes::Bytes::copy_from_slice).collect(),
        cache: None,
    };
    let report =
        millstream_function::project::test(&millstream_runtime::Runtime::real(), trial).await;
    let report = report.map_err(|error| Error::Local(error.to_string()))?;
    let mut out = std::io::stdout().lock();
    for row in &report.rows {
        let row = serde_json::to_string(row).map_err(|error| Error::Local(error.to_string()))?;
        writeln!(out, "{row}")?;
    }
    for line in &report.log {
        eprintln!(
            "{}",
            serde_json::to_string(line).map_err(|error| Error::Local(error.to_string()))?
        );
    }
    Ok(())
}

#[cfg(not(feature = "functions"))]
const NO_FUNCTIONS_MESSAGE: &str =
    "this binary was built without functions; build it with the feature `functions`";

/// Fails, because this binary has no Wasm engine.
#[cfg(not(feature = "functions"))]
pub fn new(_folder: &Path, _language: Language) -> Result<(), Error> {
    Err(Error::Usage(NO_FUNCTIONS_MESSAGE.into()))
}

/// Fails, because this binary has no Wasm engine.
#[cfg(not(feature = "functions"))]
pub fn build(_folder: &Path) -> Result<(), Error> {
    Err(Error::Usage(NO_FUNCTIONS_MESSAGE.into()))
}

/// Fails, because this binary has no Wasm engine.
#[cfg(not(feature = "functions"))]
pub async fn test(_component: &Path, _input: Option<&Path>, _settings: &str) -> Result<(), Error> {
    Err(Error::Usage(NO_FUNCTIONS_MESSAGE.into()))
}

#[cfg(all(test, feature = "functions"))]
mod tests {
    use super::*;

    #[test]
    fn a_function_in_the_current_folder_has_its_name() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(
            folder_name(Path::new(".")).unwrap(),
            here.file_name().unwrap().to_str().unwrap()
        );
        assert_eq!(folder_name(Path::new("some/shout")).unwrap(), "shout");
    }
}
