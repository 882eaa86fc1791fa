//! The state of a stand-in: numbers by name, each with its own entry in the changelog.

use millstream_task::StateSink;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Entries {
    pub current: BTreeMap<String, i64>,
    committed: BTreeMap<String, i64>,
}

impl Entries {
    pub fn get(&self, name: &str) -> i64 {
        self.current.get(name).copied().unwrap_or(0)
    }

    pub fn increment(&mut self, name: &str) {
        *self.current.entry(name.to_owned()).or_default() += 1;
    }

    pub fn raise(&mut self, name: &str, to: i64) {
        self.current.insert(name.to_owned(), self.get(name).max(to));
    }

    pub fn restore(&mut self, key: &[u8], value: Option<&[u8]>) {
        let name = String::from_utf8(key.to_vec()).unwrap();
        let number = value.map(|bytes| i64::from_be_bytes(bytes.try_into().unwrap()));
        self.current.remove(&name);
        self.current.extend(number.map(|number| (name, number)));
        self.commit();
    }

    pub fn flush(&self, state: &mut StateSink<'_>) {
        for (name, number) in &self.current {
            if self.committed.get(name) != Some(number) {
                state(name.as_bytes(), Some(&number.to_be_bytes()));
            }
        }
        for name in self.committed.keys() {
            if !self.current.contains_key(name) {
                state(name.as_bytes(), None);
            }
        }
    }

    pub fn commit(&mut self) {
        self.committed.clone_from(&self.current);
    }

    pub fn abort(&mut self) {
        self.current.clone_from(&self.committed);
    }
}
