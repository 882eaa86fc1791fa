//! The objects of `read_parquet`. Only the keys of a stored connection reach them: the clients take
//! nothing from the node's options or environment.

use crate::{Access, Error, Right};
use bytes::Bytes;
use futures::TryStreamExt;
use millstream_aws::without_credentials;
use millstream_schema::is_hidden_file;
use millstream_types::{ErrorKind, with_causes};
use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const SCHEME: &str = "s3://";
/// S3's limit for the name of an object, with room for the bucket.
const URL_BYTES_MAX: usize = 1_100;
const OBJECTS_LISTED_MAX: usize = 100_000;
const RETRIES_MAX: usize = 3;
const RETRY_TIME_MAX: Duration = Duration::from_secs(20);
/// Start of the names of a cluster's own folders. Its backup has secrets, and its tables have rows that
/// need the right to read their topics.
const RESERVED: &str = "millstream=";

/// Port to the stored connections to S3.
pub trait BucketConnections: Send + Sync + 'static {
    /// Returns the name and the URL of each connection.
    fn urls(&self) -> Vec<(String, String)>;

    /// Returns the keys of a connection.
    ///
    /// # Errors
    /// The connection is gone, or a secret cannot be resolved.
    fn keys(&self, name: &str) -> Result<BucketKeys, Error>;
}

/// Settings of an S3 client. The type has no `Debug`, so that it cannot reach a log.
#[derive(Clone, PartialEq, Eq)]
pub struct BucketKeys {
    pub access_key_id: String,
    pub secret_access_key: String,
    pub region: Option<String>,
    pub endpoint: Option<String>,
}

#[derive(Default)]
pub(crate) struct Buckets {
    pub(crate) connections: OnceLock<Arc<dyn BucketConnections>>,
    /// Clients by connection. Each keeps its sockets open.
    clients: Mutex<HashMap<String, (BucketKeys, Bucket)>>,
}

#[derive(Clone)]
pub(crate) struct Bucket {
    pub(crate) connection: String,
    name: String,
    store: Arc<dyn ObjectStore>,
}

impl Buckets {
    /// Returns the objects that match a URL, sorted by name.
    pub(crate) async fn list(
        &self,
        url: &str,
        access: Option<Arc<dyn Access>>,
    ) -> Result<(Bucket, Vec<ObjectMeta>), Error> {
        let segments = segments(url)?;
        let bucket = self.open(url, &segments, access.as_deref())?;
        let objects = bucket.list(url, &segments[1..]).await?;
        if objects.is_empty() {
            return Err(Error::Service {
                kind: ErrorKind::NotFound,
                message: format!(
                    "no object matches {url}; `*` stands for a part of a name, and `**` for any folders, as in s3://bucket/**/*.parquet"
                ),
            });
        }
        Ok((bucket, objects))
    }

    /// Returns the client of the narrowest connection above a URL that the caller may use.
    fn open(
        &self,
        url: &str,
        wanted: &[&str],
        access: Option<&dyn Access>,
    ) -> Result<Bucket, Error> {
        let port = self.connections.get();
        let all = port.map(|port| port.urls()).unwrap_or_default();
        let covers = |prefix: &str| segments(prefix).is_ok_and(|one| covers(&one, wanted));
        let may = |right, name: &str| access.is_none_or(|access| access.may(right, name));
        let found = all
            .iter()
            .filter(|(name, prefix)| covers(prefix) && may(Right::Describe, name))
            .max_by_key(|(name, prefix)| (may(Right::Read, name), prefix.len()));
        let Some((port, (name, _))) = port.zip(found) else {
            if let Some((access, (hidden, _))) = access.zip(all.iter().find(|one| covers(&one.1))) {
                // This audits the refusal. Its error would reveal the name.
                let _ = access.require(Right::Describe, hidden);
            }
            return Err(Error::Service {
                kind: ErrorKind::Unauthorized,
                message: format!(
                    "{url} is not below the URL of a connection that you may use; an administrator creates one with `millstream connection create NAME --s3 s3://{} --access-key-id ID`, and you need the right to read a topic of that name",
                    wanted[0]
                ),
            });
        };
        access.map_or(Ok(()), |access| access.require(Right::Read, name))?;
        let keys = port.keys(name)?;
        let mut clients = self.clients.lock();
        clients.retain(|known, _| all.iter().any(|(name, _)| name == known));
        match clients.get(name) {
            Some((known, bucket)) if *known == keys && bucket.name == wanted[0] => {
                Ok(bucket.clone())
            }
            _ => {
                let bucket = Bucket::new(name, wanted[0], &keys)?;
                clients.insert(name.clone(), (keys, bucket.clone()));
                Ok(bucket)
            }
        }
    }
}

impl Bucket {
    pub(crate) fn url_of(&self, object: &Path) -> String {
        format!("{SCHEME}{}/{object}", self.name)
    }

