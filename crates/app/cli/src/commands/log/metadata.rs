//! Check and repair of the metadata in a data folder, as part of `millstream log`.

use millstream_command::Error;
use millstream_command::output::{Format, print, print_result};
use millstream_quorum::{ClosedMetadata, FoundTopic, MetadataDamage};
use millstream_runtime::Runtime;
use millstream_server::options_of_lost_topic;
use millstream_storage::{ClosedPartition, parse_folder_name, topic_of};
use millstream_types::LeaderEpoch;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Name of the folder with the metadata in a data folder.
const FOLDER: &str = "metadata";

/// Damaged metadata of a data folder.
pub struct DamagedMetadata {
    metadata: ClosedMetadata,
    found: Vec<FoundTopic>,
}

/// Returns the enclosing data folder if `folder` is a metadata folder.
pub fn data_folder(folder: &Path) -> Option<&Path> {
    let is_metadata = folder.ends_with(FOLDER) && folder.join("quorum-state").is_file();
    folder.parent().filter(|_| is_metadata)
}

/// Lists the damage of the metadata and what a repair loses. Returns `None` if there is no damage.
pub async fn check(
    runtime: &Runtime,
    data: &Path,
    output: Format,
) -> Result<Option<DamagedMetadata>, Error> {
    let failed = |error: millstream_quorum::Error| Error::Local(error.to_string());
    let Some(metadata) = ClosedMetadata::open(runtime, data).await.map_err(failed)? else {
        return Ok(None);
    };
    let damages = metadata.damages();
    if damages.is_empty() {
        return Ok(None);
    }
    let rows: Vec<Value> = damages.iter().map(row).collect();
    print(output, &["file", "position", "bytes", "problem"], &rows)?;
    let found = topics(runtime, data).await?;
    for loss in metadata.losses(&found).map_err(failed)? {
        print_result(
            output,
            &format!("a repair loses {loss}"),
            &json!({"lost": loss}),
        )?;
    }
    Ok(Some(DamagedMetadata { metadata, found }))
}

fn row(damage: &MetadataDamage) -> Value {
    json!({"file": damage.path, "position": damage.position, "bytes": damage.bytes, "problem": damage.problem})
}

impl DamagedMetadata {
    pub async fn repair(&self, runtime: &Runtime, output: Format) -> Result<(), Error> {
        let kept = self.metadata.repair(runtime, &self.found).await;
        for copy in kept.map_err(|error| Error::Local(error.to_string()))? {
            let sentence = format!(
                "the metadata were repaired; the old file is kept as {}",
                copy.display()
            );
            print_result(output, &sentence, &json!({"copy": copy}))?;
        }
        Ok(())
    }
}

/// Topics whose partitions are in the data folder.
async fn topics(runtime: &Runtime, data: &Path) -> Result<Vec<FoundTopic>, Error> {
    let failed = |error: millstream_storage::Error| Error::Local(error.to_string());
    let entries = runtime
        .disk
        .read_dir(data)
        .await
        .map_err(|error| Error::file("list", data, &error))?;
    let mut topics = BTreeMap::new();
    for (folder, _) in &entries {
        let Some((name, partition)) = parse_folder_name(folder) else {
            continue;
        };
        let path: PathBuf = data.join(folder);
        let Some(id) = topic_of(&*runtime.disk, &path).await.map_err(failed)? else {
            continue;
        };
        let epoch = ClosedPartition::open(runtime, &path)
            .await
            .map_err(failed)?
            .latest_epoch();
        let options = options_of_lost_topic(name)
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let new = || FoundTopic {
            id,
            name: name.to_owned(),
            partitions: BTreeMap::new(),
            configs: options.collect(),
        };
        let topic = topics.entry(id).or_insert_with(new);
        topic
            .partitions
            .insert(partition, epoch.unwrap_or(LeaderEpoch::NONE));
    }
    Ok(topics.into_values().collect())
}
