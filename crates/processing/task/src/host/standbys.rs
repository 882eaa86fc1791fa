//! Standbys: every other replica of a changelog whose state is on disk keeps a local copy, so that
//! the next owner reads only the last records. The same task deletes the copies that no one needs.

use super::Host;
use crate::stateful::changelog;
use crate::{DeploymentKey, Error, PartitionCopy};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use millstream_types::{BrokerId, ErrorKind, TopicPartition};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

/// Interval of the search for new standbys and for unneeded copies.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// Pause of a standby at the end of its changelog.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Further pause while the state is in memory. Most state stays there for ever.
const MEMORY_PAUSE: Duration = Duration::from_secs(15);
/// Interval at which a standby checks its role. A new owner on this node waits for its copy.
const ROLE_INTERVAL: Duration = Duration::from_millis(200);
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

impl Host {
    /// Runs until the host stops.
    pub(super) async fn keep_standbys(self) {
        let shutdown = self.inner.tasks.shutdown();
        let mut standbys = FuturesUnordered::new();
        let mut running = BTreeSet::new();
        let mut sweep = Box::pin(self.sweep(BTreeSet::new()));
        loop {
            tokio::select! {
                biased;
                () = shutdown.requested() => break,
                Some(partition) = standbys.next() => {
                    running.remove(&partition);
                    continue;
                }
                () = &mut sweep => {}
            }
            let mut unneeded = BTreeSet::new();
            for (key, partition) in self.changelogs() {
                let role = self.role(&key, partition);
                if role == Role::Unrelated {
                    unneeded.insert(changelog::copy_source(&key, partition).folder_name());
                } else if role == Role::Standby && running.insert(partition) {
                    standbys.push(self.run_standby(key, partition));
                }
            }
            sweep = Box::pin(self.sweep(unneeded));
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

    /// Deletes the unneeded copies, and pauses.
    async fn sweep(&self, unneeded: BTreeSet<String>) {
        // A node that is cut off may not know all topics.
        if self.inner.check_membership().is_ok() {
            self.copies().sweep(unneeded).await;
        }
        self.context().runtime.clock.sleep(SEARCH_INTERVAL).await;
    }

    /// Keeps the copy of a changelog up to date while this node is its standby. Returns `partition`.
    async fn run_standby(&self, key: DeploymentKey, partition: TopicPartition) -> TopicPartition {
        let clock = &self.context().runtime.clock;
        let shutdown = self.inner.tasks.shutdown();
        let has_other_role = async {
            while self.role(&key, partition) == Role::Standby {
                clock.sleep(ROLE_INTERVAL).await;
            }
        };
        let mut copy = None;
        tokio::select! {
            biased;
            () = shutdown.requested() => {}
            () = has_other_role => {}
            never = self.follow_changelog(&key, partition, &mut copy) => match never {},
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
    ) -> Infallible {
        let clock = &self.context().runtime.clock;
        loop {
            match self.catch_up_standby(key, partition, copy).await {
                Ok(()) if copy.is_none() => clock.sleep(MEMORY_PAUSE).await,
                Ok(()) => {}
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
        }
    }

    async fn catch_up_standby(
        &self,
        key: &DeploymentKey,
        partition: TopicPartition,
        copy: &mut Option<PartitionCopy>,
    ) -> Result<(), Error> {
        let topics = self.context().topics.as_ref();
        if copy.is_none() && changelog::is_on_disk(topics, key).await? {
            let source = changelog::copy_source(key, partition);
            *copy = Some(self.copies().open(source).await?);
        }
        let Some(copy) = copy else { return Ok(()) };
        self.copies().check_space().await?;
        let end = topics.bounds(partition).await?.high_watermark;
        copy.catch_up(end).await
    }
}
