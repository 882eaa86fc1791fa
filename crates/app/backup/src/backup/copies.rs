//! The copies of the partitions for a checkpoint. A partition that keeps failing does not stop the
//! others: the checkpoint has its last copy, and names its topic as old.

use super::cut::Cuts;
use super::unavailable;
use crate::Backup;
use futures::StreamExt;
use millstream_metadata::Image;
use millstream_offload::PartitionSource;
use millstream_peer::{Api, Call};
use millstream_router::{Failure, STORE_TIMEOUT, tier_error};
use millstream_task::Error;
use millstream_tier::{Checkpoint, Cut, Object, SavedPartition, UnsavedTopic};
use millstream_types::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Partitions that are copied at the same time.
const COPIES_MAX: usize = 16;
/// Longest wait for the replicas to have the records of a cut.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(45);
/// The same for a partition that the last checkpoint lacks.
const COMMIT_TIMEOUT_AGAIN: Duration = Duration::from_secs(1);
/// Time for which a checkpoint waits for failing partitions, whose leaders may only be moving.
const FAILURE_GRACE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Copies {
    /// Newest copy of each partition, also from failed attempts.
    latest: BTreeMap<TopicPartition, SavedPartition>,
    /// Copies in the newest checkpoint.
    published: BTreeMap<TopicPartition, SavedPartition>,
    /// Old topics of the newest checkpoint.
    old: Vec<UnsavedTopic>,
    /// Partitions that are not waited for any more.
    given_up: BTreeSet<TopicPartition>,
    /// Start of the first attempt that other partitions have failed.
    failing_since: Option<Duration>,
    /// Partitions that have failed in the last attempt.
    failed_last: BTreeSet<TopicPartition>,
}

impl Copies {
    /// Continues from a checkpoint, and forgets the copies that it does not have.
    pub fn continue_from(&mut self, checkpoint: Option<&Checkpoint>) {
        let copies = checkpoint.iter().flat_map(|one| &one.partitions);
        self.published = copies.map(|one| (one.cut.partition, one.clone())).collect();
        self.old = checkpoint.map(|one| one.old.clone()).unwrap_or_default();
        self.latest.clone_from(&self.published);
    }

    /// Makes the next checkpoint copy these partitions from their start.
    pub fn discard(&mut self, damaged: &[TopicPartition]) {
        self.latest.retain(|id, _| !damaged.contains(id));
    }

    /// Returns the partitions and the old topics of the next checkpoint.
    pub async fn take(
        &mut self,
        node: &Backup,
        image: &Image,
    ) -> Result<(Vec<SavedPartition>, Vec<UnsavedTopic>), Error> {
        let begun = node.runtime.clock.elapsed();
        let failed = self.copy_all(node, image).await?;
        let now = node.quorum.image();
        let failed_before = std::mem::take(&mut self.failed_last);
        self.failed_last.extend(failed.keys().copied());
        for (id, error) in &failed {
            if now.topic(id.topic).is_none() {
                return Err(unavailable(error.message.clone()));
            }
            if error.kind.is_retriable() && !self.given_up.contains(id) {
                let since = *self.failing_since.get_or_insert(begun);
                // One long attempt can use up the time, and one failure proves nothing.
                let is_lasting = failed_before.contains(id) || is_stalled(&now, *id);
                if !is_lasting || node.runtime.clock.elapsed() < since + FAILURE_GRACE {
                    return Err(error.clone());
                }
            }
        }
        self.failing_since = None;
        self.given_up = failed.keys().copied().collect();
        let saved_at = node.state.progress.lock().saved.map(|(_, time)| time);
        let mut partitions = self.latest.clone();
        let mut old = BTreeMap::new();
        for (id, error) in failed {
            match self.published.get(&id) {
                Some(saved) => partitions.insert(id, saved.clone()),
                None => partitions.remove(&id),
            };
            let name = image.topic(id.topic).map(|topic| topic.name.to_string());
            let name = name.unwrap_or_default();
            let before = self.old.iter().find(|topic| topic.name == name);
            old.entry(name.clone()).or_insert(UnsavedTopic {
                name,
                time: before.map_or(saved_at, |topic| topic.time),
                reason: error.message,
            });
        }
        let old = old.into_values().collect();
        Ok((partitions.into_values().collect(), old))
    }

