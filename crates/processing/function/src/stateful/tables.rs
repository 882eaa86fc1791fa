//! The tables of a function: the latest value of each key of some topics.

use super::keys::table_key;
use super::{KeyState, TABLE};
use crate::Ports;
use millstream_local_copy::prefix_end;
use millstream_record::{Columns, Failure};
use millstream_schema::{
    IdHeader, Registry, SchemaCache, SubjectReader, key_subject, value_subject, wire,
};
use millstream_task::keyed::{Disk, Store};
use millstream_task::{Error, Rejection, StateSink};
use millstream_telemetry::{Counter, catalogue};
use millstream_types::TopicId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// A key with its new value, or without one if it is deleted.
type Row = (Vec<u8>, KeyState);

/// Identifies the rows of a table.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct TableId {
    topic: TopicId,
    /// Generation that has added the table to a function on disk, or 0. Rows from an earlier use of
    /// the topic may still wait for their deletion.
    generation: u32,
}

impl TableId {
    fn prefix(self) -> Vec<u8> {
        let topic = self.topic.0.as_bytes().as_slice();
        [TABLE, topic, &self.generation.to_be_bytes()].concat()
    }
}

/// Tables in the order of the spec. The guest reads them during a call, and the operator changes
/// them between calls.
pub(super) struct Tables {
    stores: Vec<Mutex<(TableId, Store)>>,
    /// Entries of the tables of earlier generations, which the next commit deletes.
    obsolete: Mutex<HashSet<Vec<u8>>>,
    /// Ranges of the disk that may have more such entries.
    unswept: Mutex<Vec<Range<Vec<u8>>>>,
    /// Error of a lookup on disk, which has ended the call.
    error: Mutex<Option<Error>>,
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
        let table = |topic: TopicId| {
            let id = TableId {
                topic,
                generation: 0,
            };
            Mutex::new((id, Store::new(id.prefix(), None)))
        };
        Self {
            stores: topics.iter().map(|(_, id)| table(*id)).collect(),
            obsolete: Mutex::default(),
            unswept: Mutex::default(),
            error: Mutex::default(),
            lookups: topics.iter().map(|(name, _)| lookups(name)).collect(),
            schemas: SchemaCache::new(ports.schemas.clone()),
        }
    }

    /// Makes the empty tables read from `disk`, which has the rows of those in `stored`.
    pub fn open(&self, disk: &Disk, stored: &[TableId], generation: u32) {
        let mut prefixes = BTreeSet::new();
        for table in &self.stores {
            let (id, store) = &mut *table.lock();
            let kept = stored.iter().find(|kept| kept.topic == id.topic);
            id.generation = kept.map_or(generation, |kept| kept.generation);
            store.prefix = id.prefix();
            store.open(disk.clone(), 0);
            prefixes.insert(id.prefix());
        }
        let after = prefixes.iter().filter_map(|prefix| prefix_end(prefix));
        let starts = std::iter::once(TABLE.to_vec()).chain(after);
        let ends = prefixes.iter().cloned().chain(prefix_end(TABLE));
        let gaps = starts.zip(ends).filter(|(start, end)| start < end);
        *self.unswept.lock() = gaps.map(|(start, end)| start..end).collect();
    }

    pub fn ids(&self) -> Vec<TableId> {
        self.stores.iter().map(|table| table.lock().0).collect()
    }

    /// Finds up to `count` entries of earlier tables for the next commit to delete.
    pub async fn sweep(&self, disk: &Disk, count: usize) -> Result<(), Error> {
        let Some(range) = self.unswept.lock().last().cloned() else {
            return Ok(());
        };
        let left = count.saturating_sub(self.obsolete.lock().len());
        let page = disk.page(range.clone(), left).await?;
        let found = page.entries.iter().map(|(key, _)| key.to_vec());
        self.obsolete.lock().extend(found);
        let mut unswept = self.unswept.lock();
        unswept.pop();
        unswept.extend(page.next.map(|next| next..range.end));
        Ok(())
    }

    pub fn has_unswept(&self) -> bool {
        !self.unswept.lock().is_empty()
    }

    /// Returns the error of the disk that has ended the last call.
    pub fn take_error(&self) -> Option<Error> {
        self.error.lock().take()
    }

    /// Returns the last change of each key. Keys and values with a schema become JSON, and records
    /// without a key are left out.
    pub async fn rows(
        &self,
        registry: &dyn Registry,
        topic: &str,
        records: &Columns,
    ) -> Result<Vec<Row>, Rejection> {
        let lacks_schema = |subject: String, header: IdHeader| {
            let column = header.prefixed(records, self.schemas.lookup());
            let ids = column.iter().filter_map(|bytes| wire::split(bytes?).id);
            let known = registry.version_ids(&subject);
            BTreeSet::from_iter(ids)
                .iter()
                .any(|id| known.iter().all(|(_, known)| known != id))
        };
        if lacks_schema(key_subject(topic), IdHeader::Key)
            || lacks_schema(value_subject(topic), IdHeader::Value)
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

    pub fn held_bytes(&self) -> usize {
        let all = self.stores.iter();
        all.map(|table| table.lock().1.held_bytes()).sum()
    }

    pub fn update(&self, table: usize, rows: Vec<Row>) {
        let (_, store) = &mut *self.stores[table].lock();
        rows.into_iter().for_each(|(key, row)| store.set(&key, row));
    }

    pub fn restore(&self, entry: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        for table in &self.stores {
            let (_, store) = &mut *table.lock();
            if let Some(key) = entry.strip_prefix(store.prefix.as_slice()) {
                return store.restore(key, value);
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
        for table in &self.stores {
            table.lock().1.flush(sink);
        }
    }

    pub fn commit(&self) {
        *self.obsolete.lock() = HashSet::new();
        self.stores.iter().for_each(|table| table.lock().1.commit());
    }

    pub fn abort(&self) {
        self.stores.iter().for_each(|table| table.lock().1.abort());
    }

    /// A function can pass the key of its record, which the node has not decoded. The bytes come
    /// first, because a binary key can look like a prefix.
    fn find<'a>(&self, store: &'a Store, key: &[u8]) -> Result<Option<Cow<'a, [u8]>>, Error> {
        if let Some(value) = store.find(&table_key(key))? {
            return Ok(Some(value));
        }
        let framed = wire::split(key);
        let form = framed.id.and_then(|id| self.schemas.by_id(id).ok());
        let decoded = form
            .as_ref()
            .and_then(|form| form.decode(framed.payload).ok());
        match decoded {
            Some(decoded) => store.find(&table_key(&decoded)),
            None => Ok(None),
        }
    }
}

