//! The tables of a function: the latest value of each key of some topics.

use super::keys::table_key;
use super::store::Store;
use super::{KeyState, TABLE};
use crate::Ports;
use millstream_record::{BinaryColumn, Columns, Failure};
use millstream_schema::{JsonForm, Registry, SchemaCache, key_subject, value_subject, wire};
use millstream_task::{Error, Rejection, StateSink};
use millstream_telemetry::{Counter, catalogue};
use millstream_types::TopicId;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A key with its new value, or without one if it is deleted.
type Row = (Vec<u8>, KeyState);

/// Tables in the order of the spec. The guest reads them during a call, and the operator changes
/// them between calls.
pub(super) struct Tables {
    /// The rows of each table, with the prefix of their state entries.
    stores: Vec<(Vec<u8>, Mutex<Store>)>,
    /// Entries of the tables of earlier generations, which the next commit deletes.
    obsolete: Mutex<HashSet<Vec<u8>>>,
    lookups: Vec<Lookups>,
    schemas: SchemaCache,
}

/// Counts of the lookups in one table.
struct Lookups {
    found: Counter,
    missed: Counter,
    /// Misses that the task has not taken yet.
    unreported: AtomicU64,
}

impl Tables {
    pub fn new(ports: &Ports, function: &str, topics: &[(&str, TopicId)]) -> Self {
        let lookups = |table: &str| {
            let counter = |result: &str| {
                let labels = [function, table, result];
                ports.metrics.counter(&catalogue::FUNCTION_LOOKUPS, &labels)
            };
            Lookups {
                found: counter("found"),
                missed: counter("missed"),
                unreported: AtomicU64::new(0),
            }
        };
        let table = |id: TopicId| {
            (
                [TABLE, id.0.as_bytes().as_slice()].concat(),
                Mutex::default(),
            )
        };
        Self {
            stores: topics.iter().map(|(_, id)| table(*id)).collect(),
            obsolete: Mutex::default(),
            lookups: topics.iter().map(|(name, _)| lookups(name)).collect(),
            schemas: SchemaCache::new(ports.schemas.clone()),
        }
    }

    /// Returns the last change of each key. Keys and values with a schema become JSON, and records
    /// without a key are left out.
    pub async fn rows(
        &self,
        registry: &dyn Registry,
        topic: &str,
        records: &Columns,
    ) -> Result<Vec<Row>, Rejection> {
        let lacks_schema = |subject: String, column: &BinaryColumn| {
            let ids = column.iter().filter_map(|bytes| wire::split(bytes?).id);
            let known = registry.version_ids(&subject);
            BTreeSet::from_iter(ids)
                .iter()
                .any(|id| known.iter().all(|(_, known)| known != id))
        };
        if lacks_schema(key_subject(topic), &records.keys)
            || lacks_schema(value_subject(topic), &records.values)
        {
            // A record can reach this node before the registration of its schema.
            let caught_up = registry.catch_up().await;
            caught_up
                .map_err(|error| Rejection::Retry(Error::new(error.kind(), error.to_string())))?;
        }
        rows(registry, &self.schemas, topic, records)
    }

    /// Returns the index of each table with misses since the last call, and their number.
    pub fn take_misses(&self) -> impl Iterator<Item = (usize, u64)> {
        let take = |lookups: &Lookups| lookups.unreported.swap(0, Ordering::Relaxed);
        let all = self.lookups.iter().map(take).enumerate();
        all.filter(|(_, misses)| *misses > 0)
    }

    pub fn bytes(&self) -> usize {
        self.stores
            .iter()
            .map(|(_, store)| store.lock().bytes())
            .sum()
    }

    pub fn bytes_after(&self, table: usize, rows: &[Row]) -> usize {
        let total = self.bytes();
        let store = self.stores[table].1.lock();
        total - store.bytes() + store.bytes_after(rows)
    }

