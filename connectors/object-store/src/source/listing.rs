//! Finds the objects to read. It always lists the whole prefix: a cursor by time would skip objects
//! of the same second, and a cursor by name would skip late ones.

use super::settings::Settings;
use crate::bucket::{Bucket, explain};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, future};
use glob::Pattern;
use millstream_connect::{Finding, OperatorError};
use millstream_types::ErrorKind;
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStoreExt};
use std::ops::Range;

/// Endings of the names that tools give to incomplete files.
const TEMPORARY: [&str; 6] = [
    ".tmp",
    ".temp",
    ".part",
    ".partial",
    ".inprogress",
    "._COPYING_",
];
/// Number of objects that a probe looks at.
const PROBED_OBJECTS: usize = 1000;

/// One version of an object.
pub(super) struct Listed {
    pub path: Path,
    pub etag: String,
    pub bytes: u64,
}

impl Listed {
    /// Reads a range of this version. The error for another version is `Precondition`.
    pub async fn fetch(&self, bucket: &Bucket, range: Range<u64>) -> object_store::Result<Bytes> {
        let options = GetOptions {
            if_match: Some(self.etag.clone()),
            range: Some(range.into()),
            ..GetOptions::default()
        };
        let result = bucket.get(&self.path, options).await?;
        // Some stores ignore `If-Match`, and Azure lists ETags without their quotes.
        let is_same = |etag: &str| etag.trim_matches('"') == self.etag.trim_matches('"');
        if result.meta.size != self.bytes || !result.meta.e_tag.as_deref().is_none_or(is_same) {
            return Err(object_store::Error::Precondition {
                path: self.path.to_string(),
                source: "its ETag or size differs from that in the listing".into(),
            });
        }
        result.bytes().await
    }
}

/// Returns all objects that the settings choose, in the order of their names.
pub(super) async fn list(
    bucket: &Bucket,
    settings: &Settings,
) -> Result<Vec<Listed>, OperatorError> {
    let limit = settings.objects_max;
    let objects = chosen(bucket, settings, usize::MAX).take(limit + 1);
    let mut objects: Vec<Listed> = objects.try_collect().await?;
    if objects.len() > limit {
        let message = format!(
            "{} has more than {limit} objects (objects_max): delete those that were read, for example with a lifecycle rule, choose fewer with `url` or `pattern`, or raise the limit, and resume",
            settings.address.url
        );
        return Err(OperatorError::new(ErrorKind::Invalid, message));
    }
    objects.sort_unstable_by(|one, other| one.path.cmp(&other.path));
    Ok(objects)
}

/// Lists the first objects, and reads a byte of one.
pub(super) async fn probe(
    bucket: &Bucket,
    settings: &Settings,
) -> Result<Vec<Finding>, OperatorError> {
    let objects: Vec<Listed> = chosen(bucket, settings, PROBED_OBJECTS)
        .try_collect()
        .await?;
    let url = &settings.address.url;
    let Some(first) = objects.first() else {
        let prefix = bucket.location.prefix();
        if let Some(name) = prefix.filename()
            && bucket
                .store
                .head(&prefix)
                .await
                .is_ok_and(|object| object.size > 0)
        {
            return Ok(vec![Finding::error(format!(
                "{url} is an object, expected a prefix: remove its name from `url`, and set `pattern` to {name:?}"
            ))]);
        }
        return Ok(vec![Finding::warning(format!(
            "the first page of {url} has no object to read yet. Check `url` and `pattern`; empty objects, names that begin with _ or ., and endings such as .tmp are left out"
        ))]);
    };
    if let Err(error) = first.fetch(bucket, 0..1).await {
        let what = format!("could not read {}", bucket.url_of(&first.path));
        return Err(explain(&what, &error));
    }
    let unknown = objects.iter().find_map(|object| {
        let reason = settings.format_of(object.path.as_ref()).err()?;
        Some(Finding::warning(format!(
            "{}: {reason}",
            bucket.url_of(&object.path)
        )))
    });
    Ok(Vec::from_iter(unknown))
}

/// Returns the objects that the settings choose among the first `count`.
fn chosen<'a>(
    bucket: &'a Bucket,
    settings: &Settings,
    count: usize,
) -> BoxStream<'a, Result<Listed, OperatorError>> {
    let prefix = bucket.location.prefix();
    let pattern = settings
        .pattern
        .as_deref()
        .and_then(|text| Pattern::new(text).ok());
    let all = bucket.store.list(Some(&prefix)).take(count);
    let choose = move |listed: object_store::Result<ObjectMeta>| {
        let object = listed.map_err(|error| bucket.listing_error(&error))?;
        let key: &str = object.location.as_ref();
        let start: &str = prefix.as_ref();
        let name = key
            .strip_prefix(start)
            .unwrap_or(key)
            .trim_start_matches('/');
        // Folder markers are empty.
        if object.size == 0
            || is_hidden(name)
            || pattern.as_ref().is_some_and(|one| !one.matches(name))
        {
            return Ok(None);
        }
        let Some(etag) = object.e_tag else {
            let message = format!(
                "the store lists {} without an ETag, which the connector needs to tell its versions apart",
                bucket.url_of(&object.location)
            );
            return Err(OperatorError::new(ErrorKind::Invalid, message));
        };
        Ok(Some(Listed {
            path: object.location,
            etag,
            bytes: object.size,
        }))
    };
    all.filter_map(move |listed| future::ready(choose(listed).transpose()))
        .boxed()
}

/// Returns whether a name is hidden or temporary by the conventions of Hadoop and Spark, in which a
/// folder such as `_day=1` is a partition.
fn is_hidden(name: &str) -> bool {
    let hides = |part: &str| part.starts_with('.') || part.starts_with('_') && !part.contains('=');
    name.split('/').any(hides) || TEMPORARY.iter().any(|ending| name.ends_with(ending))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_and_incomplete_files_are_hidden() {
        for name in [
            "_SUCCESS",
            "d/_temporary/0/a.csv",
            "d/.a.csv.crc",
            "a.csv.tmp",
        ] {
            assert!(is_hidden(name), "{name}");
        }
        for name in ["a.csv", "_day=1/a_b.csv", "tmp/a.tmp.csv"] {
            assert!(!is_hidden(name), "{name}");
        }
    }
}
