//! Topics that sync every write, as they do by default. Their replicas on this broker stay eligible
//! as leaders after a power failure.
//!
//! The option alone does not show that a replica has its records on disk: it may have changed a
//! moment before the failure, or while the broker was down. The broker therefore stores a list of
//! topics for its next registration. A topic enters the list after its logs were synced, and its
//! logs sync every write until it has left the list.

use crate::service::Shared;
use crate::{Controller, roles};
use millstream_metadata::{Topic, TopicFilter};
use millstream_types::internal_topics::is_internal;
use millstream_types::{TopicConfig, TopicId, TopicPartition};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Pause between two updates for each listed topic, because each one writes the whole list.
const PAUSE_PER_TOPIC: Duration = Duration::from_micros(100);

/// Reads the list of the previous process. Must run before logs are opened.
pub(crate) async fn load(shared: &Shared) {
    if let Some(cluster) = &shared.cluster {
        let stored = cluster.controller.synced_topics().await;
        *shared.synced_topics.lock() = stored;
    }
}

/// Returns the options for the logs of a topic.
pub(crate) fn log_config(shared: &Shared, topic: &Topic) -> Arc<TopicConfig> {
    let flush_messages = if shared.config.is_temporary {
        i64::MAX
    } else if syncs(topic) || shared.synced_topics.lock().contains(&topic.id) {
        1
    } else {
        topic.config.flush_messages
    };
    if flush_messages == topic.config.flush_messages {
        return topic.config.clone();
    }
    Arc::new(TopicConfig {
        flush_messages,
        ..(*topic.config).clone()
    })
}

/// The cluster's own state always syncs, because its loss would tear the transactions of all topics.
fn syncs(topic: &Topic) -> bool {
    topic.config.flush_messages == 1 || is_internal(&topic.name)
}

/// Starts the task that updates the list, if the node can be part of a cluster.
pub(crate) fn spawn(shared: &Arc<Shared>) {
    let Some(controller) = shared
        .cluster
        .as_ref()
        .map(|cluster| cluster.controller.clone())
    else {
        return;
    };
    let owned = shared.clone();
    let shutdown = shared.tasks.shutdown();
    shared.tasks.spawn("synced topics", async move {
        let mut changes = owned.changes.subscribe();
        let mut stored = owned.synced_topics.lock().clone();
        let mut filter = TopicFilter::new(needs_entry);
        loop {
            let image = owned.image.borrow().clone();
            update(&owned, &*controller, &filter.apply(&image), &mut stored).await;
            let next_change = async {
                let count = u32::try_from(stored.len()).unwrap_or(u32::MAX);
                owned.runtime.clock.sleep(PAUSE_PER_TOPIC * count).await;
                changes.changed().await
            };
            tokio::select! {
                biased;
                () = shutdown.requested() => return,
                _ = next_change => {}
            }
        }
    });
}

/// Returns whether a topic needs an entry. One without replication needs none, because its only
/// replica is always eligible.
fn needs_entry(topic: &Topic) -> bool {
    let mut partitions = topic.partitions.iter();
    syncs(topic) && partitions.any(|partition| partition.replicas.len() > 1)
}

/// Brings the stored list in line with the `topics` that need an entry. After a failure, the next
/// change of the partitions tries again.
async fn update(
    shared: &Shared,
    controller: &dyn Controller,
    topics: &[Arc<Topic>],
    stored: &mut BTreeSet<TopicId>,
) {
    let wanted: BTreeSet<TopicId> = topics.iter().map(|topic| topic.id).collect();
    if wanted == *stored && wanted == *shared.synced_topics.lock() {
        return;
    }
    shared.synced_topics.lock().extend(&wanted);
    let mut next = BTreeSet::new();
    for topic in topics {
        if stored.contains(&topic.id) || sync_logs(shared, topic).await {
            next.insert(topic.id);
        }
    }
    if next != *stored
        && let Err(error) = controller.store_synced_topics(next.clone()).await
    {
        tracing::warn!(%error, "could not store the topics that stay eligible after a power failure");
        return;
    }
    *stored = next;
    let released = &std::mem::replace(&mut *shared.synced_topics.lock(), wanted.clone()) - &wanted;
    for replica in shared
        .open()
        .iter()
        .filter(|replica| released.contains(&replica.id().topic))
    {
        roles::apply_assignment(shared, &replica.0);
    }
}

/// Makes the logs of a topic sync every write, and syncs their earlier records. Returns whether
/// that worked for all of them.
async fn sync_logs(shared: &Shared, topic: &Topic) -> bool {
    for index in roles::local_partitions(&shared.config, topic) {
        let Some(replica) = roles::open(shared, TopicPartition::new(topic.id, index)) else {
            return false;
        };
        // The task that applies images may not have reached this replica yet.
        roles::apply_assignment(shared, &replica.0);
        if replica.0.sync_if_due().await.is_err() {
            return false;
        }
    }
    true
}
