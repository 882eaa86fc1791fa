//! Lookups by key in the tables of the deployment.

use crate::layout::{push_field, take_field};
use crate::{abi, context};
use serde::de::DeserializeOwned;

/// The latest value of each key of a topic or view.
#[derive(Debug, Clone, Copy)]
pub struct Table(usize);

impl Table {
    /// Finds a table by its name in the deployment.
    ///
    /// # Errors
    /// Returns an error if the deployment does not name the table.
    pub fn open(name: &str) -> Result<Self, String> {
        let index = context().tables.iter().position(|table| table == name);
        index.map(Self).ok_or_else(|| {
            format!("the function has no table {name:?}; deploy it with --table {name}")
        })
    }

    /// Returns the value of a key, parsed as JSON.
    ///
    /// # Errors
    /// Returns an error if the value does not fit `T`.
    pub fn get<T: DeserializeOwned>(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, String> {
        let parsed = self.bytes(key).map(|value| crate::from_json(&value));
        parsed.transpose().map_err(|error| {
            format!(
                "a value of table {:?} can't be read: {error}",
                context().tables[self.0]
            )
        })
    }

    /// Returns the value of a key.
    pub fn bytes(&self, key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
        let mut keys = Vec::with_capacity(4 + key.as_ref().len());
        push_field(&mut keys, key.as_ref());
        let mut value = abi::get(self.0 as u32, &keys);
        take_field(&mut &value[..])?;
        value.drain(..4);
        Some(value)
    }

    /// Returns the values of many keys, which is faster than one lookup for each.
    pub fn bytes_of_all<K: AsRef<[u8]>>(&self, keys: &[K]) -> Vec<Option<Vec<u8>>> {
        let mut list = Vec::new();
        for key in keys {
            push_field(&mut list, key.as_ref());
        }
        let values = abi::get(self.0 as u32, &list);
        let mut rest = &values[..];
        keys.iter()
            .map(|_| take_field(&mut rest).map(<[u8]>::to_vec))
            .collect()
    }
}
