//! Builds the request for an event from its target, API destination and connection.

use crate::Connections;
use crate::spec::{DestinationCall, Http, Target};
use crate::transform::text_at;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millstream_secret::{self as secret, Environment, Secrets};
use millstream_sender::{Connection, Error as SendError, Method, Request, Sender, Url};
use millstream_task::Error;
use millstream_types::ErrorKind;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// Characters that are encoded in a segment of a path.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Settings of an HTTP target at one moment.
#[derive(Serialize, Deserialize)]
pub struct Endpoint {
    pub http: Http,
    pub call: Option<DestinationCall>,
    /// With this name, all its texts are masked in messages.
    pub credentials: Option<Connection>,
}

impl Endpoint {
    pub const fn of(http: Http) -> Self {
        Self {
            http,
            call: None,
            credentials: None,
        }
    }

    /// Reads the destination and the connection of a target.
    pub fn look_up(connections: &dyn Connections, target: &Target) -> Result<Self, Error> {
        let missing = |kind: &str, name: &str| {
            Error::new(
                ErrorKind::NotFound,
                format!("{kind} {name:?} does not exist: create it, or change the target"),
            )
        };
        let mut endpoint = match target {
            Target::Http(http) => Self::of(http.clone()),
            Target::Destination(call) => {
                let found = connections.destination(&call.name);
                let found = found.ok_or_else(|| missing("API destination", &call.name))?;
                Self {
                    call: Some(call.clone()),
                    ..Self::of(found.into())
                }
            }
            Target::Topic(name) | Target::Bus(name) | Target::Queue(name) => {
                return Err(missing("endpoint", name));
            }
        };
        if let Some(name) = &endpoint.http.connection {
            let found = connections.connection(name);
            endpoint.credentials = Some(found.ok_or_else(|| missing("connection", name))?);
        }
        Ok(endpoint)
    }

    /// Replaces the references to variables of the node.
    pub fn resolve(self, environment: &Environment, rule: &str) -> Result<(Self, Secrets), Error> {
        let (resolved, secrets) = secret::resolve(&json!(self), &[], environment)?;
        let invalid = |message: String| Error::new(ErrorKind::Invalid, secrets.mask_in(&message));
        let endpoint: Self =
            serde_json::from_value(resolved).map_err(|error| invalid(error.to_string()))?;
        endpoint
            .http
            .check(rule)
            .map_err(|error| invalid(error.to_string()))?;
        Ok((endpoint, secrets))
    }

    /// Returns the request without credentials and signature. Paths in parameters refer to `event`.
    pub fn request(
        &self,
        sender: &Sender,
        event: &[u8],
        body: Bytes,
        content_type: &str,
    ) -> Result<Request, SendError> {
        let http = &self.http;
        let fill = |value: &str| text_at(event, value).unwrap_or_else(|| value.to_owned());
        let method = http.method.parse::<Method>();
        let method = method.map_err(|_| SendError::Refused("the method is invalid".to_owned()))?;
        let has_body = ![Method::GET, Method::HEAD].contains(&method);
        let url = self.url(fill).map_err(SendError::Refused)?;
        let mut request = sender.request(method, url, Duration::from_millis(http.timeout_ms))?;
        request.set_header("content-type", content_type)?;
        for (name, value) in &http.headers {
            request.set_header(name, value)?;
        }
        for (name, value) in self.call.iter().flat_map(|call| &call.headers) {
            request.set_header(name, &fill(value))?;
        }
        if has_body {
            let connection = self.credentials.as_ref();
            let extended = connection.and_then(|connection| connection.with_fields(&body));
            request.set_body(extended.unwrap_or(body));
        }
        Ok(request)
    }

    /// Adds the headers of the Standard Webhooks specification, if the target has a secret.
    pub fn sign(
        &self,
        request: &mut Request,
        id: impl FnOnce() -> String,
        seconds: i64,
    ) -> Result<(), SendError> {
        let Some(key) = self.http.signing_key() else {
            return Ok(());
        };
        let id = id();
        let mut signer = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &key));
        signer.update(format!("{id}.{seconds}.").as_bytes());
        signer.update(request.body());
        let signature = BASE64_STANDARD.encode(signer.sign());
        request.set_header("webhook-id", &id)?;
        request.set_header("webhook-timestamp", &seconds.to_string())?;
        request.set_header("webhook-signature", &format!("v1,{signature}"))
    }

    fn url(&self, fill: impl Fn(&str) -> String) -> Result<Url, String> {
        let mut url =
            Url::parse(&self.http.url).map_err(|error| format!("the URL is invalid: {error}"))?;
        let mut query = BTreeMap::new();
        if let Some(call) = &self.call {
            let mut path = url.path().to_owned();
            for parameter in &call.path_values {
                // An event must not lead the request to another resource.
                let value = fill(parameter);
                if matches!(value.as_str(), "" | "." | "..") {
                    return Err(format!(
                        "the path value {parameter} is {value:?}; expected a name"
                    ));
                }
                path = path.replacen('*', &utf8_percent_encode(&value, SEGMENT).to_string(), 1);
            }
            url.set_path(&path);
            query.extend(
                call.query
                    .iter()
                    .map(|(name, value)| (name.clone(), fill(value))),
            );
        }
        // The sender adds the query of the connection, which has priority.
        if let Some(connection) = &self.credentials {
            query.retain(|name, _| !connection.parameters.query.contains_key(name));
        }
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        Ok(url)
    }
}
