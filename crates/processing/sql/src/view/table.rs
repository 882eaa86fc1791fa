//! A materialized view as a table of its current rows. Equalities on the first key columns become a
//! lookup.

use super::encoding::RowEncoder;
use super::health::OnPartial;
use super::spec::PinnedSchemas;
use super::substitute::Substitute;
use crate::counters::Source;
use crate::query::Context;
use crate::topic::layout::{Layout, Rows};
use crate::topic::rows::RowBuilder;
use crate::topic::table::TopicTable;
use crate::{Error, StreamSpec};
use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{DataType, Schema, SchemaRef};
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{
    BinaryExpr, Expr, Operator, TableProviderFilterPushDown, TableType,
};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::{StreamExt, TryFutureExt};
use millstream_schema::{JSON_TEXT, SchemaLookup, key_subject, keyword};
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

    /// Returns the value that `filter` requires of a column, if equal values of its type have equal
    /// encodings.
    fn required_value(&self, column: &str, filter: &Expr) -> Option<ArrayRef> {
        let Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Eq,
            right,
        }) = filter
        else {
            return None;
        };
        let (Expr::Column(named), Expr::Literal(value, _)) = (left.as_ref(), right.as_ref()) else {
            return None;
        };
        let field = self
            .schema
            .field_with_name(column)
            .ok()
            .filter(|_| named.name == column)?;
        let is_exact = match field.data_type() {
            DataType::Utf8 => !field.metadata().contains_key(JSON_TEXT),
            DataType::Int16
            | DataType::Int32
            | DataType::Int64
            | DataType::Date32
            | DataType::Timestamp(..)
            | DataType::Decimal128(..) => true,
            _ => false,
        };
        value
            .to_array()
            .ok()
            .filter(|value| is_exact && value.data_type() == field.data_type())
    }

    /// Returns the start of the keys of all rows that can match the filters.
    fn key_prefix(&self, filters: &[Expr]) -> Result<Vec<u8>, DataFusionError> {
        let value = |name: &str| {
            filters
                .iter()
                .find_map(|filter| self.required_value(name, filter))
        };
        let known: Vec<_> = self
            .key_columns()
            .iter()
            .map_while(|name| Some((name, value(name)?)))
            .collect();
        if known.is_empty() {
            return Ok(Vec::new());
        }
        let is_whole_key = known.len() == self.key_columns().len();
        let encoder = RowEncoder::of(&self.spec, &key_subject(&self.spec.output));
        Ok(encoder.prefix(&RecordBatch::try_from_iter(known)?, is_whole_key)?)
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
        let answer = |filter: &&Expr| match self
            .key_columns()
            .iter()
            .any(|name| self.required_value(name, filter).is_some())
        {
            true => TableProviderFilterPushDown::Inexact,
            false => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(answer).collect())
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        let context = &self.table.context;
        let on_partial = match Substitute::is_possible(&self.spec) {
            true => OnPartial::RunQuery,
            false => OnPartial::Wait,
        };
        let health = context.view_health(&self.table.topic, on_partial).await?;
        context.counters.warn(health.warnings);
        let projection = projection
            .cloned()
            .unwrap_or_else(|| (0..self.schema.fields().len()).collect());
        let schema = Arc::new(self.schema.project(&projection)?);
        let limit = limit.filter(|_| filters.is_empty());
        let scan: Arc<dyn PartitionStream> = if health.is_partial {
            Arc::new(Substitute {
                table: self.table.clone(),
                spec: self.spec.clone(),
                schema: schema.clone(),
                projection,
            })
        } else if self.has_key() {
            Arc::new(ViewScan {
                table: self.table.clone(),
                schema: schema.clone(),
                projection,
                prefix: self.key_prefix(filters)?,
                limit: limit.unwrap_or(usize::MAX),
            })
        } else {
            return self.table.scan(state, Some(&projection), &[], limit).await;
        };
        Ok(Arc::new(StreamingTableExec::try_new(
            schema,
            vec![scan],
            None,
            [],
            false,
            limit.filter(|_| health.is_partial),
        )?))
    }
}

#[derive(Debug, Clone)]
struct ViewScan {
    table: Arc<TopicTable>,
    schema: SchemaRef,
    projection: Vec<usize>,
    prefix: Vec<u8>,
    limit: usize,
}

impl PartitionStream for ViewScan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, task: Arc<TaskContext>) -> SendableRecordBatchStream {
        let Self {
            table,
            schema,
            projection,
            prefix,
            limit,
        } = self.clone();
        let rows = async move {
            let context = table.context.clone();
            let views = &context.materialized;
            let snapshot = views.read(&context, &table.topic, &prefix, limit).await?;
            let reservation = MemoryConsumer::new(format!("reading {}", table.topic.name))
                .register(task.memory_pool());
            let mut row_builder =
                RowBuilder::new(&table.layout, &projection, context.schemas.clone());
            let mut left_out = 0;
            let batches = snapshot
                .batches
                .map(move |records| -> Result<_, DataFusionError> {
                    let records = records?;
                    reservation.try_resize(records.payload_bytes())?;
                    let converted = row_builder.build(&records, 0).map_err(Error::from)?;
                    left_out += converted.bad.len() as u64;
                    context
                        .counters
                        .add_rows(converted.batch.num_rows(), converted.bad.len());
                    context
                        .counters
                        .set_left_out(&table.topic.name, (0, Source::Log), left_out);
                    Ok(converted.batch)
                });
            Ok::<_, DataFusionError>(batches)
        };
        Box::pin(RecordBatchStreamAdapter::new(
            schema,
            rows.try_flatten_stream(),
        ))
    }
}
