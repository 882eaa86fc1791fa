//! Incoming webhooks: verifies the signature of a request, and turns its JSON body into an event.

use crate::cloud_event::{CloudEvent, format_time};
use crate::error::Error;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_types::TimestampMs;
use ring::hmac;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// Maximum difference between a signed timestamp and the node's clock.
const TOLERANCE_SECONDS: u64 = 300;
/// Maximum number of signatures that are tried. A sender has two while it changes its secret.
const SIGNATURES_MAX: usize = 8;

/// Settings of an incoming webhook.
// It has no `Debug`, so that the secret cannot reach a log.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    /// Bus that gets the events.
    pub bus: String,
    pub signature: SignatureScheme,
    /// Secret that the sender signs with.
    #[serde(default)]
    pub secret: String,
}

/// Format of the signature of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SignatureScheme {
    /// The symmetric scheme of <https://www.standardwebhooks.com>, also with the header names of Svix.
    Standard,
    /// The header `X-Hub-Signature-256`.
    Github,
    /// The header `Stripe-Signature`.
    Stripe,
    /// The sender logs in like any other client.
    None,
}

/// A request to a webhook.
pub struct WebhookRequest<'a> {
    /// Name of the webhook.
    pub name: &'a str,
    /// Headers with lower-case names.
    pub headers: &'a [(String, String)],
    pub body: &'a [u8],
    /// The body as it was sent, if it had a `Content-Encoding`. A sender signs either of the two.
    pub encoded_body: Option<&'a [u8]>,
    pub now: TimestampMs,
    /// Id of the event if the sender gives none.
    pub fallback_id: &'a str,
}

impl Webhook {
    /// Checks that the secret has the form that the scheme needs.
    ///
    /// # Errors
    /// [`Error::Secret`].
    pub fn check(&self) -> Result<(), Error> {
        self.key().map(drop)
    }

    /// Verifies a request and returns its event. The event has the sender's id, so that the bus
    /// drops a repeated request.
    ///
    /// # Errors
    /// [`Error::Signature`], [`Error::Json`], or the error of an invalid CloudEvent.
    pub fn receive(&self, request: &WebhookRequest<'_>) -> Result<CloudEvent, Error> {
        self.verify(request)?;
        let not_json = |error: serde_json::Error| Error::Json {
            problem: error.to_string(),
        };
        let data: Box<RawValue> = serde_json::from_slice(request.body).map_err(not_json)?;
        let body: Value = serde_json::from_str(data.get()).map_err(not_json)?;
        let field = |name: &str| body[name].as_str().filter(|text| !text.is_empty());
        let header = |name| request.header(name).ok();
        let (id, kind) = match self.signature {
            SignatureScheme::Standard | SignatureScheme::None => {
                (request.standard_header("id").ok(), field("type"))
            }
            SignatureScheme::Github => (header("x-github-delivery"), header("x-github-event")),
            SignatureScheme::Stripe => (field("id"), field("type")),
        };
        let attributes = json!({
            "id": id.unwrap_or(request.fallback_id),
            "source": format!("/webhooks/{}", request.name),
            "type": kind.unwrap_or("webhook"),
            "time": format_time(request.now.0 / 1_000),
        });
        CloudEvent::with_json(attributes, data)
    }

    fn verify(&self, request: &WebhookRequest<'_>) -> Result<(), Error> {
        let (prefix, signatures): (String, Vec<Vec<u8>>) = match self.signature {
            SignatureScheme::None => return Ok(()),
            SignatureScheme::Standard => {
                let time = request.recent(request.standard_header("timestamp")?)?;
                let all = request.standard_header("signature")?.split(' ');
                let all = all.filter_map(|one| STANDARD.decode(one.strip_prefix("v1,")?).ok());
                (
                    format!("{}.{time}.", request.standard_header("id")?),
                    all.collect(),
                )
            }
            SignatureScheme::Github => {
                let all = values(request.header("x-hub-signature-256")?, "sha256=");
                (String::new(), all.flat_map(hex::decode).collect())
            }
            SignatureScheme::Stripe => {
                let header = request.header("stripe-signature")?;
                let time = request.recent(values(header, "t=").next().unwrap_or_default())?;
                (
                    format!("{time}."),
                    values(header, "v1=").flat_map(hex::decode).collect(),
                )
            }
        };
        let key = self.key()?;
        for body in request.encoded_body.into_iter().chain([request.body]) {
            let signed = [prefix.as_bytes(), body].concat();
            let mut tried = signatures.iter().take(SIGNATURES_MAX);
            if tried.any(|signature| hmac::verify(&key, &signed, signature).is_ok()) {
                return Ok(());
            }
        }
        Err(Error::Signature {
            problem: "the signature is wrong; the sender must have the webhook's secret, and no proxy may change the body".to_owned(),
        })
    }

    fn key(&self) -> Result<hmac::Key, Error> {
        let secret = self.secret.as_str();
        let (bytes, expected) = match self.signature {
            SignatureScheme::Standard => (
                STANDARD
                    .decode(secret.trim_start_matches("whsec_"))
                    .unwrap_or_default(),
                "whsec_ followed by base64",
            ),
            SignatureScheme::Github | SignatureScheme::Stripe => {
                (secret.into(), "the sender's signing secret")
            }
            SignatureScheme::None => (secret.into(), "no secret, because requests are not signed"),
        };
        if bytes.is_empty() != (self.signature == SignatureScheme::None) {
            return Err(Error::Secret { expected });
        }
        Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    }
}

impl WebhookRequest<'_> {
    fn header(&self, name: &str) -> Result<&str, Error> {
        crate::receive::header(self.headers, name).ok_or_else(|| Error::Signature {
            problem: format!("the header {name} is missing"),
        })
    }

    /// Returns the header `webhook-NAME`, or `svix-NAME` if the request has its id under that prefix.
    fn standard_header(&self, name: &str) -> Result<&str, Error> {
        let is_svix = self.header("webhook-id").is_err() && self.header("svix-id").is_ok();
        let prefix = if is_svix { "svix" } else { "webhook" };
        self.header(&format!("{prefix}-{name}"))
    }

    /// Returns a timestamp if it is close to the node's clock.
    fn recent<'t>(&self, timestamp: &'t str) -> Result<&'t str, Error> {
        let now = self.now.0 / 1_000;
        match timestamp.parse::<i64>() {
            Ok(seconds) if seconds.abs_diff(now) <= TOLERANCE_SECONDS => Ok(timestamp),
            _ => Err(Error::Signature {
                problem: format!(
                    "the timestamp {timestamp:?} is not within {TOLERANCE_SECONDS} s of the node's time {now}; check the clocks, and sign the request again"
                ),
            }),
        }
    }
}

/// Returns the rest of each comma-separated item that starts with `prefix`.
fn values<'a>(header: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    header
        .split(',')
        .filter_map(move |item| item.trim().strip_prefix(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_githubs_documentation_is_verified() {
        let webhook = Webhook {
            bus: "b".to_owned(),
            signature: SignatureScheme::Github,
            secret: "It's a Secret to Everybody".to_owned(),
        };
        let signature = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
        let headers = [("x-hub-signature-256".to_owned(), signature.to_owned())];
        let verify = |body: &[u8]| {
            webhook.verify(&WebhookRequest {
                name: "w",
                headers: &headers,
                body,
                encoded_body: None,
                now: TimestampMs(0),
                fallback_id: "1",
            })
        };
        assert_eq!(verify(b"Hello, World!"), Ok(()));
        assert!(verify(b"Hello, World?").is_err());
    }
}
