//! Last step of the compiler: checks the options against the query, and determines the types and
//! the key of the result.

use super::{Compiler, DraftNode, Properties, column, nullable};
use crate::codec::Codec;
use crate::expiry::Expiry;
use crate::failed_rows::Lifetime;
use crate::operator::Operator;
use crate::operator::retention::Retention;
use crate::operator::unique::Unique;
use crate::program::Node;
use crate::{Emit, Error, Key, Program};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::{DFSchema, Result};
use std::sync::Arc;

const NO_TOPIC: &str =
    "the query reads no topic, or its condition is never true; name a topic after FROM";
const NO_RECORDS: &str = "a stream reads the records of a topic, and can join them with latest(...) of others; \
    use CREATE MATERIALIZED VIEW for anything else";
const NO_LATENESS: &str = "emit = 'final' and retention need to know when a window closes; add the option lateness, such as lateness = '1 minute'";
const NO_EVENT_TIME: &str = "the option lateness needs an event time: a timestamp of a topic, not of latest(...), in date_bin, hop, \
    session, the interval of a join, MATCH_CONDITION or the ORDER BY of OVER; add one, or leave the option out";
const NOT_FINAL: &str = "rows of this query can change at any time, so emit = 'final' is impossible; group by a window last \
    (date_bin, or window_end of hop or session), or use emit = 'changes'";
const LOST_TIME: &str = "a step of this query has no event time that the option lateness could use, so its rows can change at any time. \
    A deduplication or window function keeps the event time if ORDER BY starts with that timestamp, ascending, and it reads no later rows, \
    or if the window is among its keys: PARTITION BY id, date_bin(...). Tables have no event time, and a view has one only with lateness and \
    without retention. Change that step, or use a materialized view without lateness";
const CHANGING_STREAM: &str = "rows of this query can change at any time, but a stream never corrects its output; use CREATE MATERIALIZED VIEW";
const NO_WINDOW: &str = "the option retention needs a window that closes among the columns of the view; select date_bin of a topic's time, \
    or window_end of hop or session";

