//! The current state of a table for queries and for its status.

use crate::evolve::{stored_schema, topic_name, wanted_name};
use crate::manifests::{Listed, Live};
use crate::{Error, Loaded, Progress, TableId, folder, former, raw, time_spec};
use arrow::datatypes::{Fields, SchemaRef};
use iceberg::spec::Schema;
use millstream_types::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Snapshot {
    /// Number of the metadata file.
    pub version: u64,
    pub metadata_location: String,
    pub updated: TimestampMs,
    pub progress: Progress,
    pub schema: Schema,
    /// Set if the offsets of a partition ascend within each file, and from file to file. That ends
    /// with the first use of `lake.partition.by`.
    pub is_ordered: bool,
    pub files: Vec<File>,
}

/// A data file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// Name within the table's folder.
    pub name: String,
    pub bytes: u64,
    /// Rows in the file, including the deleted ones.
    pub rows: u64,
    /// Rows that an upsert has replaced.
    pub deleted_rows: u64,
    /// Rows of records that do not fit the schema.
    pub bad_rows: u64,
    /// Least and greatest stored value of columns of integers, dates and timestamps.
    pub bounds: BTreeMap<String, (i64, i64)>,
}

impl Snapshot {
    pub(crate) fn new(
        table: &TableId,
        loaded: &Loaded,
        manifests: &[Listed],
    ) -> Result<Self, Error> {
        let schema = loaded.metadata.current_schema();
        let files = Live::all(manifests.iter().flat_map(|listed| listed.entries.iter()));
        Ok(Self {
            version: folder::version_in(&loaded.location).unwrap_or_default(),
            metadata_location: loaded.location.clone(),
            updated: TimestampMs(loaded.metadata.last_updated_ms()),
            progress: Progress::of(&loaded.metadata, table)?,
            schema: schema.as_ref().clone(),
            is_ordered: time_spec::is_ordered(&loaded.metadata),
            files: files.iter().map(|file| File::new(file, schema)).collect(),
        })
    }

    #[must_use]
    pub fn rows(&self) -> u64 {
        let files = self.files.iter();
        files
            .map(|file| file.rows - file.deleted_rows - file.bad_rows)
            .sum()
    }

    /// Returns the number of records that do not fit the schema. The progress also counts those
    /// whose rows have expired or were erased.
    #[must_use]
    pub fn bad_records(&self) -> u64 {
        let positions = || self.progress.partitions.values();
        let lacking = positions().map(|at| *at.bad_rows_in(Offset::ZERO..at.raw_start()).end());
        let found: u64 = lacking
            .chain(self.files.iter().map(|file| file.bad_rows))
            .sum();
        found.min(positions().map(|at| at.bad_rows).sum())
    }

    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns the schema of new rows: the topic's names, Iceberg's types, and field ids.
    ///
    /// # Errors
    /// Arrow lacks one of the types.
    pub fn stored_schema(&self) -> Result<SchemaRef, Error> {
        stored_schema(&self.schema)
    }

    /// Returns the quoted names of the table's columns that can have values of former rows which are
    /// null in the columns `wanted` of `topic`.
    ///
    /// # Errors
    /// Arrow lacks one of the types.
    pub fn unread_columns(&self, topic: &Fields, wanted: &Fields) -> Result<Vec<String>, Error> {
        let stored = self.stored_schema()?;
        Ok(self.quoted(former::unread(stored.fields(), topic, wanted)))
    }

    /// Returns the quoted names of the table's columns that `topic` does not have.
    pub(crate) fn leftover_columns(&self, topic: &Fields) -> Result<Vec<String>, Error> {
        let stored = self.stored_schema()?;
        Ok(self.quoted(former::leftovers(stored.fields(), topic)))
    }

    fn quoted(&self, ids: BTreeSet<i32>) -> Vec<String> {
        let names = ids
            .into_iter()
            .filter_map(|id| self.schema.name_by_field_id(id));
        names.map(|name| format!("{name:?}")).collect()
    }
}

impl File {
    fn new(live: &Live, schema: &Schema) -> Self {
        let bounds = schema.as_struct().fields().iter().filter_map(|field| {
            let bounds = live.data.bounds(field.id)?;
            Some((topic_name(wanted_name(field)).to_owned(), bounds))
        });
        let mut fields = schema.as_struct().fields().iter();
        let reason = fields.find(|field| wanted_name(field) == raw::REASON);
        let valid = reason.and_then(|field| live.data.file.null_value_counts().get(&field.id));
        Self {
            bad_rows: valid.map_or(0, |valid| live.data.file.record_count() - valid),
            name: live.data.name.to_string(),
            bytes: live.data.file.file_size_in_bytes(),
            rows: live.data.file.record_count(),
            deleted_rows: live.deleted_rows(),
            bounds: bounds.collect(),
        }
    }
}
