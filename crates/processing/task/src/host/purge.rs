//! `purge`, which discards all records that a delay has not delivered yet. Only a delay has an
//! input topic of its own, in which its records wait.

use super::Host;
use crate::deployment::pending::{Action, Command};
use crate::input::start;
use crate::{Deployment, DeploymentKey, Error, OwnerRequest, TopicView};
use millstream_types::{ErrorKind, PartitionIndex, TopicPartition};

impl Host {
    /// Drops all records that were written to a delay before this call and are not delivered. It
    /// waits for the open transactions of the delay's topic.
    ///
    /// # Errors
    /// `NotFound`, or an error of the log or the store.
    pub async fn purge(&self, key: &DeploymentKey) -> Result<(), Error> {
        let node = self.inner.node_of(key);
        let key = key.clone();
        self.ask(node, OwnerRequest::Purge { key }).await.map(drop)
    }

    pub(super) fn own_input(&self, deployment: &Deployment) -> Option<TopicView> {
        let footprint = self.kind(deployment.key.kind).ok()?.footprint(deployment);
        self.inner.context.topics.topic(footprint.own_input()?)
    }

    pub(super) async fn purge_here(&self, key: &DeploymentKey) -> Result<(), Error> {
        let current = self.existing(key)?;
        let entry = self.entry(&current)?;
        let topics = entry.context.topics.as_ref();
        let input = self.own_input(&current).ok_or_else(|| {
            let kind = key.kind.as_str();
            let message = format!("{kind} {:?} has no delay topic: create it again", key.name);
            Error::new(ErrorKind::Conflict, message)
        })?;
        let partition = TopicPartition::new(input.id, PartitionIndex(0));
        let written = topics.settled_offsets(partition).await?.end;
        let purge = async {
            // The task has stopped, so it has delivered nothing beyond these bounds.
            let bounds = topics.bounds(partition).await?;
            let end = bounds.high_watermark.max(written);
            let end = start::progress(partition, end, bounds.leader_epoch);
            Ok(vec![Action::Commit(vec![end]), Action::ForgetState])
        };
        self.run_command(&current, Command::Reset, purge)
            .await
            .map(drop)
    }
}
