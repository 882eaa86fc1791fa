//! Creates a function project: working source code, a copy of the SDK, and sample records.

use super::files::write;
use super::sdk;
use crate::Error;
use millstream_schema::{Schema, generate_types};
use std::path::Path;

/// Programming language of a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Rust,
    /// JavaScript, or TypeScript after renaming `src/index.js` to `src/index.ts`.
    JavaScript,
    Python,
    Go,
}

impl Language {
    /// Returns the name of the file that lists a project's dependencies.
    pub(super) const fn manifest(self) -> &'static str {
        match self {
            Self::Rust => "Cargo.toml",
            Self::JavaScript => "package.json",
            Self::Python => "requirements.txt",
            Self::Go => "go.mod",
        }
    }
}

/// Source code of a new project.
#[derive(Clone, Copy)]
pub enum Template<'a> {
    /// Filters and changes records.
    Transform,
    /// Counts by key, with a timer.
    State,
    /// Posts records to a URL.
    Sink,
    /// Polls a paged API.
    Source,
    /// Reads values as types that are generated from this schema.
    Typed(&'a Schema),
}

/// Evaluates to the manifest and the source code of a template.
macro_rules! texts {
    ($language:literal / $name:literal) => {
        include_str!(concat!("templates/", $language, "/", $name, ".template"))
    };
    ($language:literal, $template:ident) => {
        (
            texts!($language / "manifest"),
            match $template {
                Template::Transform => texts!($language / "transform"),
                Template::State => texts!($language / "state"),
                Template::Sink => texts!($language / "sink"),
                Template::Source => texts!($language / "source"),
                Template::Typed(_) => texts!($language / "typed"),
            },
        )
    };
}

/// Only generated Rust types need `derive`, which doubles the time of the first build.
const WITH_DERIVE: &str = "[dependencies]\nserde = { version = \"1\", features = [\"derive\"] }";

/// Sample records for a new function.
const SAMPLE: &str = "{\"id\":1,\"amount\":120.5}\n{\"id\":2,\"amount\":900}\nnot json\n";

/// Creates a function project.
///
/// # Errors
/// The folder is not empty, the name is invalid, or a file cannot be written.
pub fn scaffold(
    folder: &Path,
    language: Language,
    template: Template<'_>,
    name: &str,
) -> Result<(), Error> {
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
    let (path, (manifest, source)) = match language {
        Language::Rust => ("src/lib.rs", texts!("rust", template)),
        Language::JavaScript => ("src/index.js", texts!("js", template)),
        Language::Python => ("app.py", texts!("python", template)),
        Language::Go => ("main.go", texts!("go", template)),
    };
    let mut manifest = manifest.replace("NAME", name);
    match template {
        Template::Typed(schema) => {
            manifest = manifest.replace("[dependencies]", WITH_DERIVE);
            write_types(folder, language, schema)?;
        }
        Template::Source => {}
        _ => write(&folder.join("sample.jsonl"), SAMPLE)?,
    }
    if language == Language::JavaScript {
        write(&folder.join("tsconfig.json"), texts!("js" / "tsconfig"))?;
    }
    write(&folder.join(path), source)?;
    write(&folder.join(language.manifest()), manifest)?;
    write(
        &folder.join(".gitignore"),
        "target/\nnode_modules/\n__pycache__/\n",
    )?;
    sdk::update(folder, language)
}

fn write_types(folder: &Path, language: Language, schema: &Schema) -> Result<(), Error> {
    let (path, language) = match language {
        Language::Rust => ("src/types.rs", millstream_schema::Language::Rust),
        Language::JavaScript => ("src/types.ts", millstream_schema::Language::TypeScript),
        Language::Python => ("event_types.py", millstream_schema::Language::Python),
        Language::Go => ("types.go", millstream_schema::Language::Go),
    };
    write(
        &folder.join(path),
        generate_types(schema, language, "Event"),
    )
}
