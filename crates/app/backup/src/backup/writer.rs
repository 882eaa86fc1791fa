//! Writes one checkpoint after another.

use super::copies::Copies;
use super::expiry::Expiry;
use crate::Backup;
use millstream_metadata::Image;
use millstream_metadata::bucket::{Change, Finding, Standing};
use millstream_metadata::restore::saved_records;
use millstream_router::tier_error;
use millstream_runtime::Backoff;
use millstream_task::Error;
use millstream_tier::{Checkpoint, FORMAT, SavedPartition, UnsavedTopic};
use millstream_types::ErrorKind;
use millstream_types::internal_topics::is_internal;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Delay after a first failure. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Temporary failures in a row that are normal while leaders move.
const FAILURES_UNREPORTED: u32 = 2;
/// Refusal of a checkpoint in a new cluster, which is healthy all the same.
const NO_TOPIC: &str =
    "the first checkpoint follows the first topic; create one, or run `millstream tier restore`";

/// The controller's knowledge of the store.
#[derive(Default)]
pub(super) struct Writer {
    /// Highest number of a checkpoint, or `None` if the fields below must be read again.
    highest: Option<u64>,
    newest: Option<Checkpoint>,
    copies: Copies,
    /// Last image that was found to need no new checkpoint of its schemas.
    compared: Option<Arc<Image>>,
    expiry: Expiry,
    failures: u32,
    /// Set if the last attempt was refused because the cluster has no topic yet.
    lacks_topic: bool,
    /// Set if the last failure was a temporary one.
    was_retriable: bool,
    due: Duration,
    /// Time of the next attempt after the end of the backup, even if nothing changes.
    expiry_due: Duration,
}

