//! The smallest sink. `docs/internals/write-a-connector.md` walks through it.

use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, Failure, Finding, LocalPath, Operator, OperatorError, RowTarget, Rows,
    SetupContext, Sink, SinkContext, row_writer,
};
use millstream_types::ErrorKind;
use schemars::JsonSchema;
use serde::Deserialize;
use std::io::ErrorKind::{InvalidFilename, NotFound};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::fs;

/// Settings of a sink that keeps a file for each row.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Folder of the files, which must exist.
    path: PathBuf,
}

pub struct FolderSink;

#[async_trait]
impl Connector for FolderSink {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "folder",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Keeps a JSON file for each row.",
            one_topic: true,
            needs_admin: true,
            secret_fields: &[],
        }
    }

    fn local_paths(&self, settings: &Settings) -> Vec<LocalPath> {
        let path = settings.path.clone();
        vec![LocalPath {
            field: "path",
            path,
        }]
    }

    async fn probe(&self, settings: &Settings, _: &SetupContext) -> Vec<Finding> {
        let path = &settings.path;
        match fs::read_dir(path).await {
            Ok(_) => Vec::new(),
            Err(error) => vec![Finding::error(format!("{path:?}: {error}; create it"))],
        }
    }
}

impl Sink for FolderSink {
    fn writer(
        &self,
        settings: &Arc<Settings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
        let files = Files {
            folder: settings.path.clone(),
            draft: settings.path.join(format!("draft-{}", context.partition)),
        };
        Ok(row_writer(&context, files))
    }
}

struct Files {
    folder: PathBuf,
    /// File that becomes a row when it is complete.
    draft: PathBuf,
}

#[async_trait]
impl RowTarget for Files {
    async fn write(&mut self, rows: &Rows<'_>) -> Result<Vec<Failure>, OperatorError> {
        let outage = |error: std::io::Error| {
            let message = format!("cannot write to {:?}: {error}", self.folder);
            OperatorError::new(ErrorKind::Unavailable, message)
        };
        let mut refused = Vec::new();
        for row in &rows.rows {
            let file = self.folder.join(row.id.replace('/', "%2F") + ".json");
            let written = match &row.document {
                Some(json) => {
                    fs::write(&self.draft, json).await.map_err(outage)?;
                    fs::rename(&self.draft, file).await
                }
                None => fs::remove_file(file).await,
            };
            match written.map_err(|error| (error.kind(), error)) {
                Err((InvalidFilename, _)) => refused.push(row.failure("its key is too long")),
                Err((NotFound, _)) if row.document.is_none() && self.folder.is_dir() => {}
                written => written.map_err(|(_, error)| outage(error))?,
            }
        }
        Ok(refused)
    }
}
