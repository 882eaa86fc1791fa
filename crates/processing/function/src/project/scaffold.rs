//! Creates a function project: working source code, a copy of the SDK, so that only the language's
//! own tools are downloaded, and sample records.

use crate::Error;
use std::path::Path;

/// Programming language of a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Rust,
    /// JavaScript, or TypeScript after renaming `src/index.js` to `src/index.ts`.
    JavaScript,
}

macro_rules! sdk {
    ($($path:literal),* $(,)?) => { &[$(($path, include_str!(concat!("../../../../sdk/", $path)))),*] };
}

const RUST_SDK: &[(&str, &str)] = sdk![
    "rust/Cargo.toml",
    "rust/src/lib.rs",
    "rust/src/abi.rs",
    "rust/src/batch.rs",
    "rust/src/layout.rs",
    "rust/src/log.rs",
    "rust/src/output.rs",
    "rust/src/context.rs",
    "rust/src/http.rs",
    "rust/src/state.rs",
    "rust/src/table.rs",
];
const RUST_WORLD: &[u8] = include_bytes!("../../../../sdk/rust/src/transform-2.0.0.world");
const JAVASCRIPT_SDK: &[(&str, &str)] = sdk![
    "js/package.json",
    "js/index.js",
    "js/index.d.ts",
    "js/batch.js",
    "js/console.js",
    "js/globals.js",
    "js/inspect.js",
    "js/json.js",
    "js/output.js",
    "js/promise.js",
    "js/text.js",
    "js/wit/function.wit",
    "js/wit/deps/random.wit",
];
const WIT: &str = include_str!("../../../../../wit/transform-1.0.0/transform.wit");

/// Sample records for a new function.
const SAMPLE: &str = "{\"id\":1,\"amount\":120.5}\n{\"id\":2,\"amount\":900}\nnot json\n";

/// Creates a function project.
///
/// # Errors
/// The folder is not empty, the name is invalid, or a file cannot be written.
pub fn scaffold(folder: &Path, language: Language, name: &str) -> Result<(), Error> {
    let named = !name.is_empty()
        && name.len() <= 64
        && name
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    if !named || !name.starts_with(|first: char| first.is_ascii_lowercase()) {
        let reason = format!(
            "\"{name}\" is not a function's name; expected a lower-case letter, then letters, digits and '-', 64 at most"
        );
        return Err(Error::File {
            path: folder.to_owned(),
            reason,
        });
    }
    let taken = std::fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some());
    if taken || folder.is_file() {
        return Err(Error::File {
            path: folder.to_owned(),
            reason: "the folder is not empty; choose a new or an empty folder".into(),
        });
    }
    write(folder, "sample.jsonl", SAMPLE.as_bytes())?;
    write(folder, ".gitignore", b"target/\nnode_modules/\n")?;
    match language {
        Language::Rust => rust(folder, name),
        Language::JavaScript => javascript(folder, name),
    }
}

fn rust(folder: &Path, name: &str) -> Result<(), Error> {
    write_rust_sdk(folder)?;
    write(
        folder,
        "Cargo.toml",
        include_str!("templates/Cargo.toml.template")
            .replace("NAME", name)
            .as_bytes(),
    )?;
    write(
        folder,
        "src/lib.rs",
        include_str!("templates/lib.rs.template").as_bytes(),
    )
}

fn write_rust_sdk(folder: &Path) -> Result<(), Error> {
    for (path, content) in RUST_SDK {
        // In the project, the SDK is a member of the workspace rather than a workspace of its own.
        let content = if path.ends_with(".toml") {
            without_workspace(content)
        } else {
            (*content).to_owned()
        };
        write(
            folder,
            &path.replacen("rust/", "sdk/", 1),
            content.as_bytes(),
        )?;
    }
    write(folder, "sdk/src/transform-2.0.0.world", RUST_WORLD)
}

/// Updates the SDK copy of a Rust project that another version created. Projects without a copy are
/// unchanged.
///
/// # Errors
/// A file cannot be written.
pub(super) fn update_rust_sdk(folder: &Path) -> Result<(), Error> {
    let manifest = std::fs::read_to_string(folder.join("sdk/Cargo.toml")).unwrap_or_default();
    let is_ours = manifest.lines().any(|line| line == "name = \"millstream\"");
    let is_current = RUST_SDK.iter().any(|(path, content)| {
        *path == "rust/Cargo.toml" && without_workspace(content) == manifest
    });
    if is_ours && !is_current {
        write_rust_sdk(folder)
    } else {
        Ok(())
    }
}

/// Returns the manifest without its `[workspace]` table and the comment above it.
fn without_workspace(manifest: &str) -> String {
    let paragraphs = manifest
        .split("\n\n")
        .filter(|paragraph| !paragraph.lines().any(|line| line == "[workspace]"));
    paragraphs.collect::<Vec<_>>().join("\n\n") + "\n"
}

fn javascript(folder: &Path, name: &str) -> Result<(), Error> {
    write_javascript_sdk(folder)?;
    write(
        folder,
        "package.json",
        include_str!("templates/package.json.template")
            .replace("NAME", name)
            .as_bytes(),
    )?;
    write(
        folder,
        "src/index.js",
        include_str!("templates/index.js.template").as_bytes(),
    )
}

fn write_javascript_sdk(folder: &Path) -> Result<(), Error> {
    for (path, content) in JAVASCRIPT_SDK {
        write(folder, &path.replacen("js/", "sdk/", 1), content.as_bytes())?;
    }
    write(folder, "sdk/wit/deps/transform.wit", WIT.as_bytes())
}

/// Updates the SDK copy of a JavaScript project that an earlier version created. Projects without a
/// copy are unchanged.
///
/// # Errors
/// A file cannot be written.
pub(super) fn update_javascript_sdk(folder: &Path) -> Result<(), Error> {
    let manifest = std::fs::read_to_string(folder.join("sdk/package.json")).unwrap_or_default();
    let is_ours = manifest.contains("\"name\": \"millstream\"");
    if !is_ours
        || JAVASCRIPT_SDK
            .iter()
            .any(|(path, content)| *path == "js/package.json" && *content == manifest)
    {
        return Ok(());
    }
    // Earlier versions had the interfaces here, and they must not exist twice. The folder may be
    // missing.
    let _ = std::fs::remove_dir_all(folder.join("sdk/wit"));
    write_javascript_sdk(folder)
}

fn write(folder: &Path, name: &str, content: &[u8]) -> Result<(), Error> {
    let path = folder.join(name);
    let written = path
        .parent()
        .map_or(Ok(()), std::fs::create_dir_all)
        .and_then(|()| std::fs::write(&path, content));
    written.map_err(|error| Error::File {
        path,
        reason: format!("can't be written: {error}"),
    })
}
