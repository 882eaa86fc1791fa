//! Origins: the partitions at which records entered the cluster.
//!
//! A step with several tasks mixes the records of its input partitions, so its output is in order
//! only within each origin. While a reader with event time is downstream, the first step writes the
//! origin into a header, and later steps keep it. The reader keeps one time for each origin.

use crate::input::Input;
use crate::output::handle::TaskHandle;
use crate::{InputPartition, Output, partition_of};
use millstream_record::{Columns, HeaderColumn};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Its value has eight hexadecimal digits, because many consumers expect text in headers.
const HEADER: &str = "millstream.origin";

/// A partition at which records of one input of a stateful task entered the cluster: a partition
/// of that input, or one upstream of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Origin {
    /// Index into [`crate::StatefulPlan::inputs`].
    pub input: usize,
    #[serde(rename = "partition")]
    id: i32,
}

impl Origin {
    /// Returns the origin for a partition of a topic that is upstream of `input`.
    #[must_use]
    pub fn upstream(input: usize, topic: &str, partition: i32) -> Self {
        let id = upstream_id(topic, partition);
        Self { input, id }
    }

    /// Returns the number under which operators store its time. It is the index of a partition of
    /// the input, and a negative hash for a partition upstream.
    #[must_use]
    pub const fn id(self) -> i32 {
        self.id
    }
}

impl From<InputPartition> for Origin {
    fn from(InputPartition { input, partition }: InputPartition) -> Self {
        Self {
            input,
            id: partition,
        }
    }
}

/// The origins that the records of a stateful task can have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origins {
    /// Set if deployments write to the inputs. Time then moves only with a [`crate::Horizon`].
    pub has_writers: bool,
    /// Set if the task is a function with event time, and steps upstream can mix its records.
    pub is_mixed: bool,
    /// Set if a step upstream can have a [`crate::Frontier`], which also moves without records.
    pub is_delayed: bool,
    /// Without writers, all partitions with an event time. The time of the slowest counts at once.
    pub direct: Vec<Origin>,
    /// Origins that a header may name. Clients can forge it, so other values are ignored.
    pub upstream: BTreeSet<Origin>,
    /// Origin of the records that are older than the reader, for each input that has only one.
    pub unmarked: BTreeMap<usize, Origin>,
}

impl Origins {
    /// Returns the origin of a record of the partition `from`.
    #[must_use]
    pub fn of(&self, from: InputPartition, records: &Columns, at: usize) -> Origin {
        if self.upstream.is_empty() {
            return from.into();
        }
        let known = marked(from, records, at).filter(|origin| self.upstream.contains(origin));
        known.unwrap_or_else(|| *self.unmarked.get(&from.input).unwrap_or(&from.into()))
    }

    /// Returns whether a header names an unknown origin, which can be a new partition.
    pub(crate) fn lacks_any(&self, from: InputPartition, records: &Columns) -> bool {
        let mut all = (0..records.len()).filter_map(|at| marked(from, records, at));
        self.has_writers && all.any(|origin| !self.upstream.contains(&origin))
    }
}

impl TaskHandle {
    /// Writes the origins into the records for `topic`, if a reader needs them. `read_from` maps the
    /// index of an input record to its partition.
    pub fn mark_origins<'a>(
        &self,
        input: &Columns,
        output: &mut Output,
        topic: &str,
        read_from: impl Fn(u32) -> &'a Input,
    ) {
        let footprints = &self.job.repeats;
        if footprints.own.origin_inputs.is_empty() {
            return;
        }
        let pipeline = footprints.all.pipeline();
        if !pipeline.needs_origins(topic) {
            return;
        }
        let mut partitions = BTreeMap::new();
        let mut headers = HeaderColumn::default();
        for (at, from) in output.inputs.iter().enumerate() {
            let read = read_from(*from);
            let (own, is_trusted) = &*partitions.entry(read.partition).or_insert_with(|| {
                let index = upstream_id(&read.topic, read.partition.partition.0);
                (format!("{index:08x}"), pipeline.has_origins(&read.topic))
            });
            let kept = header(input, *from as usize).filter(|_| *is_trusted);
            // The result of a timer has no input topic, and enters the cluster at the output.
            let origin = (!read.topic.is_empty()).then(|| (HEADER, kept.or(Some(own.as_bytes()))));
            let others = output.records.headers.get(at).filter(|it| it.0 != HEADER);
            headers.push(origin.into_iter().chain(others));
        }
        output.records.headers = headers;
    }
}

fn upstream_id(topic: &str, partition: i32) -> i32 {
    partition_of(topic.as_bytes(), i32::MAX).wrapping_add(partition) | i32::MIN
}

fn marked(from: InputPartition, records: &Columns, at: usize) -> Option<Origin> {
    let digits = std::str::from_utf8(header(records, at)?).ok()?;
    let id = u32::from_str_radix(digits, 16).ok()?.cast_signed();
    Some(Origin {
        input: from.input,
        id,
    })
}

fn header(records: &Columns, at: usize) -> Option<&[u8]> {
    records.headers.get(at).find(|it| it.0 == HEADER)?.1
}
