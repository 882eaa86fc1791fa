//! The index of the current rows of a view, a table with a primary key, or `latest()` of a
//! compacted topic.
//!
//! A node builds an index at the first query that needs it, and later ones apply only the records
//! that were committed since. The index sorts rows by the *key columns*, whose values it takes from
//! the rows, so a producer may write a row under any record key.
//!
//! A *declared* index of `CREATE INDEX` is another such copy of all rows, whose key columns are the
//! declared ones and then the rest of the table's key. Every node keeps it current.
//!
//! A query derives a [`Selection`] from its conditions, and gets those records at the offsets of its
//! statement. They are a superset of its rows: filters, sorts and joins stay in the plan. So a table
//! can be scanned instead whenever its index has no answer.

pub(crate) mod key_column;
pub(crate) mod request;
pub(crate) mod selection;
pub(crate) mod waiter;

use crate::Error;
use crate::both::counters::Source;
use crate::both::query::Context;
use crate::both::topic::bad_records::{BadRecord, BadRecords};
use crate::both::topic::table::TopicTable;
use crate::node::index::entries::Shape;
use arrow::array::{Int32Array, RecordBatch};
use futures::StreamExt;
use futures::stream::BoxStream;
use key_column::KeyColumn;
use millstream_schema::FormerValues;
use millstream_schema::key_identity::KeyIdentity;
use millstream_schema::layout::{Layout, Part};
use millstream_sql_dialect::Type;
use millstream_task::TopicView;
use millstream_types::{DeclaredIndex, IndexColumn};
use millstream_upgrade::Meaning;
use request::{Page, Pages, Request};
use selection::Selection;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

pub(crate) type Batches = BoxStream<'static, Result<RecordBatch, Error>>;

/// Purpose of the local copies of the index on a table's key. That of a declared index is longer.
pub(crate) const KEY_PURPOSE: &str = "index";

/// A table that can have an index. It has no state of a statement.
#[derive(Debug, Clone)]
pub(crate) struct IndexedTable {
    pub(crate) topic: TopicView,
    pub(crate) layout: Arc<Layout>,
    /// The columns of the key, up to the first whose order the index cannot keep.
    pub(crate) columns: Vec<KeyColumn>,
    pub(crate) shape: Shape,
    /// Set for a declared index.
    pub(crate) name: Option<String>,
    /// Tells the indexes of one topic apart.
    pub(crate) purpose: String,
    /// Set if a value of `_key` is enough to find its row.
    identity: Option<Arc<KeyIdentity>>,
    state_bytes: usize,
}

impl IndexedTable {
    /// `state_bytes` is the option of a view, and `None` for any other table.
    pub(crate) fn new(table: &TopicTable, key: &[String], state_bytes: Option<usize>) -> Self {
        let TopicTable { topic, layout, .. } = table;
        let is_view = state_bytes.is_some();
        let column = |name: &String| {
            let column = KeyColumn::of(layout, layout.schema.index_of(name).ok()?, false);
            // The key of a view has the bits of a float, and so two zeros.
            column.filter(|it| !it.is_float())
        };
        let columns = Vec::from_iter(key.iter().map_while(column));
        let keys = layout.keys.as_ref().filter(|_| !is_view);
        let identity = table.key_identity();
        Self {
            shape: Shape {
                value_schema: layout.values.as_ref().map(|schema| schema.id()),
                key_schema: keys.map(|schema| schema.id()),
                has_present_columns: layout.former_values == Some(FormerValues::Null),
                columns: places(&columns),
                partitions: topic.partitions,
                is_view,
                // Later versions decode records alike, and so share an index.
                meaning: layout.meaning.min(Meaning::WHOLE_VALUES),
            },
            name: None,
            purpose: KEY_PURPOSE.to_owned(),
            topic: topic.clone(),
            layout: layout.clone(),
            columns,
            identity: (!is_view && !identity.needs_headers()).then(|| Arc::new(identity)),
            state_bytes: state_bytes.unwrap_or(0),
        }
    }

    /// Returns this index on the table's key, and then the declared ones that queries can use.
    pub(crate) fn with_declared(self) -> Vec<Arc<Self>> {
        let all = DeclaredIndex::all(&self.topic.configs);
        let declared = Vec::from_iter(all.iter().filter_map(|index| self.declared(index)));
        let others = declared.into_iter().filter(|it| it.purpose != KEY_PURPOSE);
        [self].into_iter().chain(others).map(Arc::new).collect()
    }

    /// Returns `None` if the index cannot keep the order of its first column. One on the start of the
    /// table's key is the index on that key.
    pub(crate) fn declared(&self, index: &DeclaredIndex) -> Option<Self> {
        let layout = &self.layout;
        let column = |column: &IndexColumn| {
            let at = layout.schema.index_of(&column.name).ok()?;
            let is_field = matches!(layout.parts[at], Part::Field(_));
            // Queries do not compare these by their texts.
            let is_sorted = !matches!(
                Type::of(layout.schema.field(at)),
                Type::Json | Type::Jsonb | Type::Time | Type::Interval
            );
            KeyColumn::of(layout, at, column.is_descending).filter(|_| is_field && is_sorted)
        };
        let mut columns = Vec::from_iter(index.columns.iter().map_while(column));
        let is_descending = columns.last()?.is_descending;
        if !self.shape.is_view && layout.meaning < Meaning::WHOLE_VALUES {
            return None;
        }
        for key in &self.columns {
            if columns.iter().all(|it| it.index != key.index) {
                columns.extend(KeyColumn::of(layout, key.index, is_descending));
            }
        }
        let mut declared = self.clone();
        declared.name = Some(index.name.clone());
        if places(&columns) != self.shape.columns {
            declared.shape.columns = places(&columns);
            declared.columns = columns;
            declared.purpose = purpose_of(index);
        }
        Some(declared)
    }

