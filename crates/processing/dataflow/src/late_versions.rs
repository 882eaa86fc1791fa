//! Records that are late or in the future, and that are *versions*: rows of the right side of an
//! `ASOF JOIN`. A version holds until the next one, so its loss would make all later results wrong.
//!
//! Such a record takes a *path* of stateless operators directly to the join. It stays late for all other
//! readers of its source. A version is *missed* if it would have changed a final row.

use super::delta::Delta;
use super::operator::{Event, Operator, Step};
use super::program::Outputs;
use super::store::{Slot, Store, TIMES, number};
use super::{Input, LateRow, Program};
use arrow::array::UInt32Array;
use arrow::compute::take_record_batch;
use datafusion::common::{Result, internal_err};
use millstream_sql_dialect::windows::DAY_MS;
use millstream_task::QueryStatus;
use millstream_task::object::{Finding, FindingKind};
use std::collections::BTreeSet;

const MISSED: Slot<'static> = Slot::permanent(TIMES, b"v");
const COUNT: &[u8] = b"c";
/// Item with the time of the clock at the last missed version.
const LAST_MS: &[u8] = b"t";
/// Time for which a missed version is a problem.
const PROBLEM_MS: i64 = DAY_MS;

/// The ways in which the records of a source become versions.
#[derive(Default)]
pub(super) struct VersionUse {
    pub(super) paths: Vec<Path>,
    /// Set if they also pass a step with state, which takes no late record. Each one counts as missed.
    pub(super) is_indirect: bool,
    /// Set if the program reads them only as versions.
    pub(super) is_exclusive: bool,
}

pub(super) struct Path {
    /// A scan, and the stateless nodes above it.
    pub(super) nodes: Vec<usize>,
    /// Node of the join's window function.
    pub(super) join: usize,
}

/// Passes the versions among the late rows to their joins, and returns the changes of those. Removes the
/// rows from `late` that no result lacks.
pub(super) fn apply(
    program: &Program,
    store: &mut Store,
    input: Input<'_>,
    late: &mut Vec<LateRow>,
) -> Result<Outputs> {
    let mut outputs = Outputs::new();
    let indexes = Vec::from_iter(late.iter().filter(|it| it.has_time).map(|it| it.row));
    if indexes.is_empty() {
        return Ok(outputs);
    }
    let versions = &program.sources[input.source].versions;
    let mut missed = BTreeSet::<u32>::new();
    if versions.is_indirect {
        missed.extend(indexes.iter().copied());
    }
    for path in &versions.paths {
        let rows = &take_record_batch(input.rows, &UInt32Array::from(indexes.clone()))?;
        let mut step = Step {
            program,
            node: path.join,
            store,
            event: Event::Rows(Input { rows, ..input }),
            schema: &program.nodes[path.join].schema,
            output: Vec::new(),
            bytes_max: program.bytes_max(&Event::Rows(input)),
            // Rows then keep the indexes of their records.
            is_stream: true,
        };
        missed.extend(
            path.run(&mut step)?
                .into_iter()
                .map(|at| indexes[at as usize]),
        );
        outputs.entry(path.join).or_default().extend(step.output);
    }
    if !missed.is_empty() {
        store.add(MISSED, COUNT, missed.len() as i64)?;
        store.set(MISSED, LAST_MS, Some(&input.now_ms.to_le_bytes()));
    }
    late.retain(|it| !versions.is_exclusive || !it.has_time || missed.contains(&it.row));
    for it in late.iter_mut().filter(|it| missed.contains(&it.row)) {
        it.reason += "; final rows of an ASOF JOIN can lack this version";
    }
    Ok(outputs)
}

pub(super) fn missed(store: &Store) -> u64 {
    let count = store.get_in_memory(MISSED, COUNT);
    count.map_or(0, number).unsigned_abs()
}

/// Returns the time at which the last missed version is no longer a problem, if it still is.
pub(super) fn problem_end_ms(store: &Store, now_ms: i64) -> Option<i64> {
    let last_ms = store.get_in_memory(MISSED, LAST_MS).map(number)?;
    Some(last_ms.saturating_add(PROBLEM_MS)).filter(|end_ms| now_ms < *end_ms)
}

pub fn finding(query: &QueryStatus) -> Option<Finding> {
    query.has_missed_version_recently.then(|| {
        FindingKind::MissedVersions.with(format!(
            ": {} of the versions of its ASOF JOIN came too late, so rows that were already final can have an older version or none",
            query.missed_versions
        ))
    })
}

impl Path {
    /// Passes the rows of the step's event to the join. Returns the indexes of those that are missed.
    fn run(&self, step: &mut Step<'_>) -> Result<Vec<u32>> {
        let nodes = &step.program.nodes;
        let mut rows = Delta::concat(step.schema, Vec::new())?;
        for &node in &self.nodes {
            step.node = node;
            step.schema = &nodes[node].schema;
            match (&nodes[node].operator, step.event) {
                (Operator::Scan(scan), Event::Rows(input)) => scan.read(input, step)?,
                (operator, _) => operator.apply(0, &rows, step)?,
            }
            rows = Delta::concat(step.schema, std::mem::take(&mut step.output))?;
        }
        step.node = self.join;
        step.schema = &nodes[self.join].schema;
        let mut missed = Vec::new();
        if let Operator::Over(over) = &nodes[self.join].operator
            && let Some(as_of) = &over.as_of
        {
            for row in 0..rows.len() {
                if over.apply_late(as_of, &rows.take(&[row])?, step)? {
                    missed.push(rows.origins[row]);
                }
            }
            return Ok(missed);
        }
        internal_err!("a path of versions ends at no ASOF JOIN")
    }
}
