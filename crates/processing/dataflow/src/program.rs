//! A compiled query: its sources, its operators and the shape of its result.

use super::codec::Codec;
use super::compile::ColumnTimes;
use super::delta::{Delta, Expression};
use super::expiry::Expiry;
use super::failed_rows::Lifetime;
use super::late_versions::VersionUse;
use super::operator::{Event, Operator, Step};
use super::store::Store;
use arrow::datatypes::SchemaRef;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::logical_expr::LogicalPlan;
use millstream_schema::keyword;
use millstream_schema::layout::Layout;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Memory that the output of one operator may take for one record, even if the state limit is lower.
const OUTPUT_BYTES_MIN: usize = 256 << 20;
/// Version of all entries in release 0.4. Later versions are those of the layout.
const STATE_FORMAT: u32 = 4;

/// Changes that nodes have made before an event, by node.
pub(super) type Outputs = BTreeMap<usize, Vec<Delta>>;

/// Determines when results are emitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Emit {
    /// Every input corrects the result.
    #[default]
    Changes,
    /// A window appears once, when it closes.
    Final,
    /// Each record is joined with the state of the tables at the time it is processed. The result
    /// is never corrected.
    Stream,
}

#[derive(Debug, Clone)]
pub struct Options {
    /// Name of the view, for messages.
    pub name: String,
    pub emit: Emit,
    /// Distance of the watermark from event time. Without it no row is late and no window closes.
    pub lateness_ms: Option<i64>,
    /// Event time for which a closed window stays in the result. Without it the window stays for
    /// ever.
    pub retention_ms: Option<i64>,
    /// Rows that are further ahead of the clock are treated like late rows.
    pub future_ms_max: i64,
    /// Memory limit of the state.
    pub state_bytes_max: usize,
    /// Size of the parts in which large changes of the result are taken. The output of an operator
    /// for several records may be four times as large.
    pub part_bytes: usize,
    /// Names of the columns of a declared key.
    pub key: Vec<String>,
    /// Set for a stream with [`Emit::Final`]. It emits each row as soon as it is final, without a key.
    pub appends: bool,
    /// Event times that the writers of the inputs publish, by topic.
    pub input_times: BTreeMap<String, ColumnTimes>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            name: String::new(),
            emit: Emit::Changes,
            lateness_ms: None,
            retention_ms: None,
            future_ms_max: 3_600_000,
            state_bytes_max: 1 << 30,
            part_bytes: 16 << 20,
            key: Vec::new(),
            appends: false,
            input_times: BTreeMap::new(),
        }
    }
}

/// A topic that a program reads.
pub struct Source {
    pub topic: String,
    pub layout: Arc<Layout>,
    /// Ascending indexes of the needed columns of `layout`.
    pub projection: Vec<usize>,
    /// Set for `latest(topic)`.
    pub is_latest: bool,
    /// Set if its time is the watermark of the query that writes the topic.
    pub follows_writer: bool,
    pub(super) event_time: Option<Expression>,
    /// Watermark from which a row is late: the end of its first window, or else its event time.
    pub(super) deadline: Expiry,
    pub(super) versions: VersionUse,
}

/// Identity of the rows of a result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Key {
    /// These columns are unique. Without columns the result has at most one row.
    Columns(Vec<usize>),
    /// Rows have no key and are never deleted.
    Append,
    /// The key consists of all columns and the number of the copy.
    Row,
}

pub(super) struct Node {
    pub(super) operator: Operator,
    /// Indexes of earlier nodes.
    pub(super) inputs: Vec<usize>,
    pub(super) schema: SchemaRef,
    /// Set if a topic is read below this node other than through `latest`.
    pub(super) reads_records: bool,
    pub(super) lifetime: Lifetime,
    /// For each input, the parts of the operator's expressions that depend only on records. Empty
    /// unless the operator computes with values that can change.
    pub(super) record_checks: Vec<Vec<Expression>>,
}

pub struct Program {
    /// The optimized plan.
    pub plan: LogicalPlan,
    pub sources: Vec<Source>,
    pub schema: SchemaRef,
    pub key: Key,
    /// Event times of the result, for the queries that read it.
    pub times: ColumnTimes,
    /// Reason why the result can be right although a batch query of the same records has other rows.
    pub doubt: Option<&'static str>,
    /// Distance by which a time in a new row of the result can be behind the watermark.
    pub(super) delay_ms: i64,
    /// Time after which a row of the result does not change.
    pub(super) expiry: Expiry,
    pub(super) options: Options,
    /// Operators in topological order. The last one yields the result.
    pub(super) nodes: Vec<Node>,
    /// Number of state tables.
    pub(super) tables: usize,
    /// Codec of the result's rows; `None` if the result is append-only.
    pub(super) codec: Option<Codec>,
}