    /// Brings the copies to a new cut. Returns the partitions that have failed.
    async fn copy_all(
        &mut self,
        node: &Backup,
        image: &Image,
    ) -> Result<BTreeMap<TopicPartition, Error>, Error> {
        let attempt = node.runtime.random.next_u64();
        let Cuts {
            taken: mut cuts,
            mut failed,
        } = node.cut(image, attempt).await?;
        let ids: BTreeSet<TopicPartition> = cuts.iter().map(|cut| cut.partition).collect();
        self.latest
            .retain(|id, _| ids.contains(id) || failed.contains_key(id));
        // Compacted topics come first, because the hold of their compaction has a time limit.
        cuts.sort_by_key(|cut| {
            image
                .topic(cut.partition.topic)
                .map(|topic| !topic.config.compact)
        });
        let mut running = Vec::new();
        for cut in cuts {
            let previous = self.latest.get(&cut.partition).cloned();
            let timeout = if self.given_up.contains(&cut.partition) {
                COMMIT_TIMEOUT_AGAIN
            } else {
                COMMIT_TIMEOUT
            };
            running.push(copy(node, (attempt, timeout), cut, previous));
        }
        let mut results = futures::stream::iter(running).buffer_unordered(COPIES_MAX);
        while let Some((id, saved, copied)) = results.next().await {
            self.latest.extend(saved.map(|saved| (id, saved)));
            failed.extend(copied.err().map(|error| (id, error)));
        }
        Ok(failed)
    }

    /// Notes the checkpoint that has the result of [`Self::take`].
    pub fn publish(&mut self, checkpoint: &Checkpoint) {
        let latest = std::mem::take(&mut self.latest);
        self.continue_from(Some(checkpoint));
        self.latest = latest;
    }

    /// Forgets the progress of failed partitions, whose objects are garbage for the expiry.
    pub fn forget_unpublished(&mut self) {
        self.latest.retain(|id, _| self.published.contains_key(id));
        for (id, saved) in &mut self.latest {
            saved.clone_from(&self.published[id]);
        }
    }
}

/// Returns whether the partition has no leader, or too few replicas in sync.
fn is_stalled(image: &Image, id: TopicPartition) -> bool {
    let found = image.topic(id.topic).zip(image.partition(id));
    found.is_some_and(|(topic, state)| {
        state.leader == BrokerId::NONE || state.isr.len() < topic.min_isr(state)
    })
}

/// Brings the copy of a partition to `cut`. Also after an error it returns the newest copy.
async fn copy(
    node: &Backup,
    (attempt, commit_timeout): (u64, Duration),
    cut: Cut,
    mut saved: Option<SavedPartition>,
) -> (TopicPartition, Option<SavedPartition>, Result<(), Error>) {
    let steps = async {
        let is_outdated = |saved: &SavedPartition| saved.cut != cut || saved.manifest.is_flat();
        while saved.as_ref().is_none_or(is_outdated) {
            let call = CopyPartition {
                attempt,
                commit_timeout,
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
    (cut.partition, saved, outcome)
}

/// Lets the leader that took a cut copy the records before it.
#[derive(Serialize, Deserialize)]
pub(crate) struct CopyPartition {
    attempt: u64,
    commit_timeout: Duration,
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
            () = node.runtime.clock.sleep(self.commit_timeout) => return Err(failed("too few replicas are in sync")),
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
            return Err(failed("it was deleted during the checkpoint"));
        }
        let saved = saved.map_err(tier_error)?;
        if handle.config().compact && !node.partitions.holds_compaction(self.attempt) {
            return Err(failed("its compaction continued during the checkpoint"));
        }
        Ok(saved)
    }
}
