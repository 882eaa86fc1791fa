//! WriteTxnMarkers: ends transactions in their partitions. Here only an operator sends it, to abort
//! a hanging transaction.

use crate::service::{Broker, Call};
use futures::future::join_all;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use millstream_coordinator::MarkerError;
use millstream_protocol::ResponseError;
use millstream_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use millstream_txn::{Marker, Outcome, Partition, Version};
use millstream_types::{ProducerEpoch, ProducerId};
use std::collections::BTreeMap;

/// Converts the transaction version of a marker.
const fn marker_version(transaction_version: i8) -> Version {
    if transaction_version >= 2 {
        Version::EpochBump
    } else {
        Version::Classic
    }
}

/// Error codes by producer, topic and partition. If a partition gets two markers, the later one
/// counts.
pub(crate) type Results = BTreeMap<i64, BTreeMap<TopicName, BTreeMap<i32, i16>>>;

impl Broker {
    /// Responds after the markers are written. The results of one producer are grouped, as in
    /// Kafka.
    pub(crate) async fn write_txn_markers(
        &self,
        call: &Call<'_>,
        request: WriteTxnMarkersRequest,
    ) -> WriteTxnMarkersResponse {
        let mut results = Results::new();
        // Markers are written sequentially, because two markers of one producer must stay in order.
        for marker in request.markers {
            self.write_one(call, marker, &mut results).await;
        }
        let markers = results.into_iter().map(marker_result).collect();
        WriteTxnMarkersResponse::default().with_markers(markers)
    }

    /// Writes a marker to its partitions in parallel.
    async fn write_one(&self, call: &Call<'_>, request: WritableTxnMarker, results: &mut Results) {
        let version = marker_version(request.transaction_version);
        let marker = Marker {
            producer: ProducerId(request.producer_id.0),
            epoch: ProducerEpoch(request.producer_epoch),
            coordinator_epoch: request.coordinator_epoch,
            outcome: if request.transaction_result {
                Outcome::Commit
            } else {
                Outcome::Abort
            },
        };
        let partitions = request.topics.into_iter().flat_map(|topic| {
            topic
                .partition_indexes
                .into_iter()
                .map(move |index| (topic.name.clone(), index))
        });
        let marked = partitions.map(|(name, index)| {
            let marker = &marker;
            async move {
                let partition = Partition {
                    topic: name.to_string(),
                    index,
                };
                let code = self.mark(&partition, marker, version).await;
                (name, index, code)
            }
        });
        for (name, index, code) in join_all(marked).await {
            if code == 0 {
                call.access
                    .audit(format_args!("topic:{} partition {index}", name.as_str()));
            }
            let topics = results.entry(marker.producer.0).or_default();
            topics.entry(name).or_default().insert(index, code);
        }
    }

    async fn mark(&self, partition: &Partition, marker: &Marker, version: Version) -> i16 {
        if let Err(failure) = self.partition(&partition.topic, partition.index) {
            return failure.code.code();
        }
        let Err(error) = self
            .coordinator
            .write_marker(partition, marker, version)
            .await
        else {
            return 0;
        };
        tracing::warn!(topic = partition.topic, partition = partition.index, %error, "could not write a transaction marker");
        let code = match error {
            MarkerError::Refused(_) => ResponseError::InvalidProducerEpoch,
            MarkerError::Superseded(_) => ResponseError::TransactionCoordinatorFenced,
            MarkerError::Retry(_) => ResponseError::NotLeaderOrFollower,
        };
        code.code()
    }
}

pub(crate) fn marker_result(
    (producer, topics): (i64, BTreeMap<TopicName, BTreeMap<i32, i16>>),
) -> WritableTxnMarkerResult {
    let topics = topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, code)| {
            WritableTxnMarkerPartitionResult::default()
                .with_partition_index(index)
                .with_error_code(code)
        });
        WritableTxnMarkerTopicResult::default()
            .with_name(name)
            .with_partitions(partitions.collect())
    });
    WritableTxnMarkerResult::default()
        .with_producer_id(producer.into())
        .with_topics(topics.collect())
}
