//! Access to S3 or a folder: creates objects if they do not exist, and finds existing ones.

use crate::name::{Range, prefix};
use crate::settings::Settings;
use bytes::Bytes;
use futures::TryStreamExt;
use millstream_aws::{Environment, without_credentials};
use millstream_connect::OperatorError;
use millstream_runtime::{Disk, OpenMode};
use millstream_types::{ErrorKind, with_causes};
use object_store::aws::AmazonS3;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload, RetryConfig};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Number of retries within one request. Afterwards the task retries and reports the error in its
/// status.
const RETRIES_MAX: usize = 2;
/// Time after which a request is not retried any more.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// Parsed destination URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Location {
    /// A folder on the node.
    Folder(PathBuf),
    /// A bucket and a prefix for all keys.
    S3 { bucket: String, prefix: String },
}

impl Location {
    /// Parses a URL. The error says what was expected.
    pub fn parse(url: &str) -> Result<Self, String> {
        if let Some(path) = url.strip_prefix("file://") {
            let path = PathBuf::from(path);
            return if path.is_absolute() {
                Ok(Self::Folder(path))
            } else {
                Err("file:// and an absolute path".to_owned())
            };
        }
        let Some(rest) = url.strip_prefix("s3://") else {
            return Err("a URL that begins with s3:// or file://".to_owned());
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Err("s3:// and a bucket".to_owned());
        }
        Ok(Self::S3 {
            bucket: bucket.to_owned(),
            prefix: prefix.trim_matches('/').to_owned(),
        })
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Folder(folder) => write!(f, "file://{}", folder.display()),
            Self::S3 { bucket, .. } => write!(f, "s3://{bucket}"),
        }
    }
}

/// An open destination.
pub(crate) struct Destination {
    store: Arc<dyn ObjectStore>,
    location: Location,
    disk: Arc<dyn Disk>,
}

impl Destination {
    /// Opens the destination. A missing folder is created.
    pub async fn open(settings: &Settings, disk: Arc<dyn Disk>) -> Result<Self, OperatorError> {
        let location = Location::parse(&settings.url).map_err(|expected| {
            OperatorError::new(
                ErrorKind::Invalid,
                format!("settings.url: expected {expected}"),
            )
        })?;
        let store: Arc<dyn ObjectStore> = match &location {
            Location::Folder(folder) => {
                let failed = |error: String| {
                    OperatorError::new(
                        ErrorKind::Unavailable,
                        format!("could not use the folder {}: {error}", folder.display()),
                    )
                };
                disk.create_dir_all(folder)
                    .await
                    .map_err(|error| failed(error.to_string()))?;
                Arc::new(
                    LocalFileSystem::new_with_prefix(folder)
                        .map_err(|error| failed(error.to_string()))?,
                )
            }
            Location::S3 { bucket, .. } => Arc::new(s3(settings, bucket)?),
        };
        Ok(Self {
            store,
            location,
            disk,
        })
    }

    /// Creates an object. If one with this name exists, it is returned instead.
    pub async fn create(
        &self,
        folder: &str,
        name: &str,
        content: Bytes,
    ) -> Result<Option<Bytes>, OperatorError> {
        let path = self.path(folder, name);
        let options = PutOptions {
            mode: PutMode::Create,
            ..PutOptions::default()
        };
        let existing = match self
            .store
            .put_opts(&path, PutPayload::from_bytes(content), options)
            .await
        {
            Ok(_) => None,
            Err(object_store::Error::AlreadyExists { .. }) => Some(self.read(folder, name).await?),
            Err(error) => {
                return Err(explain(
                    &format!("could not write {path} to {}", self.location),
                    &error,
                ));
            }
        };
        self.sync(folder, name).await?;
        Ok(existing)
    }

    /// Reads an object.
    pub async fn read(&self, folder: &str, name: &str) -> Result<Bytes, OperatorError> {
        let path = self.path(folder, name);
        let read = async { self.store.get(&path).await?.bytes().await };
        read.await.map_err(|error| {
            explain(
                &format!("could not read {path} from {}", self.location),
                &error,
            )
        })
    }

