//! GetTelemetrySubscriptions and PushTelemetry (KIP-714).

use crate::client_metrics::instances::{Instance, Instances, Refused};
use crate::client_metrics::subscription::{Client, ClientSubscription, subscription_for, version};
use crate::client_metrics::{DECOMPRESSED_BYTES_MAX, PUSH_BYTES_MAX};
use crate::service::{Broker, Call};
use kafka_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
    PushTelemetryResponse,
};
use millstream_protocol::{ResponseError, StrBytes, telemetry};
use millstream_record::Codec;
use uuid::Uuid;

/// Client instance ids that Kafka reserves and never assigns.
const RESERVED: [Uuid; 2] = [Uuid::nil(), Uuid::from_u128(1)];

impl Broker {
    pub(crate) fn get_telemetry_subscriptions(
        &self,
        call: &Call<'_>,
        request: &GetTelemetrySubscriptionsRequest,
    ) -> GetTelemetrySubscriptionsResponse {
        let instance = match request.client_instance_id {
            id if id.is_nil() => self.new_instance_id(),
            id => id,
        };
        let now = self.runtime.clock.elapsed();
        let mut instances = self.client_instances.lock();
        let client = self.client(call, instance, &mut instances);
        if let Err(refused) = client.request_subscription(now) {
            return GetTelemetrySubscriptionsResponse::default()
                .with_error_code(code(refused).code());
        }
        let subscription = client.subscription();
        // Clients use the first codec in this list that they support.
        let codecs = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];
        GetTelemetrySubscriptionsResponse::default()
            .with_client_instance_id(instance)
            .with_subscription_id(subscription.id)
            .with_accepted_compression_types(codecs.map(|codec| codec.id().cast_signed()).to_vec())
            .with_push_interval_ms(subscription.interval_ms)
            .with_telemetry_max_bytes(i32::try_from(PUSH_BYTES_MAX).unwrap_or(i32::MAX))
            .with_delta_temporality(true)
            .with_requested_metrics(
                subscription
                    .metrics
                    .iter()
                    .cloned()
                    .map(StrBytes::from_string)
                    .collect(),
            )
    }

    /// Responds after the pushed metrics are exported.
    pub(crate) fn push_telemetry(
        &self,
        call: &Call<'_>,
        request: &PushTelemetryRequest,
    ) -> PushTelemetryResponse {
        match self.accept_push(call, request) {
            Ok(()) => PushTelemetryResponse::default(),
            Err(code) => PushTelemetryResponse::default().with_error_code(code.code()),
        }
    }

    fn accept_push(
        &self,
        call: &Call<'_>,
        request: &PushTelemetryRequest,
    ) -> Result<(), ResponseError> {
        let instance = request.client_instance_id;
        if RESERVED.contains(&instance) {
            return Err(ResponseError::InvalidRequest);
        }
        let now = self.runtime.clock.elapsed();
        let mut instances = self.client_instances.lock();
        let client = self.client(call, instance, &mut instances);
        client.may_push(request.terminating, now).map_err(code)?;
        let codec = codec(request, client.subscription()).inspect_err(|_| client.mark_stale())?;
        if request.metrics.len() > PUSH_BYTES_MAX {
            return Err(ResponseError::TelemetryTooLarge);
        }
        if request.metrics.is_empty() {
            return Ok(());
        }
        let plain = codec
            .decompress(&request.metrics, DECOMPRESSED_BYTES_MAX)
            .map_err(|_| ResponseError::InvalidRecord)?;
        let points = telemetry::points(&plain).map_err(|_| ResponseError::InvalidRecord)?;
        client.export(&self.metrics, call.client_id, points);
        Ok(())
    }

    fn client<'a>(
        &self,
        call: &Call<'_>,
        instance: Uuid,
        instances: &'a mut Instances,
    ) -> &'a mut Instance {
        let image = self.image();
        instances.client(&self.metrics, instance, version(&image), || {
            let software = self
                .software
                .lock()
                .get(&call.connection)
                .cloned()
                .unwrap_or_default();
            let client = Client {
                id: call.client_id,
                instance,
                software_name: &software.name,
                software_version: &software.version,
                source: call.source,
            };
            subscription_for(&image, &client)
        })
    }

    fn new_instance_id(&self) -> Uuid {
        uuid::Builder::from_random_bytes(self.runtime.random.next_u128().to_be_bytes()).into_uuid()
    }
}

/// Returns the codec of a push, after checking its subscription id.
fn codec(
    request: &PushTelemetryRequest,
    subscription: &ClientSubscription,
) -> Result<Codec, ResponseError> {
    if request.subscription_id != subscription.id {
        return Err(ResponseError::UnknownSubscriptionId);
    }
    let codec = u8::try_from(request.compression_type)
        .ok()
        .and_then(|id| Codec::from_id(id).ok());
    codec.ok_or(ResponseError::UnsupportedCompressionType)
}

const fn code(refused: Refused) -> ResponseError {
    match refused {
        Refused::Throttled => ResponseError::ThrottlingQuotaExceeded,
        Refused::Terminated => ResponseError::InvalidRequest,
    }
}
