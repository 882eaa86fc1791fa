//! Standbys: every other replica of a changelog whose state is on disk keeps a local copy, so that
//! the next owner reads only the last records. The same task deletes the copies that no one needs.

use super::Host;
use crate::stateful::changelog;
use crate::{Deployment, DeploymentKey, Error, PartitionCopy};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use millstream_runtime::{Deadline, Publish, idle, next_change};
use millstream_types::{BrokerId, ErrorKind, Offset, TopicPartition};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Pause after a search for new standbys and for unneeded copies, and between two checks of the
/// disk's space.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// Shortest pause of a standby at the end of its changelog.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Further pause while the state is in memory. Most state stays there for ever.
const MEMORY_PAUSE: Duration = Duration::from_secs(15);
/// Pause after a lasting error. Without it, a copy that does not fit would fill the disk again and
/// again.
const FAILURE_PAUSE: Duration = Duration::from_secs(600);

/// The relation of this node to the state of a deployment.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Also if the owner is unknown, or if a shard has none during a restart.
    Owner,
    Standby,
    Unrelated,
}

/// A subscription to all that decides the roles.
struct RoleChanges {
    deployments: watch::Receiver<Vec<Deployment>>,
    owners: watch::Receiver<()>,
    topics: watch::Receiver<()>,
}

impl RoleChanges {
    fn new(host: &Host) -> Self {
        Self {
            deployments: host.watch(),
            owners: host.inner.owners_changed.subscribe(),
            topics: host.context().topics.watch_topics(),
        }
    }

    async fn next(&mut self) {
        tokio::select! {
            biased;
            () = next_change(&mut self.deployments) => {}
            () = next_change(&mut self.owners) => {}
            () = next_change(&mut self.topics) => {}
        }
    }
}

impl Host {
    /// Runs until the host stops.
    pub(super) async fn keep_standbys(self) {
        let shutdown = self.inner.tasks.shutdown();
        let lacks_space = watch::Sender::new(());
        let ended = Notify::new();
        let mut standbys = FuturesUnordered::new();
        let mut running = BTreeSet::new();
        let mut sweep = Box::pin(self.sweep(BTreeSet::new(), None, &ended, &lacks_space));
        loop {
            tokio::select! {
                biased;
                () = shutdown.requested() => break,
                Some(partition) = standbys.next() => {
                    running.remove(&partition);
                    ended.notify_one();
                    continue;
                }
                () = &mut sweep => {}
            }
            let changes = Some(RoleChanges::new(&self));
            let mut unneeded = self.unused_key_copies();
            for (key, partition) in self.changelogs() {
                let role = self.role(&key, partition);
                if role == Role::Unrelated {
                    unneeded.insert(changelog::copy_source(&key, partition).folder_name());
                } else if role == Role::Standby && running.insert(partition) {
                    standbys.push(self.run_standby(key, partition, lacks_space.subscribe()));
                }
            }
            sweep = Box::pin(self.sweep(unneeded, changes, &ended, &lacks_space));
        }
        while standbys.next().await.is_some() {}
    }

    fn changelogs(&self) -> Vec<(DeploymentKey, TopicPartition)> {
        let stored = self.watch();
        let stored = stored.borrow();
        let keys = stored.iter().map(|deployment| &deployment.key);
        keys.filter(|key| key.kind.has_shards())
            .filter_map(|key| {
                let topic = self.context().topics.topic(&changelog::topic_name(key))?;
                let shards = (0..topic.partitions.unsigned_abs()).map(move |index| {
                    let shard = key.shard(index);
                    let partition = changelog::partition(&topic, &shard);
                    (shard, partition)
                });
                Some(shards)
            })
            .flatten()
            .collect()
    }

    fn role(&self, key: &DeploymentKey, changelog: TopicPartition) -> Role {
        match self.inner.owners.get() {
            Some(owners) if ![owners.node(), BrokerId::NONE].contains(&self.inner.node_of(key)) => {
                if owners.is_replica(changelog) {
                    Role::Standby
                } else {
                    Role::Unrelated
                }
            }
            _ => Role::Owner,
        }
    }

