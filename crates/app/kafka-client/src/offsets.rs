//! Offsets of many partitions, with one ListOffsets request for each leader.

use crate::client::{Attempts, Client};
use crate::{Error, codes, wire_string};
use futures::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest wait for partitions whose offsets are only shown. One offline partition must not hide
/// the others for long.
const DISPLAY_TIMEOUT: Duration = Duration::from_secs(2);

/// Name of a topic, and number of a partition.
pub type Partition = (String, i32);
/// An offset or an error for each requested partition.
pub type Offsets = BTreeMap<Partition, Result<i64, Error>>;
/// Numbers of partitions by topic.
pub type ByTopic = BTreeMap<String, Vec<i32>>;

#[derive(Clone, Copy)]
pub enum Position {
    LogStart,
    /// Millstream answers with the start of an open transaction of its own, if there is one.
    HighWatermark,
    /// End of all records, which a broker tells the tools that compare replicas.
    LogEnd,
    /// End of the records outside of open transactions.
    LastStable,
    /// First record of this time or later. Its offset is negative if there is none.
    Time(i64),
}

impl Position {
    /// Returns the timestamp and the isolation level of the request.
    fn fields(self) -> (i64, i8) {
        match self {
            Self::LogStart => (-2, 0),
            Self::HighWatermark | Self::LogEnd => (-1, 0),
            Self::LastStable => (-1, 1),
            // Negative timestamps have special meanings.
            Self::Time(time) => (time.max(0), 1),
        }
    }
}

impl Client {
    /// Reads offsets for a table. Partitions that still fail after a short time keep their error.
    pub(crate) async fn offsets(&self, partitions: &[Partition], position: Position) -> Offsets {
        let mut found = self.offsets_once(partitions, position).await;
        let mut attempts = Attempts::new(DISPLAY_TIMEOUT);
        loop {
            let failed = found.iter().filter(|(_, offset)| {
                offset
                    .as_ref()
                    .is_err_and(|error| error.kind.is_retriable())
            });
            let failed: Vec<Partition> = failed.map(|(partition, _)| partition.clone()).collect();
            if failed.is_empty() || !attempts.wait().await {
                return found;
            }
            self.forget_routes();
            found.extend(self.offsets_once(&failed, position).await);
        }
    }

    pub(crate) async fn offsets_once(
        &self,
        partitions: &[Partition],
        position: Position,
    ) -> Offsets {
        let topics = partitions.iter().map(|(topic, _)| topic.clone()).collect();
        let refused = self.find_leaders(topics).await;
        let mut found = Offsets::new();
        let mut by_leader = BTreeMap::<i32, ByTopic>::new();
        for (topic, index) in partitions {
            let error = refused
                .as_ref()
                .map_or_else(Some, |refused| refused.get(topic));
            match error.map_or_else(
                || self.known_leader(topic, *index),
                |error| Err(error.clone()),
            ) {
                Ok(leader) => by_leader
                    .entry(leader)
                    .or_default()
                    .entry(topic.clone())
                    .or_default()
                    .push(*index),
                Err(error) => found.extend([((topic.clone(), *index), Err(error))]),
            }
        }
        let calls: Vec<_> = by_leader
            .into_iter()
            .map(|(leader, topics)| self.offsets_from_leader(leader, topics, position))
            .collect();
        found.extend(join_all(calls).await.into_iter().flatten());
        found
    }

    pub(crate) async fn offsets_from_leader(
        &self,
        leader: i32,
        topics: ByTopic,
        position: Position,
    ) -> Offsets {
        let response = self.call(leader, &request(&topics, position)).await;
        let mut found = Offsets::new();
        for topic in response.iter().flat_map(|response| &response.topics) {
            let action = format!("read the offsets of topic {:?}", topic.name.as_str());
            for one in &topic.partitions {
                let offset = codes::check(one.error_code, None, &action).map(|()| one.offset);
                found.insert(
                    (topic.name.as_str().to_owned(), one.partition_index),
                    offset,
                );
            }
        }
        let error = response
            .err()
            .unwrap_or_else(|| codes::missing_result("read offsets"));
        for (topic, indexes) in topics {
            for index in indexes {
                found
                    .entry((topic.clone(), index))
                    .or_insert_with(|| Err(error.clone()));
            }
        }
        found
    }
}

/// Returns the offset of one partition of a result.
pub fn offset_of(offsets: &Offsets, partition: &Partition) -> Result<i64, Error> {
    offsets
        .get(partition)
        .cloned()
        .unwrap_or_else(|| Err(codes::missing_result("read offsets")))
}

fn request(topics: &ByTopic, position: Position) -> ListOffsetsRequest {
    let (timestamp, isolation_level) = position.fields();
    let partition = |index: &i32| {
        ListOffsetsPartition::default()
            .with_partition_index(*index)
            .with_timestamp(timestamp)
    };
    let topics = topics.iter().map(|(name, indexes)| {
        ListOffsetsTopic::default()
            .with_name(wire_string(name))
            .with_partitions(indexes.iter().map(partition).collect())
    });
    let replica = if matches!(position, Position::LogEnd) {
        -2
    } else {
        -1
    };
    ListOffsetsRequest::default()
        .with_replica_id(BrokerId(replica))
        .with_isolation_level(isolation_level)
        .with_topics(topics.collect())
}
