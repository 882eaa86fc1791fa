//! AddOffsetsToTxn: adds the partition that stores a group's offsets to a transaction.

use crate::service::{Broker, Call};
use crate::transactions::{code, transactional_producer};
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use millstream_coordinator::Error;
use millstream_txn::{Partition, Version};
use millstream_types::internal_topics::OFFSETS_TOPIC;

/// First version with PRODUCER_FENCED.
const PRODUCER_FENCED_SINCE: i16 = 2;

impl Broker {
    /// Responds after the transaction state is written.
    pub(crate) async fn add_offsets_to_txn(
        &self,
        call: &Call<'_>,
        request: AddOffsetsToTxnRequest,
    ) -> AddOffsetsToTxnResponse {
        let added = self.add_offsets(&request).await;
        let code = added.map_or_else(
            |error| code(error, call.version >= PRODUCER_FENCED_SINCE),
            |()| 0,
        );
        AddOffsetsToTxnResponse::default().with_error_code(code)
    }

    async fn add_offsets(&self, request: &AddOffsetsToTxnRequest) -> Result<(), Error> {
        self.coordinator
            .coordinates_transactions_of(&request.transactional_id)?;
        let index = self.coordinator.partition_of(&request.group_id).await?;
        let identity = (request.producer_id, request.producer_epoch);
        let transactional_producer =
            transactional_producer(&request.transactional_id, identity, Version::Classic);
        let partition = Partition {
            topic: OFFSETS_TOPIC.to_owned(),
            index: index.0,
        };
        self.coordinator
            .add_partitions(&transactional_producer, [partition].into_iter().collect())
            .await
    }
}
