//! Fills the replicas of a topic that is being restored.

use crate::Error;
use millstream_metadata::Topic;
use millstream_partition::PartitionHandle;
use millstream_storage::Log;
use millstream_tier::{Manifest, OpenTransaction, Tier, TopicDescription};

/// Returns all that a restore needs to create a topic again.
#[must_use]
pub fn description(topic: &Topic) -> TopicDescription {
    TopicDescription {
        name: topic.name.to_string(),
        id: topic.id,
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        configs: topic.overrides.clone(),
    }
}

/// Gives a replica the records of [`Tier::restorable`]. With remote storage they stay in the store.
///
/// # Errors
/// Errors of the store and the disk.
pub async fn restore_replica(
    tier: &Tier,
    handle: &PartitionHandle,
    manifest: &Manifest,
) -> Result<(), Error> {
    let log = handle.log();
    let fill = async {
        if !log.config().remote_storage_enable {
            return download(tier, log, manifest).await;
        }
        let end = manifest.vacant_to;
        let start = manifest.start().unwrap_or(end);
        log.restore(start, end, &manifest.leader_epochs()).await?;
        let snapshot = OpenTransaction::snapshot(&manifest.open);
        log.write_producer_snapshot(end, snapshot).await?;
        Ok(tier.adopt(manifest).await?)
    };
    handle.restore_once(manifest.written, fill).await
}

async fn download(tier: &Tier, log: &Log, manifest: &Manifest) -> Result<(), Error> {
    let start = manifest.log_start;
    log.reset(start).await?;
    for segment in &tier.patiently(|| tier.segments(manifest)).await? {
        let mut batches = tier.patiently(|| tier.download(manifest, segment)).await?;
        let from = start.max(log.log_end());
        batches.retain(|batch| batch.next_offset() > from && batch.base_offset() < segment.end);
        if let Some(first) = batches.first().filter(|first| first.base_offset() < start) {
            log.reset(first.base_offset()).await?;
        }
        log.inherit_compaction(&batches, manifest.vacant_to).await?;
        log.append_replicated(&batches).await?;
    }
    log.continue_at(manifest.vacant_to, false).await?;
    log.delete_before(start).await?;
    Ok(())
}
