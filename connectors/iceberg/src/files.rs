//! The files of a table in S3, with the credentials that its catalog vends or those of the settings.

use crate::client::{Client, Properties, failure};
use bytes::Bytes;
use iceberg_catalog_rest::LoadTableResult;
use millstream_aws::{Environment, without_credentials};
use millstream_lake::Error;
use millstream_sender::{Method, Url};
use millstream_types::{ErrorKind, with_causes};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{ObjectStoreExt, RetryConfig};
use std::fmt::Display;
use std::time::Duration;

/// Retries within one request. Afterwards the task retries, and reports the error in its status.
const RETRIES_MAX: usize = 2;

/// The bucket of a table, and the options of its client. They contain secrets.
#[derive(PartialEq, Eq)]
pub(crate) struct Access {
    bucket: String,
    options: Vec<(&'static str, String)>,
}

impl Access {
    /// Chooses each option from the settings, the vended credentials, the table's configuration
    /// and the catalog's, in this order.
    pub fn of(
        client: &Client,
        catalog: &Properties,
        table: &LoadTableResult,
    ) -> Result<Self, Error> {
        let location = table.metadata.location();
        let (bucket, _) = split(location)?;
        let folder = format!("{location}/");
        let vended = (table.storage_credentials.iter().flatten())
            .filter(|credential| folder.starts_with(&credential.prefix))
            .max_by_key(|credential| credential.prefix.len());
        let sources = [
            vended.map(|one| &one.config),
            Some(&table.config),
            Some(catalog),
        ];
        let named = |name: &str| {
            sources
                .iter()
                .flatten()
                .find_map(|one| one.get(name).cloned())
        };
        let mut s3 = client.settings.s3.clone();
        s3.endpoint = s3.endpoint.or_else(|| named("s3.endpoint"));
        s3.region = (s3.region)
            .or_else(|| named("client.region"))
            .or_else(|| named("s3.region"));
        // The parts of a credential are valid only together.
        let has_keys = |one: &&&Properties| one.contains_key("s3.access-key-id");
        if s3.access_key_id.is_none()
            && let Some(source) = sources.iter().flatten().find(has_keys)
        {
            s3.access_key_id = source.get("s3.access-key-id").cloned();
            s3.secret_access_key = source.get("s3.secret-access-key").cloned();
            s3.session_token = source.get("s3.session-token").cloned();
        }
        if let Some((name, expected)) = s3.problem() {
            let message = format!("the {name} for {location} is invalid: expected {expected}");
            return Err(failure(ErrorKind::Invalid, message));
        }
        // The catalog must not direct the node to an address that rules cannot reach either.
        if let Ok(url) = Url::parse(s3.endpoint.as_deref().unwrap_or_default()) {
            let request = client
                .outgoing
                .sender
                .request(Method::GET, url, Duration::ZERO);
            request.map_err(|error| failure(error.kind(), format!("the S3 endpoint: {error}")))?;
        }
        Ok(Self {
            bucket: bucket.to_owned(),
            options: s3.options(),
        })
    }
}

pub(crate) struct Files {
    pub access: Access,
    store: AmazonS3,
}

impl Files {
    pub fn open(access: Access) -> Result<Self, Error> {
        let invalid = |error: &dyn Display| {
            let message = format!("could not open the bucket {}: {error}", access.bucket);
            failure(ErrorKind::Invalid, message)
        };
        let options = access
            .options
            .iter()
            .map(|(name, value)| (*name, value.as_str()));
        let builder = Environment::of_process().s3(&access.bucket, options);
        let retry = RetryConfig {
            max_retries: RETRIES_MAX,
            ..RetryConfig::default()
        };
        let built = builder
            .map_err(|error| invalid(&error))?
            .with_retry(retry)
            .build();
        let store = built.map_err(|error| invalid(&error))?;
        Ok(Self { access, store })
    }

    pub async fn get(&self, url: &str) -> Result<Bytes, Error> {
        let path = self.path(url)?;
        let read = async { self.store.get(&path).await?.bytes().await };
        read.await.map_err(|error| unavailable("read", url, &error))
    }

    pub async fn put(&self, url: &str, content: Bytes) -> Result<(), Error> {
        let written = self.store.put(&self.path(url)?, content.into()).await;
        written
            .map(drop)
            .map_err(|error| unavailable("write", url, &error))
    }

    fn path(&self, url: &str) -> Result<Path, Error> {
        let (bucket, key) = split(url)?;
        let path = Path::parse(key)
            .ok()
            .filter(|_| bucket == self.access.bucket);
        path.ok_or_else(|| {
            let message = format!(
                "{url} is not a file in the table's bucket {}",
                self.access.bucket
            );
            failure(ErrorKind::Invalid, message)
        })
    }
}

/// Returns the bucket and the key. Other schemes are refused: with `file://` a catalog could make
/// the node write to its own disk.
fn split(url: &str) -> Result<(&str, &str), Error> {
    if let Some(("s3" | "s3a" | "s3n", rest)) = url.split_once("://") {
        return Ok(rest.split_once('/').unwrap_or((rest, "")));
    }
    let message = format!(
        "the catalog keeps the table at {url}, but this sink writes only to s3://: choose a warehouse in S3 or in a service that is compatible with it"
    );
    Err(failure(ErrorKind::Invalid, message))
}

/// Even a refusal is retried, because the next attempt has new credentials from the catalog.
fn unavailable(verb: &str, url: &str, error: &object_store::Error) -> Error {
    let cause = without_credentials(&with_causes(error));
    let message = format!(
        "could not {verb} {url}: {cause}; check that the store is reachable, and that the catalog or the settings give credentials for it"
    );
    failure(ErrorKind::Unavailable, message)
}
