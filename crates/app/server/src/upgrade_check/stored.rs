//! The metadata and the logs of a stopped node or of a backup, opened only for reading.

use super::refused;
use millstream_metadata::{Image, Record, Topic};
use millstream_partition::parse_checkpoint;
use millstream_quorum::{ClosedMetadata, check_format};
use millstream_record::{Batch, LENGTH_PREFIX_BYTES, check_stored};
use millstream_router::tier_error;
use millstream_runtime::{LOCK_FILE, Runtime};
use millstream_storage::{ClosedPartition, folder_name, topic_of};
use millstream_task::Error;
use millstream_telemetry::Metrics;
use millstream_tier::{Checkpoint, Config as TierConfig, Error as TierError, Tier, TierStore};
use millstream_types::{ErrorKind, FolderIdentity, Offset, PartitionIndex, TopicPartition};
use millstream_upgrade::{LEVEL_OF_0_4, LEVEL_SUPPORTED};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

type Visit<'a> = &'a mut dyn FnMut(&Batch) -> Result<(), Error>;

pub struct Stored {
    pub runtime: Runtime,
    pub image: Arc<Image>,
    pub level: i16,
    pub warnings: Vec<String>,
    logs: Logs,
}

enum Logs {
    Folders {
        folders: Vec<PathBuf>,
        /// Keeps a node from starting during the check.
        _lock: Option<File>,
    },
    Backup(Tier, Checkpoint),
}

impl Stored {
    pub async fn of_folders(runtime: &Runtime, folders: &[PathBuf]) -> Result<Self, Error> {
        let expected = |folder: &Path| {
            refused(format!(
                "{} is not the data folder of a node: expected a folder with meta.properties and metadata/. For a bucket, use --url",
                folder.display()
            ))
        };
        let data = folders.first().map_or(Path::new(""), PathBuf::as_path);
        if let Some(other) = folders.iter().find(|folder| !folder.is_dir()) {
            return Err(expected(other));
        }
        if !data.join(FolderIdentity::FILE).is_file() {
            return Err(expected(data));
        }
        // `lock_folder` would create the file.
        let lock = File::open(data.join(LOCK_FILE)).ok();
        if let Some(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
            return Err(refused(format!(
                "a node is running in {}: stop it, or check its backup with --url",
                data.display()
            )));
        }
        check_format(&*runtime.disk, data).await.map_err(refused)?;
        let metadata = ClosedMetadata::open(runtime, data).await.map_err(refused)?;
        let metadata = metadata.ok_or_else(|| expected(data))?;
        if let Some(damage) = metadata.damages().first() {
            return Err(refused(format!(
                "{} is damaged: {}; see `millstream log check {}`",
                damage.path.display(),
                damage.problem,
                data.display()
            )));
        }
        let image = metadata.image().map_err(refused)?;
        let level = image.feature_level();
        if level > LEVEL_SUPPORTED {
            return Err(refused(format!(
                "{} has feature level {level}, but this version supports up to {LEVEL_SUPPORTED}; start the newer version",
                data.display()
            )));
        }
        Ok(Self {
            runtime: runtime.clone(),
            image: Arc::new(image),
            level,
            warnings: Vec::new(),
            logs: Logs::Folders {
                folders: folders.to_vec(),
                _lock: lock,
            },
        })
    }

