//! A materialized view as a table of its current rows.

use super::health::OnPartial;
use super::spec::PinnedSchemas;
use crate::both::index::IndexedTable;
use crate::both::query::Context;
use crate::both::topic::latest::LatestTable;
use crate::both::topic::table::TopicTable;
use crate::worker::index::exec::{Fallback, ScanPlan};
use crate::worker::view::past::PastView;
use crate::worker::view::substitute::Substitute;
use crate::{Error, StreamSpec};
use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::streaming::StreamingTableExec;
use millstream_schema::layout::{Layout, Rows};
use millstream_schema::{SchemaLookup, keyword};
use millstream_task::TopicView;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct ViewTable {
    /// The view's topic. Its first columns are those of the view.
    pub(crate) table: Arc<TopicTable>,
    schema: SchemaRef,
    spec: StreamSpec,
}

impl ViewTable {
    pub(crate) fn new(
        context: Arc<Context>,
        topic: TopicView,
        spec: StreamSpec,
    ) -> Result<Self, Error> {
        let ids = spec
            .view
            .iter()
            .flat_map(|view| &view.schema_ids)
            .map(|(subject, id)| (subject.clone(), Some(*id)));
        // A stored query keeps the columns that the view had when its statement ran.
        let ids = ids.chain(context.bindings.schema_ids.clone());
        let schemas = PinnedSchemas {
            registry: context.schemas.clone(),
            ids: ids.collect(),
        };
        let mut layout = Layout::of(&topic.name, Rows::Valid, &schemas)?;
        context.note_sampled(&layout);
        let Some(schema) = layout.values.as_ref().map(|table| table.arrow()) else {
            let reason =
                "it was deleted; repeat the view's statement with CREATE OR REPLACE".to_owned();
            return Err(Error::Schema {
                topic: topic.name,
                reason,
            });
        };
        let text = schemas
            .latest(&spec.subject())
            .map(|registered| registered.text);
        let schema = keyword::view_columns(&text.unwrap_or_default(), schema);
        // A view can have a column such as `_key`. It keeps its name, and the hidden metadata
        // column gets another.
        let mut fields = schema.fields().to_vec();
        for field in &layout.schema.fields()[schema.fields().len()..] {
            let suffix = if schema.index_of(field.name()).is_ok() {
                "$record"
            } else {
                ""
            };
            fields.push(Arc::new(
                field
                    .as_ref()
                    .clone()
                    .with_name(format!("{}{suffix}", field.name())),
            ));
        }
        layout.schema = Arc::new(Schema::new(fields));
        Ok(Self {
            table: Arc::new(TopicTable {
                context,
                topic,
                layout: Arc::new(layout),
            }),
            schema,
            spec,
        })
    }

    /// Returns whether rows can change. Otherwise every record of the topic is a row.
    pub(crate) fn has_key(&self) -> bool {
        self.spec
            .view
            .as_ref()
            .is_some_and(|view| view.key_schema.is_some())
    }

    pub(crate) fn key_columns(&self) -> &[String] {
        self.spec
            .view
            .as_ref()
            .map_or(&[], |view| &view.key_columns)
    }

    /// Returns `None` if the rows have no key, or are those of the past.
    pub(crate) fn indexed(&self) -> Option<IndexedTable> {
        let state_bytes = self
            .spec
            .state
            .as_ref()
            .map_or(0, |state| state.options.state_bytes);
        (self.has_key() && self.table.context.log.as_of.is_none())
            .then(|| IndexedTable::new(&self.table, self.key_columns(), Some(state_bytes)))
    }
}

#[async_trait]
impl TableProvider for ViewTable {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>, DataFusionError> {
        Ok(self.table.context.key_filter_pushdown(filters))
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        let context = &self.table.context;
        let projection = projection
            .cloned()
            .unwrap_or_else(|| (0..self.schema.fields().len()).collect());
        let limit = limit.filter(|_| filters.is_empty());
        if let Some(time) = context.past_time()? {
            let schema = Arc::new(self.schema.project(&projection)?);
            let past = Arc::new(PastView {
                table: self.table.clone(),
                spec: self.spec.clone(),
                schema: schema.clone(),
                projection,
                time,
            });
            past.check().await?;
            let exec = StreamingTableExec::try_new(schema, vec![past], None, [], false, limit)?;
            return Ok(Arc::new(exec));
        }
        // Another view has read the records of this one, and its index has only recent states.
        if context.log.seen.is_some() {
            let table = TopicTable::clone(&self.table);
            let records: Box<dyn TableProvider> = if self.has_key() {
                Box::new(LatestTable { table })
            } else {
                Box::new(table)
            };
            return records.scan(state, Some(&projection), &[], limit).await;
        }
        let on_partial = if Substitute::is_possible(&self.spec) && !context.log.is_repeatable() {
            OnPartial::RunQuery
        } else {
            OnPartial::Wait
        };
        let health = context.view_health(&self.table.topic, on_partial).await?;
        context.counters.warn(health.warnings);
        if health.is_partial {
            let schema = Arc::new(self.schema.project(&projection)?);
            let query = Arc::new(Substitute {
                table: self.table.clone(),
                spec: self.spec.clone(),
                schema: schema.clone(),
                projection,
            });
            let exec = StreamingTableExec::try_new(schema, vec![query], None, [], false, limit)?;
            return Ok(Arc::new(exec));
        }
        let Some(table) = self.indexed() else {
            return self.table.scan(state, Some(&projection), &[], limit).await;
        };
        let mut fallback = Fallback::None;
        if context.log.is_repeatable() {
            let table = TopicTable::clone(&self.table);
            let records = LatestTable { table };
            fallback = Fallback::Scan(records.scan(state, Some(&projection), &[], None).await?);
        }
        let plan = ScanPlan::new(table, state, projection, filters)?;
        plan.start(context.clone(), fallback).await
    }
}