    pub fn update(&self, table: usize, rows: Vec<Row>) {
        let mut store = self.stores[table].1.lock();
        rows.into_iter().for_each(|(key, row)| store.set(&key, row));
    }

    pub fn restore(&self, entry: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        for (prefix, store) in &self.stores {
            if let Some(key) = entry.strip_prefix(prefix.as_slice()) {
                return store.lock().restore(key, value);
            }
        }
        match value {
            Some(_) => self.obsolete.lock().insert(entry.to_vec()),
            None => self.obsolete.lock().remove(entry),
        };
        Ok(())
    }

    pub fn flush(&self, sink: &mut StateSink<'_>) {
        self.obsolete
            .lock()
            .iter()
            .for_each(|entry| sink(entry, None));
        for (prefix, store) in &self.stores {
            store.lock().flush(prefix, sink);
        }
    }

    pub fn commit(&self) {
        *self.obsolete.lock() = HashSet::new();
        self.stores
            .iter()
            .for_each(|(_, store)| store.lock().commit());
    }

    pub fn abort(&self) {
        self.stores
            .iter()
            .for_each(|(_, store)| store.lock().abort());
    }
}

impl millstream_wasm::Tables for Tables {
    fn get(&self, table: usize, key: &[u8], to: &mut Vec<u8>) -> bool {
        let store = self.stores[table].1.lock();
        let find = |key: &[u8]| store.get(&table_key(key))?.value.as_deref();
        // A function can pass the key of its record, which the node has not decoded. The bytes come
        // first, because a binary key can look like a prefix.
        let value = find(key).or_else(|| {
            let framed = wire::split(key);
            let form = self.schemas.by_id(framed.id?).ok()?;
            find(&form.decode(framed.payload).ok()?)
        });
        let lookups = &self.lookups[table];
        if value.is_some() {
            lookups.found.inc();
        } else {
            lookups.missed.inc();
            lookups.unreported.fetch_add(1, Ordering::Relaxed);
        }
        to.extend_from_slice(value.unwrap_or_default());
        value.is_some()
    }
}

fn rows(
    lookup: &dyn Registry,
    schemas: &SchemaCache,
    topic: &str,
    records: &Columns,
) -> Result<Vec<Row>, Rejection> {
    let decoder = |subject: String| Decoder {
        schemas: lookup.latest(&subject).map(|_| schemas),
        forms: HashMap::new(),
    };
    let mut keys = decoder(key_subject(topic));
    let mut values = decoder(value_subject(topic));
    let mut rows = HashMap::new();
    let mut add = |key: &[u8], value: Option<&[u8]>| -> Result<(), String> {
        let key = table_key(&keys.decode(key)?).into_owned();
        let value = value
            .map(|value| values.decode(value))
            .transpose()?
            .map(Cow::into_owned);
        rows.insert(
            key,
            KeyState {
                value,
                ..KeyState::default()
            },
        );
        Ok(())
    };
    let mut failures = Vec::new();
    for (input, (key, value)) in (0..).zip(records.keys.iter().zip(records.values.iter())) {
        if let Some(Err(message)) = key.map(|key| add(key, value)) {
            failures.push(Failure { input, message });
        }
    }
    if failures.is_empty() {
        Ok(rows.into_iter().collect())
    } else {
        Err(Rejection::Records(failures))
    }
}

struct Decoder<'a> {
    /// `None` without a schema, where a leading zero does not announce an id.
    schemas: Option<&'a SchemaCache>,
    forms: HashMap<i32, Arc<JsonForm>>,
}

impl Decoder<'_> {
    fn decode<'b>(&mut self, bytes: &'b [u8]) -> Result<Cow<'b, [u8]>, String> {
        let framed = wire::split(bytes);
        let Some((schemas, id)) = self.schemas.zip(framed.id) else {
            return Ok(bytes.into());
        };
        let form = match self.forms.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                unknown.insert(schemas.by_id(id).map_err(|error| error.to_string())?)
            }
        };
        form.decode(framed.payload)
            .map_err(|error| error.to_string())
    }
}
