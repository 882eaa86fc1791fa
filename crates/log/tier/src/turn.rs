//! The periodic work of a leader. One *turn* applies retention, commits a few uploads, drops local
//! segments and deletes a limited number of objects, so that no partition holds up the others.

use crate::error::Error;
use crate::manifest::Manifest;
use crate::offload::Offloaded;
use crate::source::SegmentSource;
use crate::state::{Partition, Work};
use crate::tier::{Shared, Tier};
use millstream_types::{ErrorKind, LeaderEpoch, TopicPartition};
use std::sync::Arc;

/// Result of one turn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MaintenanceOutcome {
    pub offloaded: Offloaded,
    /// Number of dropped local segments.
    pub dropped_local: usize,
    /// Number of segments that have left the manifest.
    pub deleted_remote: usize,
    /// Set if the turn has left work for the next one, which can begin at once.
    pub has_more: bool,
}

/// Work on the cold data of a local log.
pub(crate) struct Turn<'a> {
    pub tier: &'a Tier,
    pub shared: &'a Shared,
    pub partition: Arc<Partition>,
    pub source: &'a dyn SegmentSource,
    /// Leader epoch at the start. A deposed leader must not write with the epoch of its successor.
    pub epoch: LeaderEpoch,
}

impl Tier {
    /// Reads the manifest of a partition that this node has begun to lead, so that readers need not
    /// wait for the next maintenance round. Does nothing later in the same leader epoch.
    ///
    /// # Errors
    /// See [`Tier::load`].
    pub async fn lead(
        &self,
        topic: &str,
        id: TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<(), Error> {
        let partition = self.0.register(topic, id);
        if partition.is_loaded_in(epoch) {
            return Ok(());
        }
        let _writer = partition.writer.lock().await;
        self.0.lead(&partition, epoch).await
    }

    /// Runs one turn. Work that has failed waits for its retry delay. Call it every few seconds for
    /// each led partition whose topic has `remote.storage.enable`.
    ///
    /// # Errors
    /// See [`Tier::offload`]. While more work waits, only the status has the error.
    pub async fn maintain(&self, source: &dyn SegmentSource) -> Result<MaintenanceOutcome, Error> {
        let turn = self.turn(source);
        turn.partition.succeeded(Work::Follow);
        let retained = Box::pin(self.retain(source)).await;
        let mut outcome = MaintenanceOutcome::default();
        let worked = Box::pin(turn.work(&mut outcome)).await;
        self.repeat_failed_read(&turn.partition).await;
        match retained.and(worked) {
            Err(error) if !outcome.has_more => Err(error),
            _ => Ok(outcome),
        }
    }

    pub(crate) fn turn<'a>(&'a self, source: &'a dyn SegmentSource) -> Turn<'a> {
        Turn {
            tier: self,
            shared: &self.0,
            partition: self.0.register(&source.topic().name, source.partition()),
            source,
            epoch: source.leader_epoch(),
        }
    }
}

impl Turn<'_> {
    /// Asks a majority of the voters whether this node still leads in the epoch of the turn.
    pub async fn still_leads(&self) -> bool {
        self.source.still_leads().await && self.source.leader_epoch() == self.epoch
    }

    pub async fn require_leadership(&self) -> Result<(), Error> {
        if self.still_leads().await {
            return Ok(());
        }
        Err(Error::Source {
            partition: self.partition.name.clone(),
            kind: ErrorKind::Unavailable,
            message: "no majority has confirmed that this node still leads it; try again"
                .to_owned(),
        })
    }

    pub async fn commit(&self, next: Manifest) -> Result<Arc<Manifest>, Error> {
        self.shared.commit(&self.partition, self.epoch, next).await
    }

    pub fn is_due(&self, work: Work) -> bool {
        let now = self.shared.runtime.clock.elapsed();
        self.partition.is_due(work, now)
    }

    /// Records an outcome for the status and the retry delay.
    pub fn record<T>(&self, work: Work, outcome: Result<T, Error>) -> Result<T, Error> {
        let now = self.shared.runtime.clock.elapsed();
        match &outcome {
            Ok(_) => self.partition.succeeded(work),
            Err(error) => {
                self.partition
                    .failed(work, error, now, &self.shared.config.backoff);
            }
        }
        outcome
    }

    async fn work(&self, outcome: &mut MaintenanceOutcome) -> Result<(), Error> {
        let _writer = self.partition.writer.lock().await;
        let mut result = Ok(());
        if self.is_due(Work::Upload) {
            result = self.record(Work::Upload, self.move_to_store(outcome).await);
        }
        if let Some(manifest) = self.verified_manifest()
            && self.is_due(Work::Delete)
        {
            let deleted = self.delete_expired(manifest, outcome).await;
            result = result.and(self.record(Work::Delete, deleted));
        }
        result
    }

    async fn move_to_store(&self, outcome: &mut MaintenanceOutcome) -> Result<(), Error> {
        let stable_end = self.source.stable_end();
        let uploaded = self.upload(stable_end, &mut outcome.offloaded).await;
        // A store that refuses new segments still has the earlier ones.
        let dropped = self.retain_local().await;
        outcome.has_more = uploaded?;
        outcome.dropped_local = match dropped {
            // The retry delay would hold up the uploads. Their last turn reports the error.
            Err(_) if outcome.has_more => 0,
            dropped => dropped?,
        };
        Ok(())
    }
}