    /// Lists the objects of a partition that start at an offset or later.
    pub async fn ranges_from(
        &self,
        folder: &str,
        partition: i32,
        first: i64,
        suffix: &str,
    ) -> Result<Vec<Range>, OperatorError> {
        let begin = prefix(partition, first);
        let of_partition = format!("{partition}-");
        let folder_path = self.path(folder, "");
        let listed: Vec<_> = self
            .store
            .list_with_offset(Some(&folder_path), &self.path(folder, &begin))
            .try_take_while(|object| {
                // S3 lists keys in order, so the search can stop early. A folder's listing is
                // unordered and is always read completely.
                let ours = object
                    .location
                    .filename()
                    .is_some_and(|name| name.starts_with(&of_partition));
                let go_on = ours || matches!(self.location, Location::Folder(_));
                async move { Ok(go_on) }
            })
            .try_collect()
            .await
            .map_err(|error| {
                explain(
                    &format!("could not list {folder_path} in {}", self.location),
                    &error,
                )
            })?;
        let names = listed.iter().filter_map(|object| {
            object
                .location
                .filename()
                .filter(|name| object.location == self.path(folder, name))
        });
        let ranges = names.filter_map(|name| Range::parse(name, suffix));
        Ok(ranges
            .filter(|range| range.partition == partition)
            .collect())
    }

    fn path(&self, folder: &str, name: &str) -> Path {
        let prefix = match &self.location {
            Location::Folder(_) => "",
            Location::S3 { prefix, .. } => prefix,
        };
        Path::from_iter(
            prefix
                .split('/')
                .chain(folder.split('/'))
                .chain([name])
                .filter(|part| !part.is_empty()),
        )
    }

    /// Syncs a file and its folder to disk, because its offsets are committed next.
    async fn sync(&self, folder: &str, name: &str) -> Result<(), OperatorError> {
        let Location::Folder(root) = &self.location else {
            return Ok(());
        };
        // The store percent-encodes some characters of a name.
        let path = root.join(self.path(folder, name).as_ref());
        let synced = async {
            self.disk.open(&path, OpenMode::Read).await?.sync().await?;
            for folder in path
                .ancestors()
                .skip(1)
                .take_while(|folder| folder.starts_with(root))
            {
                self.disk.sync_dir(folder).await?;
            }
            Ok::<(), std::io::Error>(())
        };
        synced.await.map_err(|error| {
            OperatorError::new(
                ErrorKind::Unavailable,
                format!("could not sync {}: {error}", path.display()),
            )
        })
    }
}

/// Opens a bucket. Without keys in the settings the client has the node's credentials, which is one
/// reason why this connector needs an administrator.
fn s3(settings: &Settings, bucket: &str) -> Result<AmazonS3, OperatorError> {
    let endpoint = settings.endpoint.as_deref();
    let is_plain = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
    let options = [
        ("endpoint", endpoint),
        ("allow_http", is_plain.then_some("true")),
        ("region", settings.region.as_deref()),
        ("access_key_id", settings.access_key_id.as_deref()),
        ("secret_access_key", settings.secret_access_key.as_deref()),
        ("session_token", settings.session_token.as_deref()),
    ];
    let retry = RetryConfig {
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    Environment::of_process()
        .s3(
            bucket,
            options.map(|(name, value)| (name, value.unwrap_or_default())),
        )
        .map_err(|error| OperatorError::new(ErrorKind::Invalid, error.to_string()))?
        .with_retry(retry)
        .build()
        .map_err(|error| explain("could not open the object store", &error))
}

fn explain(what: &str, error: &object_store::Error) -> OperatorError {
    use object_store::Error as Store;
    let (kind, next) = match error {
        Store::PermissionDenied { .. } | Store::Unauthenticated { .. } => (
            ErrorKind::Unauthorized,
            "; check the keys and the bucket's policy, then resume",
        ),
        Store::NotFound { .. } => (
            ErrorKind::Unavailable,
            "; create the bucket, and the connector continues",
        ),
        Store::InvalidPath { .. }
        | Store::NotSupported { .. }
        | Store::NotImplemented { .. }
        | Store::UnknownConfigurationKey { .. } => (ErrorKind::Invalid, "; correct the settings"),
        _ => (
            ErrorKind::Unavailable,
            "; the connector retries: check that the object store is reachable and permits this",
        ),
    };
    let cause = without_credentials(&with_causes(error));
    OperatorError::new(kind, format!("{what}: {cause}{next}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_a_folder_or_a_bucket() {
        assert_eq!(
            Location::parse("file:///a/b"),
            Ok(Location::Folder("/a/b".into()))
        );
        assert_eq!(
            Location::parse("s3://b"),
            Ok(Location::S3 {
                bucket: "b".into(),
                prefix: String::new()
            })
        );
        assert_eq!(
            Location::parse("s3://b/x/y/"),
            Ok(Location::S3 {
                bucket: "b".into(),
                prefix: "x/y".into()
            })
        );
        for url in ["file://a", "s3://", "gs://b", "/a"] {
            assert!(Location::parse(url).is_err(), "{url}");
        }
    }
}