impl Compiler<'_> {
    pub(super) fn finish(mut self, root: usize, result: &DFSchema) -> Result<Program> {
        if self.drafts[root].properties.mixes_records {
            return Err(self.refuse(
                "grouping, a window function or DISTINCT over a topic",
                "use CREATE MATERIALIZED VIEW",
            ));
        }
        let root = self.follow_writers(root)?;
        let retention = self.retention(root)?;
        let mut properties = self.inherit(root);
        self.finish_rankings()?;
        self.prune_partitions()?;
        self.route_late_versions(root)?;
        self.check(&properties, retention.as_ref())?;
        let (times, expiry) = self.publish(root)?;
        let delay_ms = self.delay_ms(&times);
        properties.keys.retain(|_| !self.options.appends);
        self.finish_sources()?;
        properties.is_append_only &= retention.is_none();
        let schema = with_marks(&plain_schema(self.schema(root)), result);
        let plan = self.drafts[root].plan.clone();
        let lifetimes = (0..self.drafts.len()).map(|node| self.lifetime(node));
        let lifetimes = lifetimes.collect::<Result<Vec<_>>>()?;
        let doubt = self.doubt();
        let declared = self.declared_key(&schema)?;
        let unique = self.unique(&declared, &properties, &schema)?;
        let errors = lifetimes.into_iter().zip(self.record_checks()?);
        let node = |(draft, (lifetime, record_checks)): (DraftNode<'_>, _)| Node {
            schema: nullable(draft.plan.schema()),
            operator: draft.operator,
            inputs: draft.inputs,
            reads_records: draft.properties.reads_records,
            lifetime,
            record_checks,
        };
        let mut nodes: Vec<Node> = self.drafts.into_iter().zip(errors).map(node).collect();
        let mut input = root;
        for operator in
            std::iter::once(retention.map_or(Operator::Union, Operator::Retention)).chain(unique)
        {
            let lifetime = Lifetime {
                expiry: Expiry::default(),
                ..nodes[root].lifetime
            };
            nodes.push(Node {
                operator,
                inputs: vec![input],
                reads_records: properties.reads_records,
                schema: schema.clone(),
                lifetime,
                record_checks: Vec::new(),
            });
            input = nodes.len() - 1;
        }
        Ok(Program {
            plan,
            times,
            doubt,
            delay_ms,
            expiry,
            codec: (!properties.is_append_only)
                .then(|| Codec::of(&schema))
                .transpose()?,
            key: if declared.is_empty() {
                key(properties)
            } else {
                Key::Columns(declared)
            },
            nodes,
            sources: self.sources,
            options: self.options,
            tables: self.tables,
            schema,
        })
    }

    fn lifetime(&self, node: usize) -> Result<Lifetime> {
        let schema = self.schema(node);
        let mut expiry = Expiry::default();
        for expr in (0..schema.fields().len()).map(|index| column(schema, index)) {
            if let Some(retention_ms) = self.options.retention_ms
                && let Some(time) = self.time_of(node, &expr)
                && time.is_window
                && time.closes
                && time.requirements.is_empty()
            {
                let lag_ms =
                    time.lag_ms
                        .saturating_add(if time.is_retained { 0 } else { retention_ms });
                let instant = self.instant(&expr, &time)?;
                expiry.0.push((self.expression(&instant, schema)?, lag_ms));
            }
        }
        let properties = &self.drafts[node].properties;
        Ok(Lifetime {
            can_change: !properties.is_append_only,
            has_record: properties.grows_with_records,
            expiry,
        })
    }

    /// Returns the indexes of the columns of the declared key.
    fn declared_key(&self, schema: &Schema) -> Result<Vec<usize>> {
        let mut columns = Vec::new();
        for name in &self.options.key {
            let Some(index) = schema
                .index_of(name)
                .ok()
                .filter(|index| !columns.contains(index))
            else {
                let names: Vec<&str> = schema
                    .fields()
                    .iter()
                    .map(|field| field.name().as_str())
                    .collect();
                let reason = format!(
                    "the option key names {name:?}; expected columns of the view, each once: {}",
                    names.join(", ")
                );
                return Err(Error::Invalid { reason }.into());
            };
            columns.push(index);
        }
        Ok(columns)
    }

    /// Returns the operator that enforces a declared key, unless the query makes it unique.
    fn unique(
        &mut self,
        declared: &[usize],
        result: &Properties,
        schema: &Schema,
    ) -> Result<Option<Operator>> {
        let is_covered = |key: &Vec<usize>| key.iter().all(|column| declared.contains(column));
        if declared.is_empty() || result.keys.iter().any(is_covered) {
            return Ok(None);
        }
        Ok(Some(Operator::Unique(Unique {
            table: self.new_table(),
            columns: declared.to_vec(),
            codec: Codec::of(&schema.project(declared)?)?,
        })))
    }

    fn retention(&mut self, root: usize) -> Result<Option<Retention>> {
        let Some(retention_ms) = self.options.retention_ms else {
            return Ok(None);
        };
        let schema = self.schema(root);
        let mut expiry = Expiry::default();
        for expr in (0..schema.fields().len()).map(|index| column(schema, index)) {
            if let Some(mut time) = self.time_of(root, &expr).filter(|time| time.is_window)
                && self.apply_requirements(&mut time)?
            {
                let lag_ms =
                    time.lag_ms
                        .saturating_add(if time.is_retained { 0 } else { retention_ms });
                let instant = self.instant(&expr, &time)?;
                expiry.0.push((self.expression(&instant, schema)?, lag_ms));
            }
        }
        Ok(Some(Retention {
            table: self.new_table(),
            codec: Codec::of(schema.as_arrow())?,
            expiry,
        }))
    }

    fn check(&self, result: &Properties, retention: Option<&Retention>) -> Result<()> {
        let emit = self.options.emit;
        let has_lateness = self.options.lateness_ms.is_some();
        let lacks_time = has_lateness && self.deadlines.is_empty();
        let is_open = emit == Emit::Final && !result.is_append_only;
        let problems = [
            (self.sources.is_empty(), NO_TOPIC),
            (
                emit == Emit::Stream && self.sources.iter().all(|source| source.is_latest),
                NO_RECORDS,
            ),
            (
                !has_lateness && (emit == Emit::Final || retention.is_some()),
                NO_LATENESS,
            ),
            ((lacks_time || is_open) && self.can_lose_time(), LOST_TIME),
            (lacks_time, NO_EVENT_TIME),
            (is_open && self.options.appends, CHANGING_STREAM),
            (is_open, NOT_FINAL),
            (
                retention.is_some_and(|retention| retention.expiry.is_never()),
                NO_WINDOW,
            ),
        ];
        let problem = problems.into_iter().find(|problem| problem.0);
        problem.map_or(Ok(()), |(_, reason)| {
            Err(Error::Invalid {
                reason: reason.to_owned(),
            }
            .into())
        })
    }

    /// Returns whether the query has a step below its last grouping that can lack an event time.
    fn can_lose_time(&self) -> bool {
        let mut groupings = 0;
        self.drafts.iter().any(|draft| match &draft.operator {
            Operator::Aggregate(_) => {
                groupings += 1;
                groupings > 1
            }
            Operator::TopN(_) | Operator::Over(_) => true,
            _ => false,
        }) || self
            .sources
            .iter()
            .all(|source| source.is_latest && !source.follows_writer)
    }

    fn finish_sources(&mut self) -> Result<()> {
        for source in &mut self.sources {
            source.projection.sort_unstable();
            source.projection.dedup();
        }
        for (index, (instant, lag_ms)) in std::mem::take(&mut self.deadlines) {
            let source = &self.sources[index];
            let schema = DFSchema::try_from(source.layout.schema.project(&source.projection)?)?;
            if let Some(time) = self.event_times.remove(&index) {
                if source.follows_writer {
                    let what = format!(
                        "a second event time for {:?} ({time} beside that of its writer)",
                        source.topic
                    );
                    return Err(self.refuse(&what, "use one of them, or leave out lateness"));
                }
                self.sources[index].event_time = Some(self.expression(&time, &schema)?);
            }
            let instant = self.expression(&instant, &schema)?;
            self.sources[index].deadline.add((instant, lag_ms));
        }
        Ok(())
    }
}