    /// Returns the selected rows as a statement sees them, or `None` if it must scan the table.
    pub(crate) async fn rows(
        &self,
        context: &Arc<Context>,
        selection: Selection,
        projection: &[usize],
    ) -> Result<Option<Batches>, Error> {
        let bad_records = BadRecords::of(context, &self.topic, &self.layout);
        // Only a scan finds the version before a skipped record that the index has as a row.
        let can_scan = !self.shape.is_view;
        if can_scan && bad_records.skips_by_columns(&self.layout) {
            return Ok(None);
        }
        let Some(pages) = self.records(context, selection).await? else {
            return Ok(None);
        };
        // A bad record has no place in the index, so a scan decides whether the query needs it.
        let is_refused = |(at, offset): &(i32, i64)| *offset > bad_records.last_skipped(*at);
        if can_scan && pages.first.last_bad.iter().any(is_refused) {
            return Ok(None);
        }
        let layout = self.layout.clone();
        // The index also has the rows with bad keys, which the option skips.
        let typed_key = layout.parts.iter().position(|it| *it == Part::TypedKey);
        if let Some(at) = typed_key.filter(|_| can_scan && bad_records.has_option()) {
            let mut keys = bad_records.builder(&layout, &[at], context.schemas.clone());
            if !pages.first.is_last || !keys.build(&pages.first.records, 0)?.bad.is_empty() {
                return Ok(None);
            }
        }
        let counters = context.counters.clone();
        let topic = self.topic.name.clone();
        let part = (0, Source::Log);
        counters.add_rows(0, pages.first.bad_keys as usize);
        counters.set_left_out(&topic, part, pages.first.bad_keys);
        let mut builder = bad_records.builder(&layout, projection, context.schemas.clone());
        let is_partition = |index: &usize| self.layout.parts[*index] == Part::Partition;
        let partition_at = projection.iter().position(is_partition);
        let convert = move |page: Result<Page, Error>| {
            let page = page?;
            let converted = builder.build(&page.records, 0)?;
            // The index has not read the selected columns, or the record's schema was deleted since.
            if let Some(bad) = converted.bad.first() {
                let record = BadRecord {
                    partition: page.partitions[bad.index as usize],
                    offset: page.records.offsets[bad.index as usize],
                    reason: &bad.reason,
                };
                return Err(bad_records.error(&layout, &record));
            }
            counters.add_rows(page.records.len(), 0);
            if let Some(misfits) = builder.misfits() {
                counters.set_misfits(&topic, part, misfits);
            }
            let Some(at) = partition_at else {
                return Ok(converted.batch);
            };
            let (schema, mut columns, _) = converted.batch.into_parts();
            columns[at] = Arc::new(Int32Array::from(page.partitions));
            RecordBatch::try_new(schema, columns).map_err(internal)
        };
        Ok(Some(pages.all().map(convert).boxed()))
    }

    /// Like [`Self::rows`], without decoding.
    pub(crate) async fn records(
        &self,
        context: &Context,
        selection: Selection,
    ) -> Result<Option<Pages>, Error> {
        if context.log.is_uncommitted(self.topic.id) {
            return Ok(None);
        }
        let request = self.request(context, selection).await?;
        let ends = Vec::from_iter(request.bounds.iter().map(|one| one.high_watermark));
        let views = &context.materialized;
        let transaction = context
            .log
            .uncommitted
            .as_ref()
            .map(|one| one.source.clone());
        let pages = match views.node.get() {
            Some(node) => node.index_rows(&request).await?,
            None => {
                views
                    .indexes
                    .read(request, transaction, &context.waiter)
                    .await?
            }
        };
        // The index of a view answers with newer rows if it no longer has those of these offsets.
        let pages = pages.filter(|pages| !context.log.is_repeatable() || pages.first.ends == ends);
        Ok(pages.inspect(|pages| context.counters.add_read(pages.first.bytes_read)))
    }

    /// Returns the request for the selected rows at the offsets of a statement.
    pub(crate) async fn request(
        &self,
        context: &Context,
        selection: Selection,
    ) -> Result<Request, Error> {
        let mut request = Request {
            topic: self.topic.clone(),
            shape: self.shape.clone(),
            purpose: self.purpose.clone(),
            state_bytes: self.state_bytes,
            bounds: Vec::new(),
            tails: Vec::new(),
            selection,
        };
        // The options can be long, and the index reads none.
        request.topic.configs.clear();
        for partition in self.topic.topic_partitions() {
            request.bounds.push(context.log.bounds(partition).await?);
            request.tails.extend(context.log.tail(partition));
        }
        Ok(request)
    }
}

/// Returns the [`IndexedTable::purpose`] of a declared index. Indexes on the same columns share it.
pub(crate) fn purpose_of(index: &DeclaredIndex) -> String {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&index.columns);
    format!("{KEY_PURPOSE}-{hash:x}")
}

fn places(columns: &[KeyColumn]) -> Vec<(usize, bool)> {
    (columns.iter().map(|it| (it.index, it.is_descending))).collect()
}

pub(crate) fn internal(cause: impl std::fmt::Display) -> Error {
    let reason = format!("an index has failed: {cause}");
    Error::Internal { reason }
}
