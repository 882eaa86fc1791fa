//! `/v1/connections` and `/v1/destinations`: stored credentials and endpoints for outgoing HTTP
//! and for `read_parquet`.

use super::documents::{self, Resource};
use crate::api::Api;
use crate::ports::Node;
use crate::response::{ApiResult, invalid};
use axum::http::{HeaderName, HeaderValue};
use millstream_events::{Authorization, Connection, Destination, Parameters};
use millstream_secret::mask_field;
use serde_json::{Value, json};

const METHODS: [&str; 7] = ["POST", "PUT", "PATCH", "GET", "DELETE", "HEAD", "OPTIONS"];

pub fn routes() -> Api {
    let connection =
        json!({"authorization": {"api_key": {"header": "x-api-key", "value": "4f9c2e"}}});
    let destination = json!({"url": "https://example.com/invoices", "method": "POST"});
    documents::routes::<Connection>(connection).merge(documents::routes::<Destination>(destination))
}

/// Returns the spec of a connection with `***` in place of everything that may be secret.
pub fn masked(spec: &Value) -> Value {
    let mut shown = mask_field("connection", spec);
    let mut mask = |pointer: &str, like: &str| {
        if let Some((field, value)) = shown.pointer_mut(pointer).zip(spec.pointer(pointer)) {
            *field = mask_field(like, value);
        }
    };
    // The name `authorization` has masked all of its fields.
    for (field, like) in [
        ("basic/username", "name"),
        ("api_key/header", "name"),
        ("oauth/client_id", "name"),
        ("oauth/method", "name"),
        ("oauth/parameters/body/scope", "name"),
        ("oauth/token_url", "url"),
        ("s3/access_key_id", "name"),
        ("s3/region", "name"),
        ("s3/url", "url"),
        ("s3/endpoint", "url"),
    ] {
        mask(&format!("/authorization/{field}"), like);
    }
    mask("/parameters/query", "secret");
    mask("/parameters/body", "secret");
    shown
}

impl Resource for Connection {
    fn validate(&self, _: &Node) -> ApiResult<()> {
        check_parameters(&self.parameters)?;
        match &self.authorization {
            Authorization::Basic { username, .. } if username.contains(':') => Err(invalid(
                "the user name has a colon, which basic authentication does not allow",
            )),
            Authorization::Basic { .. } => Ok(()),
            Authorization::ApiKey { header, value } => check_header(header, value),
            Authorization::Oauth {
                token_url,
                method,
                parameters,
                ..
            } => {
                check_parameters(parameters)?;
                check_endpoint(method.as_deref().unwrap_or("POST"), token_url)
            }
            Authorization::S3 { url, endpoint, .. } => {
                check_bucket(url)?;
                endpoint
                    .iter()
                    .try_for_each(|url| check_endpoint("GET", url))
            }
        }
    }

    fn row(&self) -> Value {
        let (kind, identity, url) = match &self.authorization {
            Authorization::Basic { username, .. } => ("basic", username, None),
            Authorization::ApiKey { header, .. } => ("api_key", header, None),
            Authorization::Oauth {
                client_id,
                token_url,
                ..
            } => ("oauth", client_id, Some(token_url)),
            Authorization::S3 { access_key_id, .. } => ("s3", access_key_id, None),
        };
        let bucket = match &self.authorization {
            Authorization::S3 { url, .. } => Some(url),
            _ => None,
        };
        json!({"type": kind, "identity": identity, "token_url": mask_field("url", &json!(url)), "url": bucket})
    }
}

impl Resource for Destination {
    fn validate(&self, node: &Node) -> ApiResult<()> {
        if let Some(name) = &self.connection {
            node.access.document::<Connection>(name)?;
        }
        if self.rate_per_second == Some(0) {
            return Err(invalid(
                "the rate is 0: expected at least 1 request per second, or no limit",
            ));
        }
        check_endpoint(&self.method, &self.url)
    }

    fn row(&self) -> Value {
        mask_field("destination", &json!(self))
    }
}

/// The message does not show the URL, which may contain a secret.
fn check_endpoint(method: &str, url: &str) -> ApiResult<()> {
    if !METHODS.contains(&method) {
        return Err(invalid(format!(
            "the method is invalid: expected one of {}",
            METHODS.join(", ")
        )));
    }
    match reqwest::Url::parse(url) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(()),
        _ => Err(invalid(
            "the URL is invalid: expected an address such as https://example.com/events",
        )),
    }
}

fn check_bucket(url: &str) -> ApiResult<()> {
    let is_plain = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(['*', '?', '@']);
    match url.strip_prefix("s3://") {
        Some(path) if path.trim_end_matches('/').split('/').all(is_plain) => Ok(()),
        _ => Err(invalid(
            "the URL is invalid: expected s3://BUCKET or s3://BUCKET/FOLDER, without wildcards",
        )),
    }
}

fn check_parameters(parameters: &Parameters) -> ApiResult<()> {
    parameters
        .headers
        .iter()
        .try_for_each(|(name, value)| check_header(name, value))
}

fn check_header(name: &str, value: &str) -> ApiResult<()> {
    if HeaderName::try_from(name).is_ok() && HeaderValue::try_from(value).is_ok() {
        return Ok(());
    }
    Err(invalid(format!(
        "the header {name:?} has a name or a value that HTTP does not allow"
    )))
}
