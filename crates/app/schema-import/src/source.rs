//! Reads a registry with Confluent's HTTP API.

use futures::{StreamExt as _, TryStreamExt as _};
use millstream_schema::Reference;
use millstream_task::Error;
use millstream_types::{ErrorKind, with_causes};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Certificate, Client, RequestBuilder, Response, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

/// Number of subjects that are read at a time.
const PARALLEL_SUBJECTS: usize = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Attempts for a request that the registry throttles, a second apart.
const ATTEMPTS_MAX: usize = 30;
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const SEGMENT_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Subject, number, and whether the version is soft-deleted.
pub(crate) type VersionKey = (String, i32, bool);

/// Address and login of a registry.
#[derive(Default)]
pub struct Address {
    /// URL, which may have `user:password@`.
    pub url: String,
    pub user: Option<String>,
    pub password: Option<String>,
    pub token: Option<String>,
    /// Trusted authorities in PEM format. Without the file, those of the system are trusted.
    pub ca_file: Option<PathBuf>,
}

/// A version of a subject, as one registry returns it and the other takes it.
#[derive(Serialize, Deserialize)]
pub struct Version {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub references: Option<Vec<Reference>>,
    #[serde(default)]
    pub deleted: bool,
    #[serde(flatten)]
    pub content: BTreeMap<String, Value>,
}

/// The other registry. Its errors are `Unauthorized` for a refused login, and otherwise
/// `Unavailable`.
pub struct Source {
    address: Address,
    /// URL without its login, for messages.
    shown: String,
    client: Client,
}

impl Source {
    /// Creates the client without connecting.
    ///
    /// # Errors
    /// `Invalid` for the URL or the file.
    pub fn new(address: Address) -> Result<Self, Error> {
        let invalid = |message: String| Error::new(ErrorKind::Invalid, message);
        let url = Url::parse(&address.url).ok();
        let url = url.filter(|url| ["http", "https"].contains(&url.scheme()));
        let url = url.ok_or_else(|| {
            invalid("the address of the registry is no URL: expected http://HOST:PORT or https://HOST:PORT".to_owned())
        })?;
        let mut builder = Client::builder()
            .no_proxy()
            .timeout(REQUEST_TIMEOUT)
            .tls_built_in_root_certs(url.scheme() == "https" && address.ca_file.is_none());
        if let Some(path) = &address.ca_file {
            let unusable =
                |reason: &str| invalid(format!("can't use {}: {reason}", path.display()));
            let pem = std::fs::read(path).map_err(|error| unusable(&error.to_string()))?;
            let found = Certificate::from_pem_bundle(&pem).unwrap_or_default();
            if found.is_empty() {
                return Err(unusable("expected certificates in PEM format"));
            }
            for certificate in found {
                builder = builder.add_root_certificate(certificate);
            }
        }
        let client = builder
            .build()
            .map_err(|error| invalid(format!("can't set up TLS: {}", with_causes(&error))))?;
        let origin = url.origin().ascii_serialization();
        Ok(Self {
            shown: origin + url.path().trim_end_matches('/'),
            address,
            client,
        })
    }

    /// Replaces the HTTP client, for example by one with a client certificate.
    #[must_use]
    pub fn with_client(self, client: Client) -> Self {
        Self { client, ..self }
    }

    /// Lists the subjects, including soft-deleted ones.
    ///
    /// # Errors
    /// See [`Source`].
    pub async fn subjects(&self) -> Result<Vec<String>, Error> {
        self.get("/subjects?deleted=true").await
    }

    /// Reads all versions of the subjects, in the order for an import. Deleted ones count, because
    /// records still use them.
    ///
    /// # Errors
    /// See [`Source`].
    pub async fn versions(&self, subjects: &[String]) -> Result<Vec<Version>, Error> {
        self.versions_except(subjects, &BTreeSet::new()).await
    }

    /// Reads the compatibility levels that are set, by subject. `None` has the global one.
    ///
    /// # Errors
    /// See [`Source`].
    pub async fn levels(
        &self,
        subjects: &[String],
    ) -> Result<Vec<(Option<String>, String)>, Error> {
        let mut reads = vec![self.level(None)];
        reads.extend(subjects.iter().map(|subject| self.level(Some(subject))));
        let levels = futures::stream::iter(reads).buffered(PARALLEL_SUBJECTS);
        let levels: Vec<_> = levels.try_collect().await?;
        Ok(levels.into_iter().flatten().collect())
    }

    pub(crate) async fn versions_except(
        &self,
        subjects: &[String],
        known: &BTreeSet<VersionKey>,
    ) -> Result<Vec<Version>, Error> {
        let reads = Vec::from_iter(subjects.iter().map(|one| self.versions_of(one, known)));
        let versions = futures::stream::iter(reads).buffered(PARALLEL_SUBJECTS);
        Ok(in_order(versions.try_concat().await?))
    }

