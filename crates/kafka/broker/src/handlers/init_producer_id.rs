//! InitProducerId: assigns a producer id to an idempotent or transactional producer.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use crate::transactions::downgrade_fenced;
use kafka_protocol::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProducerId as WireProducer,
};
use millstream_metadata::access::Operation;
use millstream_protocol::ResponseError;
use millstream_txn::Identity;
use millstream_types::{ProducerEpoch, ProducerId};

/// First version with PRODUCER_FENCED.
const PRODUCER_FENCED_SINCE: i16 = 4;

impl Broker {
    pub(crate) async fn init_producer_id(
        &self,
        call: &Call<'_>,
        request: InitProducerIdRequest,
    ) -> InitProducerIdResponse {
        let transactional_id = request.transactional_id.as_ref().map(|id| id.as_str());
        let (code, Identity { producer, epoch }) = match self.init(call, &request).await {
            Ok(identity) => (0, identity),
            Err(failure) => {
                // The response has no error message field, so the message goes to the log.
                tracing::debug!(transactional_id, reason = %failure.message, "no producer id was allocated");
                (
                    downgrade_fenced(failure.code, call.version >= PRODUCER_FENCED_SINCE).code(),
                    Identity::NONE,
                )
            }
        };
        InitProducerIdResponse::default()
            .with_error_code(code)
            .with_producer_id(WireProducer(producer.0))
            .with_producer_epoch(epoch.0)
    }

    async fn init(
        &self,
        call: &Call<'_>,
        request: &InitProducerIdRequest,
    ) -> Result<Identity, Failure> {
        match &request.transactional_id {
            Some(id) => call.access.transactional_id(Operation::Write, id)?,
            None => call.access.check_idempotent_write()?,
        }
        let expected = Identity {
            producer: ProducerId(request.producer_id.0),
            epoch: ProducerEpoch(request.producer_epoch),
        };
        let has_id = expected.producer != ProducerId::NONE;
        let has_epoch = expected.epoch != ProducerEpoch::NONE;
        if has_id != has_epoch {
            let message = "a producer id comes with an epoch, and an epoch with a producer id";
            return Err(Failure::new(ResponseError::InvalidRequest, message));
        }
        match request.transactional_id.as_ref().map(|id| id.as_str()) {
            None => {
                let (producer, epoch) = self.coordinator.init_producer_id().await?;
                Ok(Identity { producer, epoch })
            }
            Some(id) => {
                let expected = has_id.then_some(expected);
                Ok(self
                    .coordinator
                    .init_transactional(id, request.transaction_timeout_ms, expected)
                    .await?)
            }
        }
    }
}