impl millstream_wasm::Tables for Tables {
    fn get(&self, table: usize, key: &[u8], to: &mut Vec<u8>) -> Option<bool> {
        let (_, store) = &*self.stores[table].lock();
        let found = self.find(store, key);
        let value = found
            .map_err(|error| *self.error.lock() = Some(error))
            .ok()?;
        let lookups = &self.lookups[table];
        if value.is_some() {
            lookups.found.inc();
        } else {
            lookups.missed.inc();
            lookups.unreported.fetch_add(1, Ordering::Relaxed);
        }
        to.extend_from_slice(value.as_deref().unwrap_or_default());
        Some(value.is_some())
    }
}

fn rows(
    lookup: &dyn Registry,
    schemas: &SchemaCache,
    topic: &str,
    records: &Columns,
) -> Result<Vec<Row>, Rejection> {
    let decoder = |subject: String| lookup.latest(&subject).map(|_| schemas.reader(&subject));
    let mut keys = decoder(key_subject(topic));
    let mut values = decoder(value_subject(topic));
    let mut rows = HashMap::new();
    let mut add = |(key, stored): (&[u8], &[u8]), value: Option<&[u8]>| -> Result<(), String> {
        // A function passes the key of its record without the header that names its schema.
        let alias = (key != stored).then(|| table_key(stored).into_owned());
        let key = table_key(&decode(keys.as_mut(), key)?).into_owned();
        let value = value
            .map(|value| decode(values.as_mut(), value))
            .transpose()?
            .map(Cow::into_owned);
        let row = |value| KeyState {
            value,
            ..KeyState::default()
        };
        rows.extend(alias.map(|alias| (alias, row(value.clone()))));
        rows.insert(key, row(value));
        Ok(())
    };
    let mut failures = Vec::new();
    let [all_keys, all_values] =
        [IdHeader::Key, IdHeader::Value].map(|header| header.prefixed(records, schemas.lookup()));
    for (input, (key, value)) in (0_u32..).zip(all_keys.iter().zip(all_values.iter())) {
        let key = key.zip(records.keys.get(input as usize));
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

/// `reader` is `None` without a schema, where a leading zero does not announce an id.
fn decode<'a>(
    reader: Option<&mut SubjectReader>,
    bytes: &'a [u8],
) -> Result<Cow<'a, [u8]>, String> {
    match reader.filter(|_| wire::split(bytes).id.is_some()) {
        Some(reader) => reader.decode(bytes).map_err(|error| error.to_string()),
        None => Ok(bytes.into()),
    }
}
