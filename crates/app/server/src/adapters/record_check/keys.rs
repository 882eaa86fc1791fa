//! Checks the keys of the records that others than its maker write to a table. A key must have the
//! values of its row, in the one right spelling, and be in its own partition. Otherwise compaction
//! would keep two rows with one primary key, or delete another row.

use crate::adapters::schemas::ImageSchemas;
use millstream_metadata::Image;
use millstream_quorum::Handle as Quorum;
use millstream_record::Columns;
use millstream_schema::{SchemaLookup, value_subject};
#[cfg(feature = "sql")]
use millstream_sql::TableKeys;
use millstream_task::partition_of;
use millstream_types::{PartitionIndex, SQL_TABLE, TopicId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of tables whose compiled schemas are kept.
const TABLES_MAX: usize = 256;

/// The topic, the id of its schema, and its key.
type Version = (TopicId, Option<i32>, Vec<String>);

pub(super) struct KeyCheck {
    quorum: Quorum,
    tables: Mutex<BTreeMap<Version, Arc<Option<TableKeys>>>>,
}

impl KeyCheck {
    pub(super) fn new(quorum: Quorum) -> Self {
        Self {
            quorum,
            tables: Mutex::default(),
        }
    }

    /// See [`millstream_partition::RecordCheck::wrong_keys`].
    pub(super) fn wrong_keys(
        &self,
        name: &str,
        partition: Option<PartitionIndex>,
        records: &Columns,
    ) -> Vec<(usize, String)> {
        let image = self.quorum.image();
        let table = image.topic_named(name);
        let Some(table) = table.filter(|topic| !topic.config.primary_key.is_empty()) else {
            return Vec::new();
        };
        let columns = &table.config.primary_key;
        let keys = self.keys(&image, name, (table.id, columns));
        let keys = keys.as_ref().as_ref();
        let mut partitions = i32::try_from(table.partitions.len()).unwrap_or(i32::MAX);
        // Other tables can have a copy of the schema in which SQL has noted its partitions.
        if let Some(keys) = keys.filter(|_| table.overrides.contains_key(SQL_TABLE)) {
            partitions = keys.partitions(partitions);
        }
        let expected = keys.map(|keys| keys.expected(records)).unwrap_or_default();
        let fault = |(at, key): (usize, Option<&[u8]>)| {
            let misplaced = || misplacement(key?, partition?, partitions);
            Some((
                at,
                misspelling(key, expected.get(at), columns).or_else(misplaced)?,
            ))
        };
        records.keys.iter().enumerate().filter_map(fault).collect()
    }

    fn keys(
        &self,
        image: &Arc<Image>,
        name: &str,
        (id, columns): (TopicId, &[String]),
    ) -> Arc<Option<TableKeys>> {
        let latest = ImageSchemas(image.clone()).latest(&value_subject(name));
        let version = (id, latest.map(|latest| latest.id), columns.to_vec());
        if let Some(known) = self.tables.lock().get(&version) {
            return known.clone();
        }
        let schemas = Arc::new(super::QuorumSchemas(self.quorum.clone()));
        let keys = Arc::new(TableKeys::of(name, columns, schemas));
        let mut tables = self.tables.lock();
        if tables.len() >= TABLES_MAX {
            tables.clear();
        }
        tables.insert(version, keys.clone());
        keys
    }
}

/// `expected` is `None` for a table whose schema does not tell the spelling.
fn misspelling(
    key: Option<&[u8]>,
    expected: Option<&Result<Vec<u8>, String>>,
    columns: &[String],
) -> Option<String> {
    let form = || {
        let members = columns.iter().map(|name| format!("{name:?}:…"));
        format!("{{{}}}", Vec::from_iter(members).join(","))
    };
    let wanted = match expected {
        Some(Ok(expected)) if key == Some(expected.as_slice()) => return None,
        None if key.is_some() => return None,
        Some(Ok(expected)) => format!(
            "{:.200}: the table's primary key with the values of the row, in just this spelling",
            String::from_utf8_lossy(expected)
        ),
        Some(Err(reason)) => format!("{} and a valid row with the same values: {reason}", form()),
        None => format!("{} with the table's primary key", form()),
    };
    let given = key.map_or("missing".into(), String::from_utf8_lossy);
    Some(format!("its key is {given:.100}, expected {wanted}"))
}

fn misplacement(key: &[u8], partition: PartitionIndex, partitions: i32) -> Option<String> {
    let own = partition_of(key, partitions);
    (own != partition.0).then(|| {
        format!(
            "its key {:.100} belongs in partition {own} of the table, not in {}; use the partitioner of Kafka's Java client (in librdkafka: partitioner=murmur2_random) over the first {partitions} partitions",
            String::from_utf8_lossy(key),
            partition.0
        )
    })
}

/// A build without SQL knows no spellings, and checks only the partitions.
#[cfg(not(feature = "sql"))]
enum TableKeys {}

#[cfg(not(feature = "sql"))]
impl TableKeys {
    fn of(_: &str, _: &[String], _: Arc<dyn SchemaLookup>) -> Option<Self> {
        None
    }

    const fn partitions(&self, _: i32) -> i32 {
        match *self {}
    }

    const fn expected(&self, _: &Columns) -> Vec<Result<Vec<u8>, String>> {
        match *self {}
    }
}
