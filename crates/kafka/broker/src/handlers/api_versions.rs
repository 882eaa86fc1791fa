//! ApiVersions: the supported APIs and their versions.

use crate::service::{Broker, Call, Software};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use millstream_protocol::{ResponseError, api_versions_response};

/// First version with the name and version of the client's software (KIP-511).
const SOFTWARE_NAME_SINCE: i16 = 3;
/// APIs that are listed only while a client metrics subscription exists. Kafka lists them only with
/// a plugin that receives the metrics.
const TELEMETRY: [i16; 2] = [
    ApiKey::GetTelemetrySubscriptions as i16,
    ApiKey::PushTelemetry as i16,
];
/// Maximum stored length of a software name or version in bytes.
const SOFTWARE_BYTES_MAX: usize = 64;

impl Broker {
    pub(crate) fn api_versions(
        &self,
        call: &Call<'_>,
        request: &ApiVersionsRequest,
    ) -> ApiVersionsResponse {
        let named = [
            &request.client_software_name,
            &request.client_software_version,
        ];
        if call.version >= SOFTWARE_NAME_SINCE
            && !named.into_iter().all(|name| is_software_name(name))
        {
            return ApiVersionsResponse::default()
                .with_error_code(ResponseError::InvalidRequest.code());
        }
        self.remember_software(call, request);
        let image = self.image();
        // The features never change while a node runs, so any epoch that never decreases is valid.
        let mut answer =
            api_versions_response(i64::from(image.controller_epoch().0.max(0)), call.version);
        // A client that sees these APIs requests its subscription at once, and librdkafka logs the
        // client instance id it gets.
        if image.client_metrics().is_empty() {
            answer
                .api_keys
                .retain(|api| !TELEMETRY.contains(&api.api_key));
        }
        answer
    }
}

impl Broker {
    /// Stores the name and version of the client's software until its connection closes.
    fn remember_software(&self, call: &Call<'_>, request: &ApiVersionsRequest) {
        let kept = |text: &str| text[..text.floor_char_boundary(SOFTWARE_BYTES_MAX)].to_owned();
        let name = kept(&request.client_software_name);
        let version = kept(&request.client_software_version);
        if !name.is_empty() {
            self.software
                .lock()
                .insert(call.connection, Software { name, version });
        }
    }
}

/// Returns whether `name` consists of letters and digits, with `-` and `.` only between them.
fn is_software_name(name: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    let ends = [name.as_bytes().first(), name.as_bytes().last()];
    ends.into_iter()
        .all(|end| end.is_some_and(u8::is_ascii_alphanumeric))
        && name.bytes().all(is_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_are_checked_as_in_kafka() {
        for (name, is_right) in [
            ("apache-kafka-java", true),
            ("4.3.0", true),
            ("a", true),
            ("", false),
            ("-a", false),
            ("a b", false),
            ("a.", false),
        ] {
            assert_eq!(is_software_name(name), is_right, "{name:?}");
        }
    }
}