impl Program {
    /// Returns the hash by which release 0.4 identifies a state. It is the only proof for a state
    /// without a [`Self::layout`], so it must never change for a query that 0.4 could store.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint_in(STATE_FORMAT)
    }

    pub(super) fn fingerprint_in(&self, format: u32) -> u64 {
        let Options {
            emit,
            lateness_ms,
            retention_ms,
            ..
        } = &self.options;
        let mut parts = vec![format!(
            "{format} {emit:?} {} {retention_ms:?} {}",
            lateness_ms.is_some(),
            self.tables
        )];
        for source in &self.sources {
            parts.push(format!("{} {}", source.topic, source.is_latest));
            let times = self.options.input_times.get(&source.topic);
            parts.extend(
                source
                    .follows_writer
                    .then(|| serde_json::json!(times).to_string()),
            );
            parts.extend(
                source
                    .projection
                    .iter()
                    .map(|index| source.layout.schema.field(*index).name().clone()),
            );
        }
        for node in &self.nodes {
            parts.push(format!("{:?}", node.inputs));
            parts.extend(
                node.schema
                    .fields()
                    .iter()
                    .map(|field| keyword::unmarked(field).data_type().to_string()),
            );
        }
        // FNV-1a, because the hashers of the standard library may change between releases.
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        parts.join("\n").bytes().fold(0xcbf2_9ce4_8422_2325, step)
    }

    pub const fn state_bytes_max(&self) -> usize {
        self.options.state_bytes_max
    }

    /// Returns whether a join keeps every record of both sides.
    pub fn has_unbounded_join(&self) -> bool {
        self.nodes
            .iter()
            .any(|node| matches!(&node.operator, Operator::Join(join) if join.is_unbounded))
    }

    pub fn reads_clock(&self) -> bool {
        self.nodes
            .iter()
            .any(|node| matches!(node.operator, Operator::Temporal(_)))
    }

    /// Returns the latest stored value of `now()`.
    pub(super) fn clock_ms(&self, store: &Store) -> Option<i64> {
        let times = self.nodes.iter().filter_map(|node| match &node.operator {
            Operator::Temporal(temporal) => temporal.stored_ms(store).ok()?,
            _ => None,
        });
        times.max()
    }

    /// Passes an event through all operators and returns the change of the result.
    pub(super) fn run(&self, store: &mut Store, mut event: Event<'_>) -> Result<Delta> {
        self.pass(store, &mut event, Outputs::new())
    }

    /// Returns the limit for the output of an operator.
    pub(super) fn bytes_max(&self, event: &Event<'_>) -> usize {
        match event {
            // The task passes the records again in smaller batches.
            Event::Rows(input) if input.rows.num_rows() > 1 => 4 * self.options.part_bytes,
            _ => self.options.state_bytes_max.max(OUTPUT_BYTES_MIN),
        }
    }

    /// Like [`Self::run`]. An operator that closes only a part of its due state lowers the watermark
    /// in `event`.
    pub(super) fn pass(
        &self,
        store: &mut Store,
        event: &mut Event<'_>,
        mut earlier: Outputs,
    ) -> Result<Delta> {
        let bytes_max = self.bytes_max(event);
        let is_stream = self.options.emit == Emit::Stream;
        let mut deltas: Vec<Delta> = Vec::with_capacity(self.nodes.len());
        for (index, node) in self.nodes.iter().enumerate() {
            let inputs: Vec<&Delta> = node.inputs.iter().map(|input| &deltas[*input]).collect();
            let mut step = Step {
                program: self,
                node: index,
                store,
                event: *event,
                schema: &node.schema,
                output: earlier.remove(&index).unwrap_or_default(),
                bytes_max,
                is_stream,
            };
            let savepoint = step.store.savepoint();
            node.operator.run(&inputs, &mut step)?;
            // A stream keeps only its tables. Subqueries over its records start empty in each batch.
            if is_stream
                && node.reads_records
                && node
                    .inputs
                    .iter()
                    .all(|input| self.nodes[*input].reads_records)
            {
                step.store.roll_back(savepoint);
            }
            if let Event::Watermark(reached_ms) = step.event {
                *event = Event::Watermark(reached_ms);
            }
            deltas.push(Delta::concat(&node.schema, step.output)?);
        }
        deltas
            .pop()
            .ok_or_else(|| internal_datafusion_err!("a program has no operator"))
    }
}
