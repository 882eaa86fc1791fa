//! Checkpoints: numbered objects with the metadata of a cluster and the copies of its partitions.
//! The cluster that wrote the newest one owns the prefix.

use crate::backup::Cut;
use crate::error::Error;
use crate::layout;
use crate::manifest::{self, FORMAT, Object};
use crate::ownership::taking_over;
use crate::tier::Tier;
use bytes::Bytes;
use millstream_store::Created;
use millstream_types::{BucketOwner, TimestampMs, TopicId};
use millstream_upgrade::{LEVEL_OF_0_4, LEVEL_SUPPORTED, metadata};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// State of a cluster at one moment. It can contain secrets.
#[derive(Clone, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Format version, see [`Checkpoint::format_at`].
    pub format: u32,
    pub number: u64,
    pub owner: BucketOwner,
    pub time: TimestampMs,
    /// Set if it has the whole cluster. Otherwise it has only the schemas and ids that topics with
    /// remote storage depend on.
    pub is_whole: bool,
    /// Metadata records, which this crate does not interpret.
    pub records: serde_json::Value,
    /// Partitions that have ever had a record.
    pub partitions: Vec<SavedPartition>,
    /// Topics of which some partitions could not be saved. These have the copies of an earlier
    /// checkpoint, or none.
    pub old: Vec<UnsavedTopic>,
}

impl Checkpoint {
    /// Newest format that this version reads.
    pub const FORMAT_MAX: u32 = Self::format_at(LEVEL_SUPPORTED);

    /// Returns the format that a cluster writes at a feature level. Each level after that of 0.4 adds
    /// one, so a release refuses a backup with metadata or internal topics that it would misread.
    #[must_use]
    pub const fn format_at(level: i16) -> u32 {
        if level > LEVEL_OF_0_4 {
            FORMAT + level.abs_diff(LEVEL_OF_0_4) as u32
        } else {
            FORMAT
        }
    }
}

/// A topic that is older than its checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsavedTopic {
    pub name: String,
    /// Last time at which the backup had all of it.
    pub time: Option<TimestampMs>,
    pub reason: String,
}

/// Copy of a partition up to a cut.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPartition {
    pub topic: String,
    pub cut: Cut,
    /// Manifest of all records, also of those in remote storage.
    pub manifest: Object,
}

/// The newest checkpoint that is not damaged.
#[derive(Default)]
pub struct Newest {
    pub checkpoint: Option<Checkpoint>,
    /// Highest number in use, or 0.
    pub highest: u64,
    /// Errors of the newer checkpoints.
    pub damaged: Vec<Error>,
}

impl Tier {
    /// Location of the checkpoints, for messages.
    #[must_use]
    pub fn checkpoints_url(&self) -> String {
        format!("{}/{}/", self.store_name(), self.checkpoints())
    }

    /// Numbers of all checkpoints, ascending.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn checkpoint_numbers(&self) -> Result<Vec<u64>, Error> {
        let objects = self.0.store.list(&self.checkpoints()).await?;
        let mut numbers: Vec<u64> = objects
            .iter()
            .filter_map(|object| layout::number_of(&object.location))
            .collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Reads a checkpoint. Records of a release before 0.4 get the form of 0.4.
    ///
    /// # Errors
    /// Errors of the store; [`Error::Corrupt`] and [`Error::NewerFormat`].
    pub async fn checkpoint(&self, number: u64) -> Result<Checkpoint, Error> {
        let object = layout::numbered(&self.checkpoints(), number);
        let content = self.0.store.get(&object).await?;
        let mut checkpoint: Checkpoint =
            manifest::decode_up_to(Checkpoint::FORMAT_MAX, object.as_ref(), &content)?;
        let format = metadata::format_in_bucket(checkpoint.format);
        metadata::convert(format, &mut checkpoint.records);
        Ok(checkpoint)
    }

    /// Reads the newest checkpoint that is not damaged.
    ///
    /// # Errors
    /// See [`Tier::checkpoint`]; [`Error::Corrupt`] only if all checkpoints are damaged.
    pub async fn newest_checkpoint(&self) -> Result<Newest, Error> {
        let mut newest = Newest::default();
        for number in self.checkpoint_numbers().await?.into_iter().rev() {
            newest.highest = newest.highest.max(number);
            match self.checkpoint(number).await {
                Err(error @ Error::Corrupt { .. }) => newest.damaged.push(error),
                checkpoint => {
                    newest.checkpoint = Some(checkpoint?);
                    return Ok(newest);
                }
            }
        }
        newest.damaged.pop().map_or(Ok(newest), Err)
    }

    /// Writes a checkpoint, which makes its cluster the owner of the prefix.
    ///
    /// # Errors
    /// Errors of the store; [`Error::CheckpointExists`].
    pub async fn publish(&self, checkpoint: &Checkpoint) -> Result<(), Error> {
        let object = layout::numbered(&self.checkpoints(), checkpoint.number);
        let create = self.0.store.create(&object, manifest::encode(checkpoint));
        match taking_over(create).await? {
            Created::Yes => Ok(()),
            Created::Exists => Err(Error::CheckpointExists {
                object: object.to_string(),
            }),
        }
    }

    /// Deletes a checkpoint, but not the copies that it refers to.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn delete_checkpoint(&self, number: u64) -> Result<(), Error> {
        let object = layout::numbered(&self.checkpoints(), number);
        Ok(self.0.store.delete(&object).await?)
    }

    /// Marks a topic as deleted. Only a checkpoint or its table can then bring it back.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn mark_deleted(&self, name: &str, topic: TopicId) -> Result<(), Error> {
        let object = self.deletions().join(topic.to_string());
        let content = Bytes::from(name.to_owned());
        Ok(self.0.store.put(&object, content).await?)
    }

    /// Returns the name of a topic that is marked as deleted.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn marked_name(&self, topic: TopicId) -> Result<String, Error> {
        let mark = self.deletions().join(topic.to_string());
        let content = self.0.store.get(&mark).await?;
        Ok(String::from_utf8_lossy(&content).into_owned())
    }

    /// Returns the topics that are marked as deleted, with the times of their marks.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn deleted_topics(&self) -> Result<BTreeMap<TopicId, TimestampMs>, Error> {
        let objects = self.0.store.list(&self.deletions()).await?;
        let marks = objects.iter().filter_map(|object| {
            let time = TimestampMs(object.last_modified.timestamp_millis());
            Some((layout::topic_id_of(&object.location)?, time))
        });
        Ok(marks.collect())
    }

    /// Removes the mark of a topic that is restored, or has no objects any more.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn unmark_deleted(&self, topic: TopicId) -> Result<(), Error> {
        let object = self.deletions().join(topic.to_string());
        Ok(self.0.store.delete(&object).await?)
    }

    fn checkpoints(&self) -> Path {
        layout::checkpoints(self.0.store.store.prefix())
    }

    fn deletions(&self) -> Path {
        layout::cluster_prefix(self.0.store.store.prefix()).join("deleted")
    }
}