    /// Deletes the unneeded copies, and waits until the next search is due: after `changes`, after
    /// a standby has `ended`, or while the disk is short of space. A shortage also wakes the
    /// standbys, so that they close their copies.
    async fn sweep(
        &self,
        unneeded: BTreeSet<String>,
        changes: Option<RoleChanges>,
        ended: &Notify,
        lacks_space: &watch::Sender<()>,
    ) {
        let clock = &*self.context().runtime.clock;
        let copies = self.copies();
        if !copies.has_room().await {
            lacks_space.publish(());
        }
        // A node that is cut off may not know all topics.
        let is_clean = self.inner.check_membership().is_ok() && copies.sweep(unneeded).await;
        clock.sleep(SEARCH_INTERVAL).await;
        let (Some(mut changes), true) = (changes, is_clean) else {
            return;
        };
        let until_full = async {
            while copies.has_room().await {
                clock.sleep(SEARCH_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            _ = idle(clock, Deadline::NONE, changes.next()) => {}
            () = ended.notified() => {}
            () = until_full => {}
        }
    }

    /// Keeps the copy of a changelog up to date while this node is its standby. Returns `partition`.
    async fn run_standby(
        &self,
        key: DeploymentKey,
        partition: TopicPartition,
        lacks_space: watch::Receiver<()>,
    ) -> TopicPartition {
        let clock = &*self.context().runtime.clock;
        let shutdown = self.inner.tasks.shutdown();
        // A new owner on this node waits for the copy.
        let has_other_role = async {
            let mut changes = RoleChanges::new(self);
            while self.role(&key, partition) == Role::Standby {
                idle(clock, Deadline::NONE, changes.next()).await;
            }
        };
        let mut copy = None;
        tokio::select! {
            biased;
            () = shutdown.requested() => {}
            () = has_other_role => {}
            never = self.follow_changelog(&key, partition, &mut copy, lacks_space) => match never {},
        }
        if let Some(copy) = copy {
            copy.close().await;
        }
        partition
    }

    async fn follow_changelog(
        &self,
        key: &DeploymentKey,
        partition: TopicPartition,
        copy: &mut Option<PartitionCopy>,
        mut lacks_space: watch::Receiver<()>,
    ) -> Infallible {
        let clock = &*self.context().runtime.clock;
        loop {
            let outcome = self.catch_up_standby(key, partition, copy).await;
            match &outcome {
                Ok(_) if copy.is_none() => clock.sleep(MEMORY_PAUSE).await,
                Ok(_) => {}
                Err(error) if error.kind.is_retriable() || error.kind == ErrorKind::NotFound => {
                    tracing::debug!(name = key.name, %error, "a standby waits");
                }
                Err(error) => {
                    tracing::warn!(name = key.name, %error, "a standby pauses for ten minutes");
                    *copy = None;
                    clock.sleep(FAILURE_PAUSE).await;
                }
            }
            clock.sleep(READ_INTERVAL).await;
            if let Ok(end) = outcome {
                // The next round reports an error.
                let readable = self.context().topics.readable(partition, end);
                tokio::select! {
                    biased;
                    _ = idle(clock, Deadline::NONE, readable) => {}
                    () = next_change(&mut lacks_space), if copy.is_some() => {}
                }
            }
        }
    }

    /// Returns the end of the changelog that the standby has seen.
    async fn catch_up_standby(
        &self,
        key: &DeploymentKey,
        partition: TopicPartition,
        copy: &mut Option<PartitionCopy>,
    ) -> Result<Offset, Error> {
        let topics = self.context().topics.as_ref();
        let end = topics.bounds(partition).await?.high_watermark;
        if copy.is_none() && changelog::is_on_disk(topics, key).await? {
            let source = changelog::copy_source(key, partition);
            *copy = Some(self.copies().open(source).await?);
        }
        if let Some(copy) = copy {
            self.copies().check_space().await?;
            copy.catch_up(end).await?;
        }
        Ok(end)
    }
}
