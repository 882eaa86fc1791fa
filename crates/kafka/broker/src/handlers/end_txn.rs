//! EndTxn: commits or aborts a transaction.

use crate::service::{Broker, Call};
use crate::transactions::{code, transactional_producer};
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId as WireProducer};
use millstream_txn::{Identity, Outcome, Version};

/// First version in which the producer epoch is bumped after every transaction (KIP-890).
const TRANSACTION_V2_SINCE: i16 = 5;
/// First version with PRODUCER_FENCED.
const PRODUCER_FENCED_SINCE: i16 = 2;

impl Broker {
    /// Responds after the decision is written.
    pub(crate) async fn end_txn(&self, call: &Call<'_>, request: EndTxnRequest) -> EndTxnResponse {
        let version = if call.version >= TRANSACTION_V2_SINCE {
            Version::EpochBump
        } else {
            Version::Classic
        };
        let identity = (request.producer_id, request.producer_epoch);
        let transactional_producer =
            transactional_producer(&request.transactional_id, identity, version);
        let outcome = if request.committed {
            Outcome::Commit
        } else {
            Outcome::Abort
        };
        match self
            .coordinator
            .end_transaction(&transactional_producer, outcome)
            .await
        {
            Ok(Identity { producer, epoch }) => {
                let response = EndTxnResponse::default();
                match version {
                    Version::EpochBump => response
                        .with_producer_id(WireProducer(producer.0))
                        .with_producer_epoch(epoch.0),
                    Version::Classic => response,
                }
            }
            Err(error) => EndTxnResponse::default()
                .with_error_code(code(error, call.version >= PRODUCER_FENCED_SINCE)),
        }
    }
}