    /// Reads a range of an object, unless the object has changed since it was listed.
    pub(crate) async fn read(
        &self,
        object: &ObjectMeta,
        range: Range<u64>,
    ) -> Result<Bytes, Error> {
        let options = GetOptions::new()
            .with_if_match(object.e_tag.clone())
            .with_range(Some(range));
        let read = async {
            let found = self.store.get_opts(&object.location, options).await?;
            found.bytes().await
        };
        read.await
            .map_err(|error| self.failed(&self.url_of(&object.location), &error))
    }

    fn new(connection: &str, name: &str, keys: &BucketKeys) -> Result<Self, Error> {
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_access_key_id(&keys.access_key_id)
            .with_secret_access_key(&keys.secret_access_key)
            .with_retry(RetryConfig {
                max_retries: RETRIES_MAX,
                retry_timeout: RETRY_TIME_MAX,
                ..RetryConfig::default()
            });
        if let Some(region) = &keys.region {
            builder = builder.with_region(region);
        }
        if let Some(endpoint) = &keys.endpoint {
            builder = builder.with_endpoint(endpoint).with_allow_http(true);
        }
        let store = builder.build().map_err(|error| Error::Invalid {
            reason: format!("the connection {connection:?} can't be used: {error}; replace it"),
        })?;
        Ok(Self {
            connection: connection.to_owned(),
            name: name.to_owned(),
            store: Arc::new(store),
        })
    }

    async fn list(&self, url: &str, pattern: &[&str]) -> Result<Vec<ObjectMeta>, Error> {
        let failed = |error| self.failed(url, &error);
        let fixed = pattern.iter().take_while(|one| !is_pattern(one)).count();
        let prefix = Path::parse(pattern[..fixed].join("/")).map_err(|error| Error::Invalid {
            reason: format!("{url} is not a valid URL: {error}"),
        })?;
        if fixed == pattern.len() {
            return match self.store.head(&prefix).await {
                Ok(object) if fixed > 0 => Ok(vec![object]),
                Ok(_) | Err(object_store::Error::NotFound { .. }) => Ok(Vec::new()),
                Err(error) => Err(failed(error)),
            };
        }
        let mut listing = self.store.list(Some(&prefix));
        let mut objects = Vec::new();
        for _ in 0..=OBJECTS_LISTED_MAX {
            let Some(object) = listing.try_next().await.map_err(failed)? else {
                objects.sort_by(|a: &ObjectMeta, b| a.location.cmp(&b.location));
                return Ok(objects);
            };
            if object.size > 0 && matches(pattern, object.location.as_ref()) {
                objects.push(object);
            }
        }
        Err(Error::Invalid {
            reason: format!(
                "{} has more than {OBJECTS_LISTED_MAX} objects; name a folder below it before the first wildcard",
                self.url_of(&prefix)
            ),
        })
    }

    fn failed(&self, url: &str, error: &object_store::Error) -> Error {
        use object_store::Error::{NotFound, Precondition};
        let message = match error {
            NotFound { .. } | Precondition { .. } => {
                format!(
                    "{url} was deleted or replaced while the query read it; run the query again"
                )
            }
            _ => format!(
                "{url} can't be read: {}; check the store, and the keys, region and endpoint of the connection {:?}",
                without_credentials(&with_causes(error)),
                self.connection
            ),
        };
        Error::Service {
            kind: ErrorKind::Unavailable,
            message,
        }
    }
}

/// Returns the bucket of a URL, followed by the segments of its path.
fn segments(url: &str) -> Result<Vec<&str>, Error> {
    let invalid = |problem: &str| Error::Invalid {
        reason: format!(
            "read_parquet can't read {url:.200}: {problem}; expected a URL such as s3://bucket/folder/*.parquet"
        ),
    };
    let rest = url.strip_prefix(SCHEME);
    let rest = rest.ok_or_else(|| invalid("it reads only from S3, through a connection"))?;
    let segments: Vec<&str> = rest.trim_end_matches('/').split('/').collect();
    if url.len() > URL_BYTES_MAX {
        Err(invalid("it is too long"))
    } else if segments.iter().any(|one| matches!(*one, "" | "." | "..")) {
        Err(invalid("a part of it is empty, `.` or `..`"))
    } else if segments.iter().copied().any(is_reserved) {
        Err(invalid(
            "the folder is private to a cluster, and SQL reads a table by the name of its topic",
        ))
    } else {
        Ok(segments)
    }
}

/// Returns whether all objects that `wanted` can match are below `prefix`.
fn covers(prefix: &[&str], wanted: &[&str]) -> bool {
    wanted.starts_with(prefix) && !prefix.iter().any(|one| is_pattern(one))
}

fn is_reserved(segment: &str) -> bool {
    segment.starts_with(RESERVED)
}

fn is_pattern(segment: &str) -> bool {
    segment.contains(['*', '?'])
}

