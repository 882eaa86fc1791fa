//! The record keys that the rows of a table must have. Keys compare as bytes, so under any spelling
//! but that of `INSERT`, a row would stay beside the one that it should replace.

use crate::RecordWriter;
use crate::both::session::command::Insert;
use arrow::datatypes::Schema;
use millstream_record::{BinaryColumn, Columns};
use millstream_schema::primary_key::key_in_schema;
use millstream_schema::{
    Decoder, SchemaCache, SchemaLookup, SchemaType, TableSchema, value_subject,
};
use std::sync::Arc;

/// Computes the keys of one table, with one version of its schema.
pub struct TableKeys {
    /// In a table of `CREATE TABLE`, a row must also have the types and lengths of all columns.
    /// Otherwise compaction would replace a valid row by one that queries leave out.
    rows: Reader,
    tombstones: Reader,
}

/// Reads objects that must be valid for `table`, and converts some of their columns as `INSERT` does.
struct Reader {
    table: Arc<TableSchema>,
    converted: Vec<usize>,
    writer: RecordWriter,
    schemas: Arc<dyn SchemaLookup>,
}

impl TableKeys {
    /// Returns `None` unless the topic has a JSON Schema with all columns of `key`.
    #[must_use]
    pub fn of(topic: &str, key: &[String], schemas: Arc<dyn SchemaLookup>) -> Option<Self> {
        let latest = schemas.latest(&value_subject(topic))?;
        let whole = TableSchema::of(&latest, schemas.as_ref()).ok()?;
        let of_key = whole.clone().with_only(key);
        if latest.schema_type != SchemaType::Json || of_key.fields().len() != key.len() {
            return None;
        }
        let rows = if key_in_schema(topic, schemas.as_ref()).is_empty() {
            of_key.clone()
        } else {
            whole
        };
        Some(Self {
            rows: Reader::new(topic, key, rows, schemas.clone())?,
            tombstones: Reader::new(topic, key, of_key, schemas)?,
        })
    }

    /// See [`RecordWriter::partitions`].
    #[must_use]
    pub fn partitions(&self, of_topic: i32) -> i32 {
        self.rows.writer.partitions(of_topic)
    }

    /// Returns the right key of each record, or the reason why it has none. A tombstone has no row,
    /// so the values come from its own key.
    #[must_use]
    pub fn expected(&self, records: &Columns) -> Vec<Result<Vec<u8>, String>> {
        let mut expected = vec![Ok(Vec::new()); records.len()];
        let (rows, tombstones): (Vec<usize>, Vec<usize>) =
            (0..records.len()).partition(|at| records.values.get(*at).is_some());
        (self.rows).read(&records.values, &rows, &mut expected);
        (self.tombstones).read(&records.keys, &tombstones, &mut expected);
        expected
    }
}

impl Reader {
    fn new(
        topic: &str,
        key: &[String],
        table: TableSchema,
        schemas: Arc<dyn SchemaLookup>,
    ) -> Option<Self> {
        let all = table.fields();
        let is_converted =
            |at: &usize| key.contains(&all[*at].name) || all[*at].kind.length().is_some();
        let converted = Vec::from_iter((0..all.len()).filter(is_converted));
        let insert = Insert {
            topic: topic.to_owned(),
            columns: converted.iter().map(|at| all[*at].name.clone()).collect(),
            query: String::new(),
        };
        let columns = Schema::new(Vec::from_iter(converted.iter().map(|at| all[*at].arrow())));
        let forms = SchemaCache::new(schemas.clone());
        let writer = RecordWriter::new(&insert, &columns, schemas.as_ref(), &forms).ok()?;
        Some(Self {
            table: Arc::new(table),
            converted,
            writer,
            schemas,
        })
    }

    /// Sets the keys of the objects with the ascending indexes `wanted`.
    fn read(&self, objects: &BinaryColumn, wanted: &[usize], keys: &mut [Result<Vec<u8>, String>]) {
        if wanted.is_empty() {
            return;
        }
        let mut decoder = Decoder::new(self.table.clone(), &self.converted, self.schemas.clone());
        let decoded = decoder.decode_where(objects, |at| wanted.binary_search(&at).is_ok());
        let decoded = match decoded {
            Ok(decoded) => decoded,
            Err(error) => {
                keys.fill(Err(error.to_string()));
                return;
            }
        };
        let mut bad = decoded.bad.into_iter().peekable();
        let mut found = self.writer.keys(&decoded.batch).into_iter();
        for at in wanted {
            if let Some(row) = bad.next_if(|row| row.index as usize == *at) {
                keys[*at] = Err(row.reason);
            } else if let Some(key) = found.next() {
                let key = key.map(Option::unwrap_or_default);
                keys[*at] = key.map_err(|error| error.to_string());
            }
        }
    }
}
