//! Prepared statements or portals of a session by name, with limits.

use crate::error::{Error, code};
use std::collections::HashMap;

/// Size limit of all entries.
const BYTES_MAX: usize = 16 << 20;

pub(super) struct Registry<T> {
    kind: &'static str,
    count_max: usize,
    unknown_code: &'static str,
    duplicate_code: &'static str,
    /// Entries with their sizes.
    entries: HashMap<String, (T, usize)>,
}

impl<T> Registry<T> {
    pub(super) fn new(
        kind: &'static str,
        count_max: usize,
        [unknown_code, duplicate_code]: [&'static str; 2],
    ) -> Self {
        Self {
            kind,
            count_max,
            unknown_code,
            duplicate_code,
            entries: HashMap::new(),
        }
    }

    /// Adds an entry. Only the unnamed entry can be replaced.
    pub(super) fn insert(&mut self, name: String, entry: T, bytes: usize) -> Result<(), Error> {
        let kind = self.kind;
        let bytes = bytes + name.len();
        if name.is_empty() {
            self.remove("");
        } else if self.entries.contains_key(&name) {
            return Err(Error::new(
                self.duplicate_code,
                format!("{kind} {name:?} already exists"),
            ));
        }
        if self.entries.len() >= self.count_max
            || self.entries.values().map(|(_, bytes)| bytes).sum::<usize>() + bytes > BYTES_MAX
        {
            let message = format!(
                "a session may have {} {kind}s of {BYTES_MAX} bytes together; close some",
                self.count_max
            );
            return Err(Error::new(code::LIMIT_EXCEEDED, message));
        }
        self.entries.insert(name, (entry, bytes));
        Ok(())
    }

    pub(super) fn get(&mut self, name: &str) -> Result<&mut T, Error> {
        let unknown = || {
            Error::new(
                self.unknown_code,
                format!("{} {name:?} does not exist", self.kind),
            )
        };
        self.entries
            .get_mut(name)
            .map(|(entry, _)| entry)
            .ok_or_else(unknown)
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.entries.remove(name);
    }

    pub(super) fn retain(&mut self, keeps: fn(&T) -> bool) {
        self.entries.retain(|_, (entry, _)| keeps(entry));
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }
}
