//! Reads of a view with the option `live`. They run in the node, without a worker.

use crate::both::index::IndexedTable;
use crate::both::index::selection::Selection;
use crate::both::view::audience::{Audience, is_comparable};
use crate::both::view::health::{OUT_OF_DATE, OnPartial, no_result_yet};
use crate::both::view::stored::StoredView;
use crate::both::view::table::ViewTable;
use crate::node::lookup_operand as operand;
use crate::{Engine, Error, Parameter, StreamSpec};
use arrow::array::RecordBatch;
use arrow::compute::cast;
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use millstream_record::Columns;
use millstream_schema::layout::{Layout, Rows};
use millstream_schema::rows::RowBuilder;
use millstream_sql_dialect::{ClientValues, Type, uuid_key};
use millstream_task::{Deployment, TopicView};
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use serde_json::json;
use std::sync::Arc;

/// A live view with the definition that it had at one moment.
pub struct LiveView {
    pub name: String,
    pub audience: Audience,
    /// A text that all nodes derive alike. It changes whenever the rows and offsets that a page has
    /// from before are no longer valid.
    pub version: String,
    pub partition: TopicPartition,
    pub columns: SchemaRef,
    /// The key columns, in the order of the key.
    pub key: Vec<FieldRef>,
    engine: Arc<Engine>,
    stored: Arc<StoredView>,
    table: IndexedTable,
    /// Reads record keys as if they were values, into the view's types.
    key_layout: Layout,
    key_projection: Vec<usize>,
}

/// A value of a key column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The text that rows with this value have.
    pub text: String,
    /// Its bytes in the index. They are empty if the index is not sorted by the column.
    pub encoded: Vec<u8>,
}

/// The records of some current rows, at one commit.
pub struct LiveSnapshot {
    /// Offset of the next change.
    pub end: Offset,
    pub leader_epoch: LeaderEpoch,
    pub records: BoxStream<'static, Result<Columns, Error>>,
}

/// Decoded records. Each has a row in both batches, and the values of a tombstone are null.
pub struct LiveRows {
    pub keys: RecordBatch,
    pub values: RecordBatch,
}

impl Engine {
    /// Returns the option `live` of a view, also while the view has no topic.
    #[must_use]
    pub fn live_audience(&self, name: &str) -> Option<Audience> {
        self.materialized.stored(name)?.spec.audience().cloned()
    }
}

impl LiveView {
    /// # Errors
    /// The view is not live, or has no topic or schema at the moment.
    pub fn open(engine: Arc<Engine>, name: &str) -> Result<Self, Error> {
        let missing = || no_result_yet(name);
        let stored = engine.materialized.stored(name).ok_or_else(missing)?;
        let topic = engine.topics().topic(name).ok_or_else(missing)?;
        if topic.partitions != 1 {
            return Err(Error::Invalid {
                reason: format!(
                    "the topic of the live view {name:?} has {} partitions, expected one; drop the view, and create it again",
                    topic.partitions
                ),
            });
        }
        let view = ViewTable::new(engine.context(), topic.clone(), stored.spec.clone())?;
        let table = view.indexed().ok_or_else(missing)?;
        let columns = view.schema();
        let declared = |name: &String| Some(columns.fields().find(name)?.1.clone());
        let key: Option<Vec<_>> = view.key_columns().iter().map(declared).collect();
        let key = key.ok_or_else(missing)?;
        let (key_layout, key_projection) = key_layout(&table.layout, &key).ok_or_else(missing)?;
        Ok(Self {
            name: name.to_owned(),
            audience: stored.spec.audience().ok_or_else(missing)?.clone(),
            version: version(&engine, &stored.spec, &topic),
            partition: only_partition(&topic),
            columns,
            key,
            engine,
            stored,
            table,
            key_layout,
            key_projection,
        })
    }

    /// Returns whether the view still has this definition.
    #[must_use]
    pub fn is_current(&self) -> bool {
        let stored = self.engine.materialized.stored(&self.name);
        let topic = self.engine.topics().topic(&self.name);
        stored.zip(topic).is_some_and(|(stored, topic)| {
            stored.deployment.generation == self.stored.deployment.generation
                && version(&self.engine, &stored.spec, &topic) == self.version
        })
    }

    /// Checks that the view's topic has a whole result that its audience may see.
    ///
    /// # Errors
    /// As for a query of the view that cannot wait for its computation.
    pub async fn check(&self) -> Result<(), Error> {
        let context = self.engine.context();
        let topic = context.log.topic(&self.name);
        topic.iter().try_for_each(TopicView::check_not_replaced)?;
        let topic = &self.table.topic;
        let health = context.view_health(topic, OnPartial::RunQuery).await?;
        let is_stale = health.warnings.iter().any(|one| one.contains(OUT_OF_DATE));
        if health.is_partial || (is_stale && self.had_other_rows_and_audience()) {
            return Err(no_result_yet(&self.name));
        }
        Ok(())
    }

