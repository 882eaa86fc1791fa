//! Deletes the objects of topics whose remote storage was turned off. It can be turned on again, so
//! only the leader of a partition deletes its objects, between two rounds of its own uploads.

use crate::Error;
use millstream_partition::Partitions;
use millstream_quorum::Handle as Quorum;
use millstream_tier::Tier;
use millstream_types::{LeaderEpoch, TopicId, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) struct Cleanup<'a> {
    tier: &'a Tier,
    quorum: &'a Quorum,
    partitions: &'a Partitions,
    /// Names of the topics that may have objects.
    known: BTreeMap<TopicId, Arc<str>>,
    /// Partitions without remote storage whose objects this node has deleted as their leader.
    emptied: BTreeMap<TopicPartition, LeaderEpoch>,
}

impl<'a> Cleanup<'a> {
    pub(crate) fn new(tier: &'a Tier, quorum: &'a Quorum, partitions: &'a Partitions) -> Self {
        // Remote storage may have been turned off before this start.
        let known = quorum
            .image()
            .topics()
            .filter(|topic| topic.config.remote_log_delete_on_disable)
            .map(|topic| (topic.id, topic.name.clone()))
            .collect();
        Self {
            tier,
            quorum,
            partitions,
            known,
            emptied: BTreeMap::new(),
        }
    }

    pub(crate) async fn run(&mut self) {
        let image = self.quorum.image();
        for topic in image.topics() {
            if topic.config.remote_storage_enable {
                self.known.insert(topic.id, topic.name.clone());
                self.emptied.retain(|id, _| id.topic != topic.id);
            }
        }
        self.known.retain(|id, _| image.topic(*id).is_some());
        self.emptied.retain(|id, _| image.topic(id.topic).is_some());
        for (id, name) in self.known.clone() {
            let is_off = image
                .topic(id)
                .is_some_and(|topic| !topic.config.remote_storage_enable);
            if is_off && let Err(error) = self.empty_led_partitions(id).await {
                tracing::warn!(topic = %name, %error, "could not delete objects of a topic without remote storage; retrying");
            }
        }
    }

    /// Moves the log start of each led partition to its local log, and deletes its remote segments.
    async fn empty_led_partitions(&mut self, topic: TopicId) -> Result<(), Error> {
        for log in self.partitions.all() {
            let id = log.id();
            if id.topic != topic || log.config().remote_storage_enable {
                continue;
            }
            let bounds = log.bounds();
            let epoch = bounds.leader_epoch;
            if !bounds.is_leader {
                self.tier.forget(id);
            } else if self.emptied.get(&id) != Some(&epoch)
                && self.quorum.confirm_leadership(id, epoch).await
                && !log.config().remote_storage_enable
            {
                log.start_at_local_start().await?;
                let has_backup = self.quorum.image().has_backup();
                self.tier
                    .delete_partition(log.topic(), id, has_backup)
                    .await?;
                self.emptied.insert(id, epoch);
            }
        }
        Ok(())
    }
}
