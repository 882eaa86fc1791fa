//! The progress in each object that the source has read, and its stored form.

use millstream_connector_file::Place;
use millstream_record::Columns;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{HashMap, HashSet};

/// Number of deleted objects above which all of them are forgotten. Until then an object that
/// returns, or that one listing has missed, is not read again.
const DELETED_MAX: usize = 10_000;

/// Progress in one object. Stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub etag: String,
    /// Start of the unread rows, unless the object is finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest: Option<Place>,
    pub written: Tally,
    /// Checksum of the settings, if the object was refused. Other settings try it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_with: Option<u32>,
}

/// Number and digest of the first records of an object, which recognize them in a new version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tally {
    pub rows: u64,
    digest: u64,
}

/// Progress by the URL of each object.
#[derive(Default)]
pub(super) struct KnownObjects {
    all: HashMap<String, Progress>,
    /// Changes that no batch has stored yet.
    pub changes: Columns,
}

impl Progress {
    pub fn is_finished(&self, etag: &str, settings: u32) -> bool {
        self.etag == etag
            && self.rest.is_none()
            && self.refused_with.is_none_or(|old| old == settings)
    }
}

impl Tally {
    /// Adds the first `count` records.
    pub fn add(&mut self, records: &Columns, count: usize) {
        for value in records.values.iter().take(count) {
            let sum = u64::from(checksum(value.unwrap_or_default()));
            self.digest = (self.digest.rotate_left(5) ^ sum).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            self.rows += 1;
        }
    }
}

impl KnownObjects {
    /// Applies stored changes.
    pub fn replay(&mut self, changes: &Columns) -> serde_json::Result<()> {
        for (key, value) in changes.keys.iter().zip(changes.values.iter()) {
            let url = String::from_utf8_lossy(key.unwrap_or_default()).into_owned();
            match value {
                Some(value) => self.all.insert(url, serde_json::from_slice(value)?),
                None => self.all.remove(&url),
            };
        }
        Ok(())
    }

    pub fn get(&self, url: &str) -> Option<&Progress> {
        self.all.get(url)
    }

    pub fn set(&mut self, url: String, progress: Progress) {
        if self.all.get(&url) != Some(&progress) {
            let value = json!(progress).to_string();
            self.changes
                .push(-1, Some(url.as_bytes()), Some(value.as_bytes()), []);
            self.all.insert(url, progress);
        }
    }

    /// Forgets the objects that a complete listing lacks, if there are too many.
    pub fn prune(&mut self, listed: impl Iterator<Item = String> + Clone) {
        let present = listed.clone().filter(|url| self.all.contains_key(url));
        if self.all.len().saturating_sub(present.count()) > DELETED_MAX {
            self.keep_only(&listed.collect());
        }
    }

    pub fn keep_only(&mut self, urls: &HashSet<String>) {
        for (url, _) in self.all.extract_if(|url, _| !urls.contains(url)) {
            self.changes.push(-1, Some(url.as_bytes()), None, []);
        }
    }
}

pub(super) fn checksum(bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_objects_are_forgotten_only_above_the_limit() {
        let urls = |count: usize| (0..count).map(|at| at.to_string());
        let mut known = KnownObjects::default();
        urls(DELETED_MAX + 3).for_each(|url| known.set(url, Progress::default()));
        known.prune(urls(3));
        assert_eq!(known.all.len(), DELETED_MAX + 3);
        known.prune(urls(2));
        let mut restored = KnownObjects::default();
        restored.replay(&known.changes).unwrap();
        assert_eq!(restored.all, known.all);
        assert!(known.all.len() == 2 && urls(2).all(|url| known.get(&url).is_some()));
    }
}
