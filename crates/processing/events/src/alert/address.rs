//! Posts one message of an alert to a URL or a destination.

use super::Alerts;
use crate::delivery::Endpoint;
use crate::{Destination, DestinationCall, Target};
use millstream_secret::Secrets;
use millstream_sender::Url;
use millstream_task::Error;
use serde_json::json;
use std::collections::BTreeMap;

const REQUEST_MS_MAX: u64 = 10_000;
/// Statuses that refuse the content of one message, which must not hold up the later ones.
const CONTENT_STATUSES: [u16; 3] = [400, 413, 422];

/// A receiver of messages. Errors name only its host.
pub struct Address(Target);

/// A request that the receiver has not taken.
pub struct Failure {
    pub reason: String,
    pub is_content_refused: bool,
}

impl Address {
    pub fn url(url: &str) -> Self {
        let destination = Destination {
            url: url.to_owned(),
            method: "POST".to_owned(),
            connection: None,
            rate_per_second: None,
        };
        Self(Target::Http(destination.into()))
    }

    pub fn destination(name: &str) -> Self {
        Self(Target::Destination(DestinationCall {
            name: name.to_owned(),
            headers: BTreeMap::new(),
            query: BTreeMap::new(),
            path_values: Vec::new(),
        }))
    }

    /// Returns the present settings, with the values of their secrets.
    pub fn endpoint(&self, ports: &Alerts, alert: &str) -> Result<(Endpoint, Secrets), Error> {
        let mut endpoint = Endpoint::look_up(&*ports.connections, &self.0)?;
        endpoint.http.timeout_ms = REQUEST_MS_MAX;
        endpoint.resolve(&ports.environment, alert)
    }

    /// Returns `None` if the receiver takes the text.
    pub async fn post(&self, ports: &Alerts, alert: &str, text: &str) -> Option<Failure> {
        let (endpoint, secrets) = match self.endpoint(ports, alert) {
            Ok(found) => found,
            Err(error) => {
                return Some(Failure {
                    reason: error.message,
                    is_content_refused: false,
                });
            }
        };
        let sender = &ports.sender;
        let http = &endpoint.http;
        // Slack would take `<!channel>` in a row for a mention.
        let body = json!({"text": text.replace('<', "&lt;")}).to_string();
        let sent = async {
            let mut request = endpoint.request(sender, b"{}", body.into(), "application/json")?;
            if let (Some(name), Some(connection)) = (&http.connection, &endpoint.credentials) {
                sender.authorize(&mut request, name, connection).await?;
            }
            if let (Some(call), Some(rate)) = (&endpoint.call, http.rate_per_second) {
                sender.pace(&call.name, rate).await;
            }
            sender.send(request).await
        };
        let (status, reason) = match sent.await {
            Ok(response) if response.status().is_success() => return None,
            Ok(response) => (Some(response.status().as_u16()), response.describe().await),
            Err(error) => (None, format!("can't be reached: {error}")),
        };
        let url = Url::parse(&http.url).ok();
        let host = url.as_ref().and_then(Url::host_str).unwrap_or_default();
        Some(Failure {
            reason: format!("{host} {}", secrets.mask_in(&reason)),
            is_content_refused: status.is_some_and(|status| CONTENT_STATUSES.contains(&status)),
        })
    }
}