    /// Returns whether an earlier generation can have had another option `live`, or none. The topic can then
    /// have tombstones of rows that the present audience could never see.
    #[must_use]
    pub fn had_other_audience(&self) -> bool {
        let may_have_forgotten = self.stored.deployment.history.len() >= Deployment::HISTORY_MAX;
        may_have_forgotten || self.specs_with_other_audience().next().is_some()
    }

    /// Converts a text to a value of the key column at `position`. Returns `None` if the column
    /// cannot have exactly that value, or its type cannot be compared by text.
    #[must_use]
    pub fn key_value(&self, position: usize, text: &str) -> Option<KeyValue> {
        let field = self.key.get(position).filter(|one| is_comparable(one))?;
        let text = match Type::of(field) {
            Type::Uuid => uuid_key(text)?,
            _ => text.to_owned(),
        };
        let parameter = Parameter {
            value: text.into(),
            sql_type: None,
        };
        let value = operand::value(&parameter, field)?.to_array().ok()?;
        let typed = cast(&value, field.data_type()).ok()?;
        if *cast(&typed, value.data_type()).ok()? != *value {
            return None;
        }
        let encoded = match self.table.columns.get(position) {
            Some(column) => column.encode_exactly(&value, value.data_type())?,
            None => Vec::new(),
        };
        let values = ClientValues::new(field, &typed, None).ok()?;
        let text = values.text(0)?.into_owned();
        Some(KeyValue { text, encoded })
    }

    /// Reads the rows whose key starts with one of `prefixes`, each of which joins the
    /// [`KeyValue::encoded`] of leading key columns.
    ///
    /// # Errors
    /// The log or the index cannot be read.
    pub async fn snapshot(&self, prefixes: Vec<Vec<u8>>) -> Result<LiveSnapshot, Error> {
        let context = self.engine.context();
        let selection = Selection::with_prefixes(prefixes);
        let pages = self.table.records(&context, selection).await?;
        let pages = pages.ok_or_else(|| no_result_yet(&self.name))?;
        Ok(LiveSnapshot {
            end: pages.first.ends[0],
            leader_epoch: context.log.bounds(self.partition).await?.leader_epoch,
            records: pages.all().map_ok(|page| page.records).boxed(),
        })
    }

    /// # Errors
    /// A record does not fit the view's schemas.
    pub fn decode(&self, records: &Columns) -> Result<LiveRows, Error> {
        let mut keys = Columns::default();
        for key in records.keys.iter() {
            keys.push(0, None, key, []);
        }
        let all = Vec::from_iter(0..self.columns.fields().len());
        Ok(LiveRows {
            keys: self.rows(&self.key_layout, &self.key_projection, &keys)?,
            values: self.rows(&self.table.layout, &all, records)?,
        })
    }

    fn rows(
        &self,
        layout: &Layout,
        projection: &[usize],
        records: &Columns,
    ) -> Result<RecordBatch, Error> {
        // An aggregate without GROUP BY has no key column.
        if projection.is_empty() {
            return Ok(RecordBatch::new_empty(Arc::new(Schema::empty())));
        }
        let builder = RowBuilder::new(layout, projection, self.engine.schemas());
        let mut rows = builder.with_null_misfits(&[]).build(records, 0)?;
        match rows.bad.pop() {
            Some(bad) => Err(Error::Schema {
                topic: self.name.clone(),
                reason: bad.reason,
            }),
            None => Ok(rows.batch),
        }
    }

    /// A replaced view keeps its old rows until it is computed again. If one statement both narrows
    /// the query and makes the view public, those rows must not reach any page.
    fn had_other_rows_and_audience(&self) -> bool {
        let mut earlier = self.specs_with_other_audience();
        earlier.any(|old| !self.stored.spec.keeps_state_of(&old))
    }

    fn specs_with_other_audience(&self) -> impl Iterator<Item = StreamSpec> {
        let history = self.stored.deployment.history.iter();
        history
            .filter_map(|(_, earlier)| StreamSpec::from_value(earlier).ok())
            .filter(|old| old.audience() != Some(&self.audience))
    }
}

fn only_partition(topic: &TopicView) -> TopicPartition {
    TopicPartition::new(topic.id, PartitionIndex(0))
}

fn version(engine: &Engine, spec: &StreamSpec, topic: &TopicView) -> String {
    let forks = engine.topics().forks(only_partition(topic));
    let restores = Vec::from_iter(forks.iter().map(|fork| fork.time.0));
    let view = spec.view.as_ref();
    let definition = view.map(|view| (&view.schema_ids, &view.live));
    json!([topic.id, topic.beginning.cut, restores, definition]).to_string()
}

/// Returns a layout whose values are the record keys of `rows`, and the positions of `key` in it.
fn key_layout(rows: &Layout, key: &[FieldRef]) -> Option<(Layout, Vec<usize>)> {
    let mut layout = Layout::with_schemas(&rows.topic, Rows::Valid, rows.keys.clone(), None);
    let mut fields = layout.schema.fields().to_vec();
    let mut projection = Vec::new();
    for declared in key {
        let at = layout.schema.index_of(declared.name()).ok()?;
        fields[at] = declared.clone();
        projection.push(at);
    }
    layout.schema = Arc::new(Schema::new(fields));
    Some((layout, projection))
}
