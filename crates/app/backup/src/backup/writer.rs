//! Writes one checkpoint after another.

use super::expiry::Expiry;
use super::unavailable;
use crate::Backup;
use futures::StreamExt;
use millstream_metadata::Image;
use millstream_metadata::bucket::{Change, Finding, Standing};
use millstream_metadata::restore::saved_records;
use millstream_offload::PartitionSource;
use millstream_peer::{Api, Call};
use millstream_router::{Failure, STORE_TIMEOUT, tier_error};
use millstream_runtime::Backoff;
use millstream_task::Error;
use millstream_tier::{Checkpoint, Cut, FORMAT, Object, SavedPartition};
use millstream_types::internal_topics::is_internal;
use millstream_types::{ErrorKind, TopicPartition};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Partitions that are copied at the same time.
const COPIES_MAX: usize = 16;
/// Delay after a first failure. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Temporary failures in a row that are normal while leaders move.
const FAILURES_UNREPORTED: u32 = 2;
/// Longest wait for the replicas to have the records of a cut.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(45);

/// The controller's knowledge of the store.
#[derive(Default)]
pub(super) struct Writer {
    /// Highest number of a checkpoint, or `None` if the fields below must be read again.
    highest: Option<u64>,
    newest: Option<Checkpoint>,
    /// Newest copy of each partition, also from failed attempts.
    copies: BTreeMap<TopicPartition, SavedPartition>,
    /// Last image that was found to need no new checkpoint of its schemas.
    compared: Option<Arc<Image>>,
    expiry: Expiry,
    failures: u32,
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
        let has_remote_storage = image
            .topics()
            .any(|topic| topic.config.remote_storage_enable);
        let is_due = has_remote_storage
            && (self.failures > 0 || !self.has(&json!(saved_records(&image, false)), &[]));
        self.compared = (!is_due).then_some(image);
        is_due
    }

    /// Writes a checkpoint if anything has changed, and reports the outcome to all nodes.
    pub async fn attempt(&mut self, node: &Backup) -> Result<(), Error> {
        let interval = node.backup_interval();
        let begun = node.runtime.clock.elapsed();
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
                if is_lasting && progress.error.as_ref() != Some(&error.message) {
                    // A new cluster without topics is healthy.
                    if error.kind != ErrorKind::NotFound {
                        tracing::warn!(%error, "could not write a checkpoint to the object store");
                    }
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
        if highest == 0 && image.topics().all(|topic| is_internal(&topic.name)) {
            // Empty nodes with a wrong tier.url must not claim the prefix.
            let message = "the first checkpoint follows the first topic; create one, or run `millstream tier restore`";
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        let is_whole = image.has_backup();
        match is_whole {
            true => node.check_store()?,
            // The copies of an ended backup expire.
            false => self.copies.clear(),
        }
        let partitions = match is_whole {
            true => self.copy_all(node, &image).await?,
            false => Vec::new(),
        };
        let records = json!(saved_records(&image, is_whole));
        // Two checkpoints always stay, so it takes two to replace a backup.
        let ends_backup = !is_whole && self.newest.as_ref().is_some_and(|one| one.is_whole);
        if ends_backup || !self.has(&records, &partitions) {
            let mut checkpoint = Checkpoint {
                format: FORMAT,
                number: highest + 1,
                owner: node.tier.owner(),
                time,
                is_whole,
                records,
                partitions,
            };
            node.tier.publish(&checkpoint).await.map_err(tier_error)?;
            if ends_backup {
                checkpoint.number += 1;
                node.tier.publish(&checkpoint).await.map_err(tier_error)?;
            }
            self.highest = Some(checkpoint.number);
            self.newest = Some(checkpoint);
        }
        node.state.progress.lock().saved = self
            .highest
            .filter(|_| is_whole)
            .map(|number| (number, time));
        Ok(())
    }

    /// Returns whether the checkpoint with the highest number has exactly this content.
    fn has(&self, records: &Value, partitions: &[SavedPartition]) -> bool {
        self.newest.as_ref().is_some_and(|newest| {
            Some(newest.number) == self.highest
                && newest.records == *records
                && newest.partitions == partitions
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
            let copies = usable.iter().flat_map(|one| &one.partitions);
            self.copies = copies.map(|one| (one.cut.partition, one.clone())).collect();
            node.state.progress.lock().saved = usable.map(|one| (one.number, one.time));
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

    async fn copy_all(
        &mut self,
        node: &Backup,
        image: &Image,
    ) -> Result<Vec<SavedPartition>, Error> {
        let attempt = node.runtime.random.next_u64();
        let mut cuts = node.cut(image, attempt).await?;
        let ids: BTreeSet<TopicPartition> = cuts.iter().map(|cut| cut.partition).collect();
        self.copies.retain(|id, _| ids.contains(id));
        // Compacted topics come first, because the hold of their compaction has a time limit.
        cuts.sort_by_key(|cut| {
            image
                .topic(cut.partition.topic)
                .map(|topic| !topic.config.compact)
        });
        let mut running = Vec::new();
        for cut in cuts {
            let previous = self.copies.get(&cut.partition).cloned();
            running.push(copy(node, attempt, cut, previous));
        }
        let mut results = futures::stream::iter(running).buffer_unordered(COPIES_MAX);
        let mut outcome = Ok(());
        while let Some((saved, copied)) = results.next().await {
            self.copies
                .extend(saved.map(|saved| (saved.cut.partition, saved)));
            outcome = outcome.and(copied);
        }
        outcome.map(|()| self.copies.values().cloned().collect())
    }

    async fn expire(&mut self, node: &Backup) {
        match self.expiry.run(node, self.highest.unwrap_or(0)).await {
            Ok(damaged) if damaged.is_empty() => return,
            Ok(damaged) => self.copies.retain(|id, _| !damaged.contains(id)),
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

/// Brings the copy of a partition to `cut`. Also after an error it returns the newest copy.
async fn copy(
    node: &Backup,
    attempt: u64,
    cut: Cut,
    mut saved: Option<SavedPartition>,
) -> (Option<SavedPartition>, Result<(), Error>) {
    let steps = async {
        while saved.as_ref().is_none_or(|saved| saved.cut != cut) {
            let call = CopyPartition {
                attempt,
                cut: cut.clone(),
                previous: saved.as_ref().map(|saved| saved.manifest.clone()),
            };
            let next = node.at_leader_with(node, cut.partition, &call).await?;
            if saved.is_none() {
                node.tier.check_shared(&next).await.map_err(tier_error)?;
            }
            saved = Some(next);
        }
        Ok::<(), Error>(())
    };
    let outcome = steps.await;
    (saved, outcome)
}

/// Lets the leader that took a cut copy the records before it.
#[derive(Serialize, Deserialize)]
pub(crate) struct CopyPartition {
    attempt: u64,
    cut: Cut,
    previous: Option<Object>,
}

impl Call for CopyPartition {
    const API: Api = Api::CopyPartition;
    const TIMEOUT: Duration = STORE_TIMEOUT;
    type Service = Backup;
    type Answer = SavedPartition;

    async fn run(&self, node: &Backup) -> Result<SavedPartition, Failure> {
        let id = self.cut.partition;
        let failed = |problem: &str| {
            let name = node.name_of(id);
            Failure::Failed(unavailable(format!("{name}: {problem}; the node retries")))
        };
        let handle = node.led(id)?;
        tokio::select! {
            biased;
            committed = handle.committed(self.cut.end) => committed?,
            () = node.runtime.clock.sleep(COMMIT_TIMEOUT) => return Err(failed("too few replicas are in sync")),
        }
        if handle.bounds().leader_epoch != self.cut.leader_epoch {
            return Err(failed("its leader changed during the checkpoint"));
        }
        let source = PartitionSource::new(&node.quorum, &handle);
        let saved = node
            .tier
            .back_up(&source, &self.cut, self.previous.as_ref())
            .await;
        if node.quorum.image().topic(id.topic).is_none() {
            // The deletion of the topic may have missed the newest objects.
            let deleted = node.tier.delete_topic(handle.topic(), id.topic).await;
            deleted.map_err(tier_error)?;
            return Err(failed("it was deleted during the checkpoint"));
        }
        let saved = saved.map_err(tier_error)?;
        if handle.config().compact && !node.partitions.holds_compaction(self.attempt) {
            return Err(failed("its compaction continued during the checkpoint"));
        }
        Ok(saved)
    }
}
