//! Requests to a REST catalog: its configuration, the login, and the meaning of statuses.

use crate::settings::Settings;
use millstream_aws::{Environment, Signer, Unsigned, without_credentials};
use millstream_connect::Outgoing;
use millstream_lake::Error;
use millstream_sender::{Method, Request, Response, Url};
use millstream_types::{ErrorKind, with_causes};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Size limit of a response, which has all snapshots of a table.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

pub(crate) type Properties = HashMap<String, String>;

/// The client that all tables of a connector share.
pub(crate) struct Client {
    pub settings: Arc<Settings>,
    pub outgoing: Outgoing,
    signer: OnceCell<Signer>,
    config: OnceCell<Properties>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    defaults: Properties,
    overrides: Properties,
}

impl Client {
    pub fn new(settings: Arc<Settings>, outgoing: Outgoing) -> Self {
        Self {
            settings,
            outgoing,
            signer: OnceCell::new(),
            config: OnceCell::new(),
        }
    }

    /// Returns the properties that the catalog gives its clients.
    pub async fn config(&self) -> Result<&Properties, Error> {
        let request = || async {
            let mut url = self.url("config")?;
            if let Some(warehouse) = &self.settings.warehouse {
                url.query_pairs_mut().append_pair("warehouse", warehouse);
            }
            let read = self.send::<Config>(Method::GET, url, None).await;
            let mut config = read.map_err(|error| match error.kind() {
                ErrorKind::NotFound => failure(
                    ErrorKind::Invalid,
                    format!(
                        "{error}; check settings.url, which ends before /v1, and settings.warehouse"
                    ),
                ),
                _ => error,
            })?;
            config.defaults.extend(config.overrides);
            Ok(config.defaults)
        };
        self.config.get_or_try_init(request).await
    }

    /// Calls a path below the catalog's prefix: with POST if there is a body, otherwise with GET.
    /// The status 404 gives an error of the kind `NotFound`, and 409 one of the kind `Conflict`.
    pub async fn call<T: DeserializeOwned>(
        &self,
        path: &[&str],
        body: Option<Value>,
    ) -> Result<T, Error> {
        // The prefix is encoded already, and can have several segments.
        let prefix = self.config().await?.get("prefix");
        let mut url = self.url(prefix.map_or("", String::as_str))?;
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        let method = body.as_ref().map_or(Method::GET, |_| Method::POST);
        self.send(method, url, body).await
    }

    fn url(&self, path: &str) -> Result<Url, Error> {
        let base = self.settings.url.trim_end_matches('/');
        // Without a scheme, the password would count as the path, which messages show.
        let url = Url::parse(&format!("{base}/v1/{path}")).ok();
        url.filter(Url::has_host).ok_or_else(|| {
            let message = "settings.url: expected a URL that begins with http:// or https://";
            failure(ErrorKind::Invalid, message.to_owned())
        })
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        url: Url,
        body: Option<Value>,
    ) -> Result<T, Error> {
        let origin = url.origin().ascii_serialization();
        let call = format!("{method} {} of the catalog {origin}", url.path());
        let failed = |kind, reason: &dyn Display| failure(kind, format!("{call}: {reason}"));
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let request = self.request(method, url, body).await;
        let mut request = request.map_err(|error| failed(error.kind(), &error))?;
        let sender = &self.outgoing.sender;
        let mut secrets = None;
        if let Some(name) = &self.settings.connection {
            let stored = self.outgoing.connection(name);
            let (connection, its_secrets) =
                stored.map_err(|error| failed(ErrorKind::Invalid, &error))?;
            secrets = Some(its_secrets);
            let authorized = sender.authorize(&mut request, name, &connection).await;
            authorized.map_err(|error| failed(error.kind(), &error))?;
        }
        let sent = sender.send(request).await;
        let mut response = sent.map_err(|error| failed(error.kind(), &error))?;
        if !response.status().is_success() {
            let (kind, remedy) = classify(&response);
            let text = response.describe().await;
            let text = secrets.unwrap_or_default().mask_in(&text);
            return Err(failure(kind, format!("{call} {text}{remedy}")));
        }
        let body = response.body(RESPONSE_BYTES_MAX).await;
        let Some(body) = body.map_err(|error| failed(error.kind(), &error))? else {
            let reason = format!(
                "the response has more than {RESPONSE_BYTES_MAX} bytes; expire the table's snapshots"
            );
            return Err(failed(ErrorKind::Unavailable, &reason));
        };
        serde_json::from_slice(&body).map_err(|error| {
            let reason = format!("the response is not one of an Iceberg catalog ({error})");
            failed(ErrorKind::Unavailable, &reason)
        })
    }

    /// Creates a request with the bearer token or the signature of the settings.
    async fn request(&self, method: Method, url: Url, body: String) -> Result<Request, Error> {
        let refused = |error: millstream_sender::Error| failure(error.kind(), error.to_string());
        let sender = &self.outgoing.sender;
        let request = sender.request(method.clone(), url.clone(), TIMEOUT);
        let mut request = request.map_err(refused)?;
        let mut headers = vec![("content-type".to_owned(), "application/json".to_owned())];
        if let Some(service) = &self.settings.signing_name {
            let unsigned = Unsigned {
                method: method.as_str(),
                url: url.as_str(),
                headers: &[("content-type", "application/json")],
                body: body.as_bytes(),
            };
            let signer = self
                .signer
                .get_or_try_init(|| async { self.signer(service) });
            headers = signer.await?.sign(unsigned).await.map_err(|error| {
                let cause = without_credentials(&with_causes(&error));
                failure(ErrorKind::Unavailable, format!("no signature: {cause}"))
            })?;
        }
        if let Some(token) = &self.settings.bearer_token {
            headers.push(("authorization".to_owned(), format!("Bearer {token}")));
        }
        if self.settings.vended_credentials {
            let name = "x-iceberg-access-delegation";
            headers.push((name.to_owned(), "vended-credentials".to_owned()));
        }
        for (name, value) in headers {
            request.set_header(&name, &value).map_err(refused)?;
        }
        if !body.is_empty() {
            request.set_body(body.into());
        }
        Ok(request)
    }

    fn signer(&self, service: &str) -> Result<Signer, Error> {
        let invalid = |error: &dyn Display| failure(ErrorKind::Invalid, error.to_string());
        let all = self.settings.s3.options();
        let options = all.iter().map(|(name, value)| (*name, value.as_str()));
        let options = options.filter(|(name, _)| !["endpoint", "allow_http"].contains(name));
        let client = Environment::of_process().s3("unused", options);
        Signer::new(client.map_err(|error| invalid(&error))?, service)
            .map_err(|error| invalid(&error))
    }
}

pub(crate) const fn failure(kind: ErrorKind, message: String) -> Error {
    Error::Catalog { kind, message }
}

/// Returns the kind of a refusal, and the end of its message.
fn classify(response: &Response) -> (ErrorKind, &'static str) {
    match response.status().as_u16() {
        _ if response.is_temporary() || response.is_token_refused() => (ErrorKind::Unavailable, ""),
        // The specification's status for a token that has expired.
        419 => (ErrorKind::Unavailable, ""),
        401 | 403 => (
            ErrorKind::Unauthorized,
            "; check the login (connection, bearer_token or signing_name) and its rights in the catalog",
        ),
        404 => (ErrorKind::NotFound, ""),
        409 => (ErrorKind::Conflict, ""),
        _ => (ErrorKind::Invalid, ""),
    }
}
