//! The writes of a link: its topics, their records and log starts, offsets of groups, promotions.
//!
//! The leader of a partition checks the topic's link in its own metadata, as it does for producers.
//! So it never takes records of both.

use crate::offsets::Commit;
use crate::report::partitions_of;
use crate::{Failure, Router, SourceTopic, new_topic_id};
use bytes::Bytes;
use futures::future::try_join_all;
use millstream_coordinator::Error as CoordinatorError;
use millstream_coordinator::group::Error as GroupError;
use millstream_metadata::Command;
use millstream_metadata::links::{self, Follow, Promote};
use millstream_metadata::topics::{TopicRef, find};
use millstream_partition::{AppendOptions, Origin, PartitionHandle};
use millstream_peer::{Api, Call};
use millstream_record::{Batch, check_stored};
use millstream_task::{CommittedOffset, Error};
use millstream_types::{ErrorKind, Offset, ProducerId, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

impl Router {
    /// Creates the copy of a topic, or gives it the source's partitions and options. Returns its id.
    ///
    /// # Errors
    /// `Conflict` if a topic of this name is not a copy that the link still writes, or a copy of
    /// another topic. `Invalid` for an option.
    pub async fn follow_topic(&self, link: &str, source: &SourceTopic) -> Result<TopicId, Error> {
        let follow = Follow {
            link: link.to_owned(),
            source: source.clone(),
            id: new_topic_id(&self.runtime),
            draw: self.runtime.random.next_u64(),
        };
        let known = follow.decide(&self.quorum.image());
        let known = known.map_err(|error| metadata_error(&error))?;
        if known.records.is_empty() {
            return Ok(known.answer);
        }
        self.decide(follow).await
    }

    /// Appends the result of [`millstream_record::gapless`] if the log ends at its first batch.
    /// Returns the end of the log in either case, once the in-sync replicas have reached it.
    ///
    /// # Errors
    /// `Conflict` if the link does not copy the topic. After any error, the call can be repeated.
    pub async fn append_at(
        &self,
        link: &str,
        partition: TopicPartition,
        batches: Vec<Batch>,
    ) -> Result<Offset, Error> {
        let call = AppendAt {
            link: link.to_owned(),
            partition,
            batches: batches.into_iter().map(Batch::into_bytes).collect(),
        };
        self.at_leader(partition, &call).await
    }

    /// Raises the log start of a copy to `start`, or to its high watermark if that is lower.
    /// Returns the log start.
    ///
    /// # Errors
    /// `Conflict` if the link does not copy the topic.
    pub async fn raise_log_start(
        &self,
        link: &str,
        partition: TopicPartition,
        start: Offset,
    ) -> Result<Offset, Error> {
        let call = RaiseLogStart {
            link: link.to_owned(),
            partition,
            start,
        };
        self.at_leader(partition, &call).await
    }

    /// Commits the offsets of a group unless it has members. Returns whether it did.
    ///
    /// # Errors
    /// The coordinator is unavailable, or refuses an offset.
    pub async fn copy_offsets(
        &self,
        group: &str,
        offsets: &[CommittedOffset],
    ) -> Result<bool, Error> {
        let call = CopyOffsets(Commit::new(self, group, offsets)?);
        self.at_coordinator(group, &call).await
    }

    /// Makes all of the topics writable, or none. Returns the ends of their partitions.
    ///
    /// # Errors
    /// `Conflict` for a topic of no or another link; `Unavailable` for a partition without a leader.
    pub async fn promote(&self, link: &str, topics: &[TopicId]) -> Result<Vec<Vec<Offset>>, Error> {
        let image = self.quorum.image();
        let mut promote = Promote {
            link: link.to_owned(),
            topics: Vec::new(),
        };
        for id in topics {
            let topic = find(&image, &TopicRef::Id(*id)).map_err(|error| metadata_error(&error))?;
            let partitions: Vec<TopicPartition> = partitions_of(topic).collect();
            let ends = partitions.into_iter().map(|one| self.replicated_end(one));
            promote.topics.push((*id, try_join_all(ends).await?));
        }
        let ends = self.decide(promote).await?;
        // Every node answers after it has the promotion, so the next producer is not refused.
        if let Some(topic) = topics.first().and_then(|id| image.topic(*id)) {
            self.wait_for_config(&topic.name).await;
        }
        Ok(ends)
    }

    /// Refuses a change of a copy by anything but its link.
    pub(crate) fn check_not_linked(&self, partition: TopicPartition) -> Result<(), Error> {
        let image = self.quorum.image();
        let topic = image.topic(partition.topic);
        match topic.and_then(|topic| links::refusal(topic)) {
            Some(reason) => Err(Error::new(ErrorKind::Invalid, reason)),
            None => Ok(()),
        }
    }

    async fn decide<C: Command>(&self, command: C) -> Result<C::Answer, Error> {
        let answer = self.quorum.ask(command).await;
        answer.map_err(|error| Error::new(error.kind(), error.to_string()))
    }

    /// Returns a partition that this node leads and that `link` still copies.
    fn led_copy(&self, link: &str, partition: TopicPartition) -> Result<PartitionHandle, Failure> {
        let handle = self.led(partition)?;
        let image = self.quorum.image();
        let topic = find(&image, &TopicRef::Id(partition.topic));
        let checked = topic.and_then(|topic| links::copying(topic, link));
        checked.map_err(|error| metadata_error(&error))?;
        Ok(handle)
    }
}

fn metadata_error(error: &millstream_metadata::Error) -> Error {
    Error::new(error.kind(), error.to_string())
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendAt {
    link: String,
    partition: TopicPartition,
    #[serde(skip)]
    batches: Vec<Bytes>,
}

impl AppendAt {
    /// Checks the batches as a follower does, and that each will get the offsets that it has.
    fn checked_batches(&self) -> Result<Vec<Batch>, String> {
        let mut batches = Vec::with_capacity(self.batches.len());
        for bytes in &self.batches {
            match check_stored(bytes.clone()) {
                (intact, None) => batches.extend(intact),
                (_, Some(error)) => return Err(error.to_string()),
            }
        }
        let mut next = batches.first().map(Batch::base_offset);
        for batch in &batches {
            if next != Some(batch.base_offset()) || batch.producer_id() != ProducerId::NONE {
                return Err(format!("{batch:?} follows a gap, or has a producer"));
            }
            next = Some(batch.next_offset());
        }
        Ok(batches)
    }
}

impl Call for AppendAt {
    const API: Api = Api::AppendAt;
    /// A second copy finds the log at another end.
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = Offset;

    async fn run(&self, node: &Router) -> Result<Offset, Failure> {
        let batches = self.checked_batches().map_err(|reason| {
            let name = node.name_of(self.partition);
            Error::new(
                ErrorKind::Corrupt,
                format!("can't copy to {name}: {reason}"),
            )
        })?;
        let handle = node.led_copy(&self.link, self.partition)?;
        let appended = handle.append(batches, AppendOptions::new(Origin::Link));
        Ok(appended.await?.next_offset)
    }

    fn batches(&self) -> &[Bytes] {
        &self.batches
    }

    fn set_batches(&mut self, batches: Vec<Bytes>) {
        self.batches = batches;
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RaiseLogStart {
    link: String,
    partition: TopicPartition,
    start: Offset,
}

impl Call for RaiseLogStart {
    const API: Api = Api::RaiseLogStart;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = Offset;

    async fn run(&self, node: &Router) -> Result<Offset, Failure> {
        let handle = node.led_copy(&self.link, self.partition)?;
        let bounds = handle.bounds();
        let start = self.start.min(bounds.high_watermark);
        if start <= bounds.log_start {
            return Ok(bounds.log_start);
        }
        Ok(handle.raise_log_start(start).await?)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CopyOffsets(Commit);

impl Call for CopyOffsets {
    const API: Api = Api::CopyOffsets;
    /// A late copy would overwrite a newer commit.
    const IS_REPEATABLE: bool = false;
    type Service = Router;
    type Answer = bool;

    async fn run(&self, node: &Router) -> Result<bool, Failure> {
        match self.0.write(node).await? {
            // A group with members takes commits only from them.
            Err(CoordinatorError::Group(GroupError::UnknownMemberId { .. })) => Ok(false),
            outcome => Ok(outcome.map(|()| true)?),
        }
    }
}
