//! The conformance guests: one function per language, whose setting `mode` selects a capability.

use crate::{binary, run_program};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The values of `function new --language`.
pub const LANGUAGES: [&str; 4] = ["rust", "js", "python", "go"];

/// Returns the path of a conformance guest. The Rust one is checked in, and JavaScript needs no
/// build. The others have megabytes, so they are built, and cached until their source, their SDK or
/// their build steps change.
#[must_use]
pub fn conformance(language: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let (source, steps) = match language {
        "rust" => return root.join("tests/guests/conformance/conformance.wasm"),
        "js" => return root.join("tests/guests/conformance-js/src/index.js"),
        "python" => ("app.py", "python.rs"),
        "go" => ("main.go", "go.rs"),
        _ => panic!("{language} is none of {LANGUAGES:?}"),
    };
    let name = format!("conformance-{language}");
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join(&name);
    let function = |args: &[&str]| {
        run_program(
            Command::new(binary())
                .arg("function")
                .args(args)
                .arg(&project),
            "",
        )
    };
    function(&["new", "--language", language]);
    fs::copy(
        root.join("tests/guests").join(&name).join(source),
        project.join(source),
    )
    .unwrap();

    let mut hasher = DefaultHasher::new();
    hash(&project, &mut hasher);
    hash(
        &root
            .join("crates/processing/function/src/project")
            .join(steps),
        &mut hasher,
    );
    if language == "go" {
        hash(&root.join("functions/sdk/go/adapter.wasm"), &mut hasher);
    }
    let cache = std::env::home_dir()
        .unwrap()
        .join(".cache/millstream/conformance");
    fs::create_dir_all(&cache).unwrap();
    let component = cache.join(format!("{language}-{:016x}.wasm", hasher.finish()));
    let lock = File::create(cache.join(format!("{language}.lock"))).unwrap();
    lock.lock().unwrap();
    if !component.exists() {
        function(&["build"]);
        let partial = component.with_extension("partial");
        fs::copy(project.join(format!("{name}.wasm")), &partial).unwrap();
        fs::rename(partial, &component).unwrap();
    }
    component
}

/// Hashes the content of a file, or of all files below a folder.
fn hash(path: &Path, hasher: &mut DefaultHasher) {
    if path.is_file() {
        return fs::read(path).unwrap().hash(hasher);
    }
    let mut entries: Vec<_> = fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    entries.sort();
    for entry in entries {
        hash(&entry, hasher);
    }
}