fn matches(pattern: &[&str], object: &str) -> bool {
    let segments: Vec<&str> = object.split('/').collect();
    let segment_matches = |pattern: &&str, segment: &&str| {
        let [pattern, segment] = [pattern, segment].map(|text| Vec::from_iter(text.chars()));
        glob(&pattern, &segment, &'*', |a, b| a == b || *a == '?')
    };
    // Only a pattern that is hidden itself matches a name such as `_SUCCESS`.
    let is_left_out = |segment: &&str| {
        let names_it = |part: &&str| is_hidden_file(part) && segment_matches(part, segment);
        is_reserved(segment) || is_hidden_file(segment) && !pattern.iter().any(names_it)
    };
    !segments.iter().any(is_left_out) && glob(pattern, &segments, &"**", segment_matches)
}

/// Matches `text` against a pattern in which `star` stands for any number of items. It returns only
/// to the last star, so the time is at most the product of the lengths.
fn glob<T: PartialEq>(pattern: &[T], text: &[T], star: &T, fits: impl Fn(&T, &T) -> bool) -> bool {
    let mut at = 0;
    let mut read = 0;
    let mut retry = None;
    while read < text.len() {
        (at, read) = match (pattern.get(at), &mut retry) {
            (Some(item), retry) if item == star => *retry.insert((at + 1, read)),
            (Some(item), _) if fits(item, &text[read]) => (at + 1, read + 1),
            (_, Some(retry)) => {
                retry.1 += 1;
                *retry
            }
            (_, None) => return false,
        };
    }
    pattern[at..].iter().all(|item| item == star)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_objects_but_no_private_folder() {
        for (pattern, object, expected) in [
            ("a/*.parquet", "a/1.parquet", true),
            ("a/*.parquet", "a/b/1.parquet", false),
            ("a/*.parquet", "a/1.parquet.crc", false),
            ("a/**/*.parquet", "a/1.parquet", true),
            ("a/**/*.parquet", "a/b/c/1.parquet", true),
            ("a/day=?/*x*", "a/day=é/axxb", true),
            ("a/day=?/*", "a/day=10/x", false),
            ("**", "p/millstream=tables/t/1.parquet", false),
            ("**", "p/millstream=cluster/checkpoints/7.json", false),
            ("p/*/*/*", "p/millstream=cluster/checkpoints/7.json", false),
        ] {
            let segments = Vec::from_iter(pattern.split('/'));
            assert_eq!(matches(&segments, object), expected, "{pattern} {object}");
        }
    }

    /// Two connections, and a caller who may describe all names and read this one.
    struct Reader(&'static str);

    impl BucketConnections for Reader {
        fn urls(&self) -> Vec<(String, String)> {
            let all = [("wide", "s3://b"), ("narrow", "s3://b/in")];
            all.map(|(name, url)| (name.into(), url.into())).into()
        }

        fn keys(&self, name: &str) -> Result<BucketKeys, Error> {
            let reason = format!("keys of {name}");
            Err(Error::Invalid { reason })
        }
    }

    impl Access for Reader {
        fn may(&self, right: Right, name: &str) -> bool {
            right == Right::Describe || name == self.0
        }

        fn require(&self, right: Right, name: &str) -> Result<(), Error> {
            let reason = format!("denied {name}");
            let refusal = Error::Invalid { reason };
            self.may(right, name).then_some(()).ok_or(refusal)
        }

        fn claimant(&self) -> Option<millstream_runtime::Claimant> {
            None
        }

        fn visible(&self, _: crate::SystemTable, row: Row) -> Option<Row> {
            Some(row)
        }
    }

    type Row = serde_json::Map<String, serde_json::Value>;

    #[test]
    fn a_caller_gets_only_the_keys_of_a_connection_that_it_may_read() {
        let buckets = Buckets::default();
        buckets.connections.get_or_init(|| Arc::new(Reader("")));
        for (readable, url, expected) in [
            ("narrow", "s3://b/in/1", "keys of narrow"),
            ("wide", "s3://b/in/1", "keys of wide"),
            ("narrow", "s3://b/out/1", "denied wide"),
            ("wide", "s3://c/in/1", "is not below the URL"),
        ] {
            let opened = buckets.open(url, &segments(url).unwrap(), Some(&Reader(readable)));
            let message = opened.err().unwrap().to_string();
            assert!(message.contains(expected), "{readable} {url}: {message}");
        }
    }

    #[test]
    fn a_url_cannot_leave_its_connection() {
        let prefix = segments("s3://b/in/").unwrap();
        for (url, expected) in [
            ("s3://b/in/*.parquet", true),
            ("s3://b/in/a/b.parquet", true),
            ("s3://b/inner/a.parquet", false),
            ("s3://b/*/a.parquet", false),
            ("s3://bb/in/a.parquet", false),
            ("s3://b/in/../out/a.parquet", false),
            ("s3://b/in/millstream=cluster/checkpoints/7.json", false),
            ("/etc/passwd", false),
            ("file:///b/in/a.parquet", false),
        ] {
            let is_covered = segments(url).is_ok_and(|wanted| covers(&prefix, &wanted));
            assert_eq!(is_covered, expected, "{url}");
        }
    }
}