impl Writer {
    /// Returns whether an attempt has to begin within `tick`.
    pub fn is_due(&mut self, node: &Backup, tick: Duration) -> bool {
        let image = node.quorum.image();
        let is_own = image.bucket_standing().problem().is_none();
        if !is_own || image.is_rehearsal() || node.runtime.clock.elapsed() + tick < self.due {
            return false;
        }
        // The checkpoints of an ended backup expire like others.
        let is_expiry_due = has_ended(&image) && node.runtime.clock.elapsed() >= self.expiry_due;
        if image.has_backup() || is_expiry_due {
            return true;
        }
        if self
            .compared
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, &image))
        {
            return false;
        }
        let needs_schemas = image.topics().any(|topic| {
            topic.config.remote_storage_enable
                || (topic.config.lake_enable && !topic.config.compact)
        });
        // An outdated checkpoint could conflict with the schemas when a deletion is undone.
        let may_restore = self.newest.is_some() && !node.tier.kept_tables().is_empty();
        let is_due = (needs_schemas || may_restore)
            && (self.failures > 0 || !self.has(&json!(saved_records(&image, false)), &[], &[]));
        self.compared = (!is_due).then_some(image);
        is_due
    }

    /// Writes a checkpoint if anything has changed, and reports the outcome to all nodes.
    pub async fn attempt(&mut self, node: &Backup) -> Result<(), Error> {
        let interval = node.backup_interval();
        let begun = node.runtime.clock.elapsed();
        self.lacks_topic = false;
        let outcome = self.write(node).await;
        let mut progress = node.state.progress.lock().clone();
        match &outcome {
            Ok(()) => {
                self.failures = 0;
                self.due = begun + interval.unwrap_or_default();
                self.expiry_due = begun + node.config().interval;
                progress.error = None;
            }
            Err(error) => {
                if error.kind.is_retriable() && !self.was_retriable {
                    self.failures = 0;
                }
                self.was_retriable = error.kind.is_retriable();
                let limit = interval.unwrap_or(BACKOFF_MAX).min(BACKOFF_MAX);
                let delay = Backoff::new(BACKOFF_MIN, limit).delay(self.failures);
                self.due = node.runtime.clock.elapsed() + delay;
                self.failures = self.failures.saturating_add(1);
                let is_lasting = self.failures > FAILURES_UNREPORTED || !error.kind.is_retriable();
                if self.lacks_topic {
                    progress.error = None;
                } else if is_lasting && progress.error.as_ref() != Some(&error.message) {
                    tracing::warn!(%error, "could not write a checkpoint to the object store");
                    progress.error = Some(error.message.clone());
                }
            }
        }
        node.report_with(node, &progress).await;
        if outcome.is_ok() {
            self.expire(node).await;
        }
        outcome
    }

    async fn write(&mut self, node: &Backup) -> Result<(), Error> {
        check_not_restoring(&node.quorum.image())?;
        let highest = self.load(node).await?;
        node.confirm_controller().await?;
        let time = node.runtime.clock.now();
        let image = node.quorum.image();
        self.check_not_outdated(&image)?;
        if highest == 0 && image.topics().all(|topic| is_internal(&topic.name)) {
            self.lacks_topic = true;
            // Empty nodes with a wrong tier.url must not claim the prefix.
            return Err(Error::new(ErrorKind::NotFound, NO_TOPIC));
        }
        let is_whole = image.has_backup();
        if is_whole {
            node.check_store()?;
        } else {
            // The copies of an ended backup expire.
            self.copies.continue_from(None);
        }
        let (partitions, old) = if is_whole {
            self.copies.take(node, &image).await?
        } else {
            Default::default()
        };
        let records = json!(saved_records(&image, is_whole));
        // Two checkpoints always stay, so it takes two to replace a backup.
        let ends_backup = !is_whole && self.newest.as_ref().is_some_and(|one| one.is_whole);
        // The level may have risen while the copies were taken.
        let format = Checkpoint::format_at(node.quorum.image().feature_level());
        let is_raised = self.newest.as_ref().is_some_and(|one| one.format < format);
        if ends_backup || is_raised || !self.has(&records, &partitions, &old) {
            let mut checkpoint = Checkpoint {
                format,
                number: highest + 1,
                owner: node.tier.owner(),
                time,
                is_whole,
                records,
                partitions,
                old: old.clone(),
            };
            for topic in &old {
                tracing::warn!(
                    topic = topic.name,
                    reason = topic.reason,
                    "a checkpoint has only an old copy of a topic"
                );
            }
            if is_whole {
                node.change_bucket(Change::Claim(checkpoint.number)).await?;
            }
            node.tier.publish(&checkpoint).await.map_err(tier_error)?;
            if ends_backup {
                checkpoint.number += 1;
                node.tier.publish(&checkpoint).await.map_err(tier_error)?;
            }
            self.highest = Some(checkpoint.number);
            self.copies.publish(&checkpoint);
            self.newest = Some(checkpoint);
        }
        let mut progress = node.state.progress.lock();
        progress.old = old;
        progress.saved = self
            .highest
            .filter(|_| is_whole)
            .map(|number| (number, time));
        Ok(())
    }

    /// Refuses to replace the backup by an older state of the same cluster.
    fn check_not_outdated(&self, image: &Image) -> Result<(), Error> {
        let backup = self.newest.as_ref().filter(|newest| newest.is_whole);
        match backup.zip(image.bucket()) {
            // The first releases did not note the numbers of their checkpoints.
            Some((newest, bucket)) if bucket.claimed == 0 && newest.format < FORMAT => Ok(()),
            Some((newest, bucket)) if bucket.predates(newest.number) => {
                let message = format!(
                    "checkpoint {} in the bucket is newer than these nodes, which run on a copy of their data folders; run `millstream tier restore` on empty nodes to get it, give these nodes their own prefix in tier.url, or replace it with `millstream tier backup --start`",
                    newest.number
                );
                Err(Error::new(ErrorKind::Conflict, message))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the checkpoint with the highest number has exactly this content.
    fn has(&self, records: &Value, partitions: &[SavedPartition], old: &[UnsavedTopic]) -> bool {
        let names = |old: &[UnsavedTopic]| Vec::from_iter(old.iter().map(|one| one.name.clone()));
        self.newest.as_ref().is_some_and(|newest| {
            Some(newest.number) == self.highest
                && newest.records == *records
                && newest.partitions == partitions
                && names(&newest.old) == names(old)
        })
    }

    /// Reads the newest checkpoint if another node has written it. Returns the highest number.
    async fn load(&mut self, node: &Backup) -> Result<u64, Error> {
        let numbers = node.tier.checkpoint_numbers().await.map_err(tier_error)?;
        if self.highest != Some(numbers.last().copied().unwrap_or(0)) {
            let found = node.tier.newest_checkpoint().await.map_err(tier_error)?;
            for error in &found.damaged {
                tracing::warn!(%error, "a checkpoint is damaged; the next one replaces it");
            }
            self.highest = Some(found.highest);
            self.newest = found.checkpoint;
            let usable = self
                .newest
                .as_ref()
                .filter(|one| node.tier.owns(one) && one.is_whole);
            self.copies.continue_from(usable);
            let mut progress = node.state.progress.lock();
            progress.old = usable.map(|one| one.old.clone()).unwrap_or_default();
            progress.saved = usable.map(|one| (one.number, one.time));
        }
        let found = match &self.newest {
            None => Finding::Nothing,
            Some(newest) if node.tier.owns(newest) => Finding::Own,
            Some(_) => Finding::Foreign,
        };
        node.change_bucket(Change::Found(found)).await?;
        // A restore may have begun meanwhile, and has not taken over yet.
        let standing = match node.quorum.image().bucket_standing() {
            Standing::Own if found == Finding::Foreign => Standing::Foreign,
            standing => standing,
        };
        if let Some(problem) = standing.problem() {
            return Err(Error::new(ErrorKind::Conflict, problem));
        }
        Ok(self.highest.unwrap_or(0))
    }

    async fn expire(&mut self, node: &Backup) {
        if self.expiry.is_due() {
            self.copies.forget_unpublished();
        }
        match self.expiry.run(node, self.highest.unwrap_or(0)).await {
            Ok(damaged) if damaged.is_empty() => return,
            Ok(damaged) => self.copies.discard(&damaged),
            Err(error) if error.kind == ErrorKind::Corrupt => self.highest = None,
            Err(error) => {
                tracing::warn!(%error, "could not delete old checkpoints; retrying later");
                return;
            }
        }
        self.due = Duration::ZERO;
    }
}

fn has_ended(image: &Image) -> bool {
    image
        .bucket()
        .is_some_and(|bucket| bucket.has_backup == Some(false))
}

fn check_not_restoring(image: &Image) -> Result<(), Error> {
    let message = match image.topics().find(|topic| topic.is_restoring) {
        _ if image.is_rehearsal() => {
            "this cluster is a rehearsal, which only reads the bucket".to_owned()
        }
        Some(topic) => format!(
            "topic {:?} is not restored yet; if `millstream tier restore` was interrupted, run it again",
            topic.name
        ),
        None => return Ok(()),
    };
    Err(Error::new(ErrorKind::Conflict, message))
}
