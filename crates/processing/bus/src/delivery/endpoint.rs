//! Builds the request for an event from its target, API destination and connection.

use crate::connection::{Authorization, Connection};
use crate::rules::RulePorts;
use crate::spec::{DestinationCall, Http, Target};
use crate::transform::text_at;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millstream_task::Error;
use millstream_task::secret::{self, Secrets};
use millstream_types::ErrorKind;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{HeaderName, HeaderValue};
use reqwest::{Client, Method, Request, Url};
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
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
    pub fn look_up(ports: &RulePorts, target: &Target) -> Result<Self, Error> {
        let missing = |kind: &str, name: &str| {
            Error::new(
                ErrorKind::NotFound,
                format!("{kind} {name:?} does not exist: create it, or change the target"),
            )
        };
        let mut endpoint = match target {
            Target::Http(http) => Self::of(http.clone()),
            Target::Destination(call) => {
                let found = ports.connections.destination(&call.name);
                let found = found.ok_or_else(|| missing("API destination", &call.name))?;
                Self {
                    call: Some(call.clone()),
                    ..Self::of(found.into())
                }
            }
            Target::Topic(name) | Target::Bus(name) => return Err(missing("endpoint", name)),
        };
        if let Some(name) = &endpoint.http.connection {
            let found = ports.connections.connection(name);
            endpoint.credentials = Some(found.ok_or_else(|| missing("connection", name))?);
        }
        Ok(endpoint)
    }

    /// Replaces the references to variables of the node.
    pub fn resolve(self, ports: &RulePorts, rule: &str) -> Result<(Self, Secrets), Error> {
        let (resolved, secrets) = secret::resolve(&json!(self), &[], &ports.environment)?;
        let invalid = |message: String| Error::new(ErrorKind::Invalid, secrets.mask_in(&message));
        let endpoint: Self =
            serde_json::from_value(resolved).map_err(|error| invalid(error.to_string()))?;
        endpoint
            .http
            .check(rule)
            .map_err(|error| invalid(error.to_string()))?;
        Ok((endpoint, secrets))
    }

    /// Returns the request without a token and a signature. Paths in parameters refer to `event`.
    pub fn request(
        &self,
        client: &Client,
        event: &[u8],
        mut body: Bytes,
        content_type: &str,
    ) -> Result<Request, String> {
        let http = &self.http;
        let fill = |value: &str| text_at(event, value).unwrap_or_else(|| value.to_owned());
        let method: Method = http.method.parse().map_err(|_| "the method is invalid")?;
        // The builder moves the user and the password of a URL into a header.
        let request = client.request(method, self.url(fill)?).build();
        let mut request = request.map_err(|error| error.without_url().to_string())?;
        *request.timeout_mut() = Some(Duration::from_millis(http.timeout_ms));
        set_header(&mut request, "content-type", content_type)?;
        for (name, value) in &http.headers {
            set_header(&mut request, name, value)?;
        }
        for (name, value) in self.call.iter().flat_map(|call| &call.headers) {
            set_header(&mut request, name, &fill(value))?;
        }
        if let Some(connection) = &self.credentials {
            for (name, value) in &connection.parameters.headers {
                set_header(&mut request, name, value)?;
            }
            match &connection.authorization {
                Authorization::Basic { username, password } => {
                    let encoded = BASE64_STANDARD.encode(format!("{username}:{password}"));
                    set_header(&mut request, "authorization", &format!("Basic {encoded}"))?;
                }
                Authorization::ApiKey { header, value } => set_header(&mut request, header, value)?,
                Authorization::Oauth { .. } => {}
            }
            body = with_fields(&body, &connection.parameters.body).unwrap_or(body);
        }
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            *request.body_mut() = Some(body.into());
        }
        Ok(request)
    }

    /// Adds the headers of the Standard Webhooks specification, if the target has a secret.
    pub fn sign(
        &self,
        request: &mut Request,
        id: impl FnOnce() -> String,
        seconds: i64,
    ) -> Result<(), String> {
        let Some(key) = self.http.signing_key() else {
            return Ok(());
        };
        let id = id();
        let mut signer = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &key));
        signer.update(format!("{id}.{seconds}.").as_bytes());
        signer.update(
            request
                .body()
                .and_then(|body| body.as_bytes())
                .unwrap_or_default(),
        );
        let signature = BASE64_STANDARD.encode(signer.sign());
        set_header(request, "webhook-id", &id)?;
        set_header(request, "webhook-timestamp", &seconds.to_string())?;
        set_header(request, "webhook-signature", &format!("v1,{signature}"))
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
        query.extend(
            self.credentials
                .iter()
                .flat_map(|one| one.parameters.query.clone()),
        );
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        Ok(url)
    }
}

/// Sets a header. The error lacks the value, which may be a secret.
pub fn set_header(request: &mut Request, name: &str, value: &str) -> Result<(), String> {
    let header = name
        .parse::<HeaderName>()
        .ok()
        .zip(HeaderValue::from_str(value).ok());
    let (name, value) = header
        .ok_or_else(|| format!("the header {name:?} has characters that HTTP does not allow"))?;
    request.headers_mut().insert(name, value);
    Ok(())
}

/// Adds fields to a body that is a JSON object.
fn with_fields(body: &[u8], fields: &BTreeMap<String, String>) -> Option<Bytes> {
    if fields.is_empty() {
        return None;
    }
    let mut object: BTreeMap<String, Box<RawValue>> = serde_json::from_slice(body).ok()?;
    for (name, value) in fields {
        object.insert(name.clone(), to_raw_value(value).ok()?);
    }
    serde_json::to_vec(&object).ok().map(Bytes::from)
}