    pub(crate) async fn has_id(&self, id: i32) -> Result<bool, Error> {
        let found: Option<Value> = self.find(&format!("/schemas/ids/{id}")).await?;
        Ok(found.is_some())
    }

    async fn level(
        &self,
        subject: Option<&String>,
    ) -> Result<Option<(Option<String>, String)>, Error> {
        let path = subject.map_or_else(
            || "/config".to_owned(),
            |one| format!("/config/{}", segment(one)),
        );
        let config: Value = self.find(&path).await?.unwrap_or_default();
        let level = config["compatibilityLevel"].as_str();
        Ok(level.map(|level| (subject.cloned(), level.to_owned())))
    }

    async fn versions_of(
        &self,
        subject: &str,
        known: &BTreeSet<VersionKey>,
    ) -> Result<Vec<Version>, Error> {
        let path = format!("/subjects/{}/versions", segment(subject));
        let all: Vec<i32> = self.get(&format!("{path}?deleted=true")).await?;
        let live: Vec<i32> = self.find(&path).await?.unwrap_or_default();
        let mut versions = Vec::new();
        for number in all {
            let deleted = !live.contains(&number);
            if !known.contains(&(subject.to_owned(), number, deleted)) {
                let version: Version = self.get(&format!("{path}/{number}?deleted=true")).await?;
                versions.push(Version { deleted, ..version });
            }
        }
        Ok(versions)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let found = self.find(path).await?;
        found.ok_or_else(|| self.error(path, "it is not found, so this may be no schema registry"))
    }

    async fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        for _ in 0..ATTEMPTS_MAX {
            let response = self.request(path).send().await;
            let response = response.map_err(|error| self.error(path, &reason(error)))?;
            match response.status() {
                StatusCode::NOT_FOUND => return Ok(None),
                StatusCode::TOO_MANY_REQUESTS => tokio::time::sleep(Duration::from_secs(1)).await,
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                    let message = self.error(path, "access is denied").message;
                    return Err(Error::new(ErrorKind::Unauthorized, message));
                }
                _ => {
                    let body = json(response).await;
                    return body.map(Some).map_err(|reason| self.error(path, &reason));
                }
            }
        }
        Err(self.error(path, "the registry throttles requests"))
    }

    fn request(&self, path: &str) -> RequestBuilder {
        let Address {
            url,
            user,
            password,
            token,
            ..
        } = &self.address;
        let request = self
            .client
            .get(format!("{}{path}", url.trim_end_matches('/')));
        match (token, user) {
            (Some(token), _) => request.bearer_auth(token),
            (None, Some(user)) => request.basic_auth(user, password.as_ref()),
            (None, None) => request,
        }
    }

    fn error(&self, path: &str, reason: &str) -> Error {
        let message = format!("can't read {}{path}: {reason}", self.shown);
        Error::new(ErrorKind::Unavailable, message)
    }
}

fn segment(subject: &str) -> String {
    utf8_percent_encode(subject, SEGMENT_ESCAPES).to_string()
}

fn reason(error: reqwest::Error) -> String {
    with_causes(&error.without_url())
}

async fn json<T: DeserializeOwned>(response: Response) -> Result<T, String> {
    let mut response = response.error_for_status().map_err(reason)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(reason)? {
        body.extend_from_slice(&chunk);
        if body.len() > RESPONSE_BYTES_MAX {
            return Err(format!(
                "the answer has more than {RESPONSE_BYTES_MAX} bytes"
            ));
        }
    }
    serde_json::from_slice(&body).map_err(|error| format!("the answer is malformed: {error}"))
}

/// Orders each version after those that it references. Otherwise the highest id comes first, so that
/// a client that registers meanwhile gets an id above all imported ones.
fn in_order(mut versions: Vec<Version>) -> Vec<Version> {
    enum Step {
        Visit((String, i32)),
        Emit(Version),
    }
    versions.sort_by_key(|version| version.id);
    let key = |version: &Version| (version.subject.clone(), version.version);
    let mut steps = Vec::from_iter(versions.iter().map(|version| Step::Visit(key(version))));
    let mut waiting = BTreeMap::from_iter(versions.into_iter().map(|one| (key(&one), one)));
    let mut ordered = Vec::new();
    while let Some(step) = steps.pop() {
        match step {
            Step::Emit(version) => ordered.push(version),
            Step::Visit(key) => {
                if let Some(version) = waiting.remove(&key) {
                    let references = version.references.clone().into_iter().flatten();
                    steps.push(Step::Emit(version));
                    steps.extend(references.map(|one| Step::Visit((one.subject, one.version))));
                }
            }
        }
    }
    ordered
}