fn key(result: Properties) -> Key {
    match result.keys.into_iter().next() {
        Some(mut columns) if !(result.is_append_only && result.grows_with_records) => {
            columns.sort_unstable();
            columns.dedup();
            Key::Columns(columns)
        }
        _ if result.is_append_only => Key::Append,
        _ => Key::Row,
    }
}

/// Returns a schema without the alternative representations of text and bytes.
fn plain_schema(schema: &DFSchema) -> SchemaRef {
    let plain = |field: &Arc<Field>| {
        field
            .as_ref()
            .clone()
            .with_data_type(plain_type(field.data_type()))
    };
    Arc::new(Schema::new(
        nullable(schema)
            .fields()
            .iter()
            .map(plain)
            .collect::<Vec<_>>(),
    ))
}

fn plain_type(data_type: &DataType) -> DataType {
    match data_type {
        DataType::Utf8View | DataType::LargeUtf8 => DataType::Utf8,
        DataType::BinaryView | DataType::LargeBinary => DataType::Binary,
        DataType::Dictionary(_, value) => plain_type(value),
        other => other.clone(),
    }
}

/// Gives the columns that a compiled plan computes the marks of the types in its result.
pub fn with_marks(columns: &Schema, result: &DFSchema) -> SchemaRef {
    let mut fields = Vec::from_iter(columns.fields().iter().map(|it| it.as_ref().clone()));
    for (field, marked) in fields.iter_mut().zip(result.fields()) {
        field.set_metadata(marked.metadata().clone());
    }
    Arc::new(Schema::new(fields))
}