    pub async fn of_bucket(
        runtime: &Runtime,
        url: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<Self, Error> {
        let path = url.strip_prefix("file://").unwrap_or(url);
        // The store would create the folder.
        if !path.contains("://") && !Path::new(path).is_dir() {
            return Err(refused(format!(
                "there is no folder {path}; expected the tier.url of a cluster"
            )));
        }
        let store = TierStore::from_url(url, options).map_err(refused)?;
        // Only the files of tables use the cache on disk.
        let config = TierConfig::new(PathBuf::new());
        let tier = Tier::new(runtime.clone(), &Metrics::new(), store, config);
        tier.begin_rehearsal();
        let newest = tier.newest_checkpoint().await.map_err(tier_error)?;
        let Some(checkpoint) = newest.checkpoint.filter(|one| one.is_whole) else {
            tier.check_format().await.map_err(tier_error)?;
            return Err(refused(format!(
                "there is no backup of a whole cluster in {}; check the data folder of a stopped node",
                tier.checkpoints_url()
            )));
        };
        // The error of the parser could quote a secret.
        let records = Vec::<Record>::deserialize(&checkpoint.records).map_err(|_| {
            refused("the backup has metadata of a newer version of Millstream; use that version")
        })?;
        let mut image = Image::default();
        image.replay_all(&records).map_err(refused)?;
        check_copies(&tier, &checkpoint, &image)
            .await
            .map_err(tier_error)?;
        // A checkpoint stores its level only as its format.
        let mut levels = LEVEL_OF_0_4..LEVEL_SUPPORTED;
        let level = levels.find(|level| Checkpoint::format_at(*level) >= checkpoint.format);
        let skipped = newest.damaged.iter();
        let skipped = skipped.map(|error| format!("an older checkpoint is used: {error}"));
        Ok(Self {
            runtime: runtime.clone(),
            image: Arc::new(image),
            level: level.unwrap_or(LEVEL_SUPPORTED),
            warnings: skipped.collect(),
            logs: Logs::Backup(tier, checkpoint),
        })
    }

    /// Visits the batches of a partition in order, with at most one segment in memory. Fails with
    /// `Corrupt` if they are damaged, and with another kind if they can't be read from here.
    pub async fn read(
        &self,
        topic: &Topic,
        index: PartitionIndex,
        visit: Visit<'_>,
    ) -> Result<(), Error> {
        let absent = |place: &str| {
            let message = format!("partition {index} of {} is not {place}", topic.name);
            Err(Error::new(ErrorKind::NotFound, message))
        };
        match &self.logs {
            Logs::Folders { folders, .. } => {
                for folder in folders {
                    let path = folder.join(folder_name(&topic.name, index));
                    let id = topic_of(&*self.runtime.disk, &path).await;
                    if id.is_ok_and(|id| id == Some(topic.id)) {
                        return read_folder(&self.runtime, &path, visit).await;
                    }
                }
                absent("in this folder; check a node that has it, or the backup")
            }
            Logs::Backup(_, last) if last.old.iter().any(|old| old.name == *topic.name) => {
                absent("up to date in the backup")
            }
            Logs::Backup(tier, last) => {
                let id = TopicPartition::new(topic.id, index);
                let manifest = tier.restorable(&topic.name, id, Some(last)).await;
                let manifest = manifest.map_err(tier_error)?;
                let mut next = manifest.log_start;
                for segment in &tier.segments(&manifest).await.map_err(tier_error)? {
                    let batches = tier.download(&manifest, segment).await;
                    for batch in &batches.map_err(tier_error)? {
                        if batch.next_offset() > next && batch.base_offset() < segment.end {
                            next = batch.next_offset();
                            visit(batch)?;
                        }
                    }
                }
                Ok(())
            }
        }
    }

    /// Returns the offsets of the records that a partition has in this folder, or in the backup.
    #[cfg_attr(not(feature = "sql"), expect(dead_code, reason = "only SQL asks"))]
    pub async fn offsets(
        &self,
        topic: &Topic,
        index: PartitionIndex,
    ) -> Result<Range<Offset>, Error> {
        let id = TopicPartition::new(topic.id, index);
        let folders = match &self.logs {
            Logs::Folders { folders, .. } => folders,
            Logs::Backup(_, last) => {
                let cut = last.partitions.iter().find(|it| it.cut.partition == id);
                return Ok(cut.map_or_else(Range::default, |it| it.cut.log_start..it.cut.end));
            }
        };
        for folder in folders {
            let path = folder.join(folder_name(&topic.name, index));
            if let Ok(partition) = ClosedPartition::open(&self.runtime, &path).await {
                let noted = |file: &str| {
                    let offsets = parse_checkpoint(&std::fs::read(folder.join(file)).ok()?)?;
                    offsets.get(&(topic.name.to_string(), index.0)).copied()
                };
                let start = partition
                    .start()
                    .max(noted("log-start-offset-checkpoint").unwrap_or_default());
                return Ok(start..noted("replication-offset-checkpoint").unwrap_or(start));
            }
        }
        let message = format!("partition {index} of {} is not in this folder", topic.name);
        Err(Error::new(ErrorKind::NotFound, message))
    }
}

/// Checks that the bucket has the objects that a restore downloads.
async fn check_copies(tier: &Tier, last: &Checkpoint, image: &Image) -> Result<(), TierError> {
    for saved in &last.partitions {
        let id = saved.cut.partition;
        let manifest = tier.restorable(&saved.topic, id, Some(last)).await?;
        let topic = image.topic(id.topic);
        if topic.is_some_and(|topic| !topic.config.remote_storage_enable) {
            tier.check_objects(&manifest).await?;
        }
    }
    Ok(())
}

async fn read_folder(runtime: &Runtime, folder: &Path, visit: Visit<'_>) -> Result<(), Error> {
    let failed = |error: millstream_storage::Error| Error::new(error.kind(), error.to_string());
    let partition = ClosedPartition::open(runtime, folder).await;
    let damages = partition.map_err(failed)?.damages().await;
    if let Some(damage) = damages.map_err(failed)?.first() {
        let message = format!("{} is damaged: {}", damage.path.display(), damage.problem);
        return Err(Error::new(ErrorKind::Corrupt, message));
    }
    let unreadable = |error: io::Error| {
        let message = format!("can't read {}: {error}", folder.display());
        Error::new(ErrorKind::Unavailable, message)
    };
    let mut files = runtime.disk.read_dir(folder).await.map_err(unreadable)?;
    files.retain(|(name, _)| name.ends_with(".log"));
    files.sort_by(|a, b| a.0.cmp(&b.0));
    for (name, _) in files {
        let mut file = BufReader::new(File::open(folder.join(name)).map_err(unreadable)?);
        while let Some(batch) = next_batch(&mut file).map_err(unreadable)? {
            visit(&batch)?;
        }
    }
    Ok(())
}

/// Returns `None` at the end of a segment, and at an append that a kill has interrupted.
fn next_batch(file: &mut impl Read) -> io::Result<Option<Batch>> {
    let mut bytes = Vec::new();
    let mut prefix = file.by_ref().take(LENGTH_PREFIX_BYTES as u64);
    prefix.read_to_end(&mut bytes)?;
    let length = bytes.last_chunk().copied().map_or(0, u32::from_be_bytes);
    file.by_ref().take(length.into()).read_to_end(&mut bytes)?;
    Ok(check_stored(bytes.into()).0.pop())
}
