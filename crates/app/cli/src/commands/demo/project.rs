//! The project `examples/flights`, embedded in the binary.

use millstream_command::Error;
use millstream_http::demo::{FUNCTION, SCHEMAS};
use millstream_project::{Files, MANIFEST, Project};
use serde_json::Map;
use std::path::Path;

const DECLARATIONS: &str = include_str!("../../../../../../examples/flights/project.toml");
pub const STATEMENTS: &str = include_str!("../../../../../../examples/flights/sql/delays.sql");
/// The `source` of the project's function.
const FUNCTION_PATH: &str = "flights-enrich/flights-enrich.wasm";

/// Returns the project, which reads its data from `folder` and writes Parquet files below it.
pub fn load(folder: &Path) -> Result<Project, Error> {
    let mut files = Files::from([
        (MANIFEST.to_owned(), DECLARATIONS.into()),
        ("sql/delays.sql".to_owned(), STATEMENTS.into()),
        (FUNCTION_PATH.to_owned(), FUNCTION.into()),
    ]);
    for (topic, schema) in SCHEMAS {
        files.insert(format!("schemas/{topic}-value.json"), schema.into());
    }
    let parquet = format!("file://{}", folder.join("lake").display());
    let mut vars = Map::new();
    vars.insert("data".to_owned(), folder.display().to_string().into());
    vars.insert("parquet".to_owned(), parquet.into());
    Project::from_files(&files, &vars)
}
