//! Restores a cluster, or some topics, from the object store.
//!
//! One entry of the metadata log creates everything. A topic then has no leader until all its
//! replicas are filled, so a second run can complete an interrupted one.

mod holds;
mod plan;

use self::plan::PlannedTopic;
use crate::Backup;
use crate::backup::WriteCheckpoint;
use futures::future::try_join_all;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use millstream_metadata::bucket::{Change, Finding};
use millstream_metadata::deployments::Put;
use millstream_metadata::restore::Finish;
use millstream_offload::restore_replica;
use millstream_operations::RestoreRequest;
use millstream_peer::{Api, Call};
use millstream_router::{Failure, STORE_TIMEOUT, tier_error};
use millstream_task::Error;
use millstream_tier::{Checkpoint, Error as TierError, Manifest};
use millstream_types::{ErrorKind, TopicPartition};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Topics, and partitions of each, that are filled at the same time.
const PARALLEL: usize = 4;
/// Longest wait for a node to open a new replica.
const OPEN_TIMEOUT: Duration = Duration::from_secs(120);

impl Backup {
    /// Restores the metadata. The stream restores the topics, and yields their names.
    pub(crate) async fn begin_restore(
        &self,
        request: &RestoreRequest,
    ) -> Result<BoxStream<'static, Result<String, Error>>, Error> {
        let plan = self.plan(request).await?;
        for deployment in plan.held {
            let held = self.quorum.ask(Put(deployment)).await;
            held.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        }
        if let Some(begin) = plan.begin {
            let begun = self.quorum.ask(begin).await;
            begun.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        }
        if let Some(checkpoint) = &plan.takeover {
            self.change_bucket(Change::Claim(checkpoint.number)).await?;
            self.take_over(checkpoint).await.map_err(tier_error)?;
            self.change_bucket(Change::Found(Finding::Own)).await?;
        }
        let mut running = Vec::new();
        for topic in plan.topics {
            let node = self.clone();
            running.push(async move {
                let name = topic.create.name.clone();
                match node.restore_topic(topic).await {
                    Ok(()) => Ok(name),
                    Err(error) => Err(Error::new(error.kind, format!("{name}: {error}"))),
                }
            });
        }
        let node = self.clone();
        let last = futures::stream::once(async move {
            if node.quorum.image().has_backup() {
                // Another loss must find the restored state. `tier status` shows a failure.
                let _ = node.at_controller(&WriteCheckpoint).await;
            }
        });
        Ok(futures::stream::iter(running)
            .buffer_unordered(PARALLEL)
            .chain(last.filter_map(|()| std::future::ready(None)))
            .boxed())
    }

    async fn take_over(&self, checkpoint: &Checkpoint) -> Result<(), TierError> {
        let tier = &self.tier;
        match tier.patiently(|| tier.publish(checkpoint)).await {
            // An attempt may have lost only its response.
            Err(error @ TierError::CheckpointExists { .. }) => {
                let is_owner = tier.patiently(|| tier.is_owner()).await?;
                (is_owner == Some(true)).then_some(()).ok_or(error)
            }
            published => published,
        }
    }

    async fn restore_topic(&self, topic: PlannedTopic) -> Result<(), Error> {
        let ids: Vec<TopicPartition> = topic.manifests.iter().map(Manifest::id).collect();
        let mut running = Vec::new();
        for manifest in topic.manifests {
            running.push(self.restore_partition(manifest));
        }
        let running = futures::stream::iter(running).buffer_unordered(PARALLEL);
        running.try_collect::<()>().await?;
        let image = self.quorum.image();
        if !image.is_rehearsal() && image.bucket_standing().problem().is_none() {
            // After another loss, the mark would hide the topic and let its table expire.
            let unmark = || self.tier.unmark_deleted(topic.create.id);
            self.tier.patiently(unmark).await.map_err(tier_error)?;
        }
        let finished = self.quorum.ask(Finish(topic.create.id)).await;
        finished.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        for id in ids {
            self.await_leader(id).await?;
        }
        Ok(())
    }

    async fn restore_partition(&self, manifest: Manifest) -> Result<(), Error> {
        let image = self.quorum.image();
        let id = manifest.id();
        let Some((topic, state)) = image.topic(id.topic).zip(image.partition(id)) else {
            return Err(Error::new(
                ErrorKind::NotFound,
                "it was deleted during the restore",
            ));
        };
        if topic.is_restoring && topic.config.remote_storage_enable && !image.is_rehearsal() {
            let replace = || self.tier.replace_manifest(&manifest, state.leader_epoch);
            self.tier.patiently(replace).await.map_err(tier_error)?;
        }
        let call = FillReplica(manifest);
        let mut running = Vec::new();
        for node in &state.replicas {
            running.push(self.at_node_with(self, *node, &call));
        }
        try_join_all(running).await?;
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FillReplica(Manifest);

impl Call for FillReplica {
    const API: Api = Api::FillReplica;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = STORE_TIMEOUT;
    type Service = Backup;
    type Answer = ();

    async fn run(&self, node: &Backup) -> Result<(), Failure> {
        let id = self.0.id();
        let handle = node.partitions.ready(id, OPEN_TIMEOUT).await?;
        let image = node.quorum.image();
        if image.is_rehearsal() {
            node.tier.begin_rehearsal();
        }
        if image
            .topic(id.topic)
            .is_some_and(|topic| topic.is_restoring)
        {
            node.coordinator.discard_producer_ids();
            let filled = restore_replica(&node.tier, &handle, &self.0).await;
            filled.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        }
        Ok(())
    }
}
