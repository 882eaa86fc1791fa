//! UnregisterBroker: removes a broker from the metadata for good.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use millstream_metadata::brokers::Unregister;
use millstream_types::BrokerId;

impl Broker {
    pub(crate) async fn unregister_broker(
        &self,
        call: &Call<'_>,
        request: UnregisterBrokerRequest,
    ) -> UnregisterBrokerResponse {
        let broker = BrokerId(request.broker_id.0);
        match self.quorum.ask(Unregister { broker }).await {
            Ok(()) => {
                call.access.audit(format_args!("broker:{broker}"));
                UnregisterBrokerResponse::default().with_error_message(None)
            }
            Err(error) => {
                let failure = Failure::from(error);
                let code = failure.code.code();
                UnregisterBrokerResponse::default()
                    .with_error_code(code)
                    .with_error_message(failure.text())
            }
        }
    }
}
