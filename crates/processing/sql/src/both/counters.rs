//! Statistics of a running query.

use crate::Error;
use millstream_schema::{MisfitCounts, misfit_warning};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Counters of one running query. [`Self::stats`] reads them.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    rows_read: AtomicU64,
    bad_rows: AtomicU64,
    bytes_read: AtomicU64,
    batches_skipped: AtomicU64,
    rows_returned: AtomicU64,
    /// Maximum number of skipped records in a single scan, by topic, partition and source. A
    /// self-join scans a partition twice and skips the same records.
    left_out: Mutex<BTreeMap<(Subject, Part), u64>>,
    /// Topics of which a scan decodes only the records that can meet its conditions.
    filtered: Mutex<BTreeSet<String>>,
    /// Warnings about the views and tables that the query reads. Its planning finds them.
    warnings: Mutex<BTreeSet<String>>,
    /// Warnings that arise while the query runs. Their reader takes them.
    pub(crate) notices: Mutex<Vec<String>>,
    /// Number of calls that the worker has made to the node.
    node_calls: AtomicU64,
    has_kept_plan: AtomicBool,
    /// Error of a scan. An exchange between nodes would keep only its text.
    pub(crate) scan_error: Mutex<Option<Error>>,
}

/// Place of the records that a scan reads.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub(crate) enum Source {
    Log,
    Files,
    /// Records that the files have with an older schema, or not at all.
    LogBeforeFiles,
}

/// A partition, and the source of some of its records.
type Part = (i32, Source);
/// The topic and the field of a [`LeftOut`].
type Subject = (String, Option<String>);

/// Counters of one node's part of a distributed query.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct PartReport {
    stats: Stats,
    left_out: Vec<((String, Part), u64)>,
    #[serde(default)]
    misfits: Vec<((Subject, Part), u64)>,
}

/// Number of records that a query skipped because they do not match the schema of their topic. The
/// table `"topic$quarantine"` contains them.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LeftOut {
    pub topic: String,
    /// Set if the query has kept the records, and read their values of this field as null.
    pub field: Option<String>,
    pub records: u64,
    /// Set if the query has dropped records without decoding them, so that more can be malformed.
    pub is_partial: bool,
}

impl LeftOut {
    /// Returns the sentence that must accompany a partial count.
    #[must_use]
    pub fn caveat(&self) -> Option<String> {
        self.is_partial.then(|| format!(
            "the count for {:?} covers only the decoded records, which are those that can meet the condition",
            self.topic
        ))
    }

    /// Returns the warning about the values of [`Self::field`].
    #[must_use]
    pub fn field_warning(&self) -> Option<String> {
        let field = self.field.as_ref()?;
        Some(misfit_warning(&self.topic, field, self.records))
    }
}

/// Statistics of a query.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Stats {
    /// Number of rows read from topics.
    pub rows_read: u64,
    /// Number of skipped records that do not match the schema of their topic. They are in
    /// `"topic$quarantine"`.
    pub bad_rows: u64,
    /// Bytes read from the log and from files.
    pub bytes_read: u64,
    /// Number of batches skipped because of their headers.
    pub batches_skipped: u64,
    /// Number of returned rows.
    pub rows_returned: u64,
    /// Number of calls that the worker has made to the node.
    pub node_calls: u64,
    /// Set if the query needed no planning.
    #[serde(default)]
    pub has_kept_plan: bool,
}

impl Counters {
    /// Takes over the figures of the worker that runs the query.
    pub(crate) fn set(&self, stats: Stats, left_out: &[LeftOut]) {
        self.rows_read.store(stats.rows_read, Ordering::Relaxed);
        self.bad_rows.store(stats.bad_rows, Ordering::Relaxed);
        self.bytes_read.store(stats.bytes_read, Ordering::Relaxed);
        self.batches_skipped
            .store(stats.batches_skipped, Ordering::Relaxed);
        self.node_calls.store(stats.node_calls, Ordering::Relaxed);
        self.has_kept_plan
            .store(stats.has_kept_plan, Ordering::Relaxed);
        for one in left_out {
            let subject = (one.topic.clone(), one.field.clone());
            self.raise(subject, (0, Source::Log), one.records);
            if one.is_partial {
                self.set_filtered(&one.topic);
            }
        }
    }

    pub(crate) fn set_filtered(&self, topic: &str) {
        self.filtered.lock().insert(topic.to_owned());
    }

    pub(crate) fn warn(&self, warnings: Vec<String>) {
        self.warnings.lock().extend(warnings);
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warnings.lock().iter().cloned().collect()
    }

    pub(crate) fn add_rows(&self, good: usize, bad: usize) {
        self.rows_read.fetch_add(good as u64, Ordering::Relaxed);
        self.bad_rows.fetch_add(bad as u64, Ordering::Relaxed);
    }

    /// Updates the number of records that one scan of a partition has skipped so far.
    pub(crate) fn set_left_out(&self, topic: &str, part: Part, records: u64) {
        if records > 0 {
            self.raise((topic.to_owned(), None), part, records);
        }
    }

    /// Like [`Self::set_left_out`], for the values that do not fit an inferred schema.
    pub(crate) fn set_misfits(&self, topic: &str, part: Part, misfits: &MisfitCounts) {
        for (field, count) in misfits {
            self.raise((topic.to_owned(), Some(field.clone())), part, *count);
        }
    }

    fn raise(&self, subject: Subject, part: Part, records: u64) {
        let mut left_out = self.left_out.lock();
        let maximum = left_out.entry((subject, part)).or_default();
        *maximum = records.max(*maximum);
    }

    /// Returns the number of skipped records by topic, in the order of their names.
    pub(crate) fn left_out(&self) -> Vec<LeftOut> {
        let mut topics: Vec<LeftOut> = Vec::new();
        for (((topic, field), _), records) in self.left_out.lock().iter() {
            match topics
                .last_mut()
                .filter(|last| last.topic == *topic && last.field == *field)
            {
                Some(last) => last.records += records,
                None => topics.push(LeftOut {
                    topic: topic.clone(),
                    field: field.clone(),
                    records: *records,
                    is_partial: self.filtered.lock().contains(topic),
                }),
            }
        }
        topics
    }

    pub(crate) fn part_report(&self) -> Result<PartReport, Error> {
        self.scan_error.lock().clone().map_or(Ok(()), Err)?;
        let all = self.left_out.lock().clone().into_iter();
        let (misfits, records): (Vec<_>, Vec<_>) =
            all.partition(|(((_, field), _), _)| field.is_some());
        let left_out = records
            .into_iter()
            .map(|(((topic, _), part), count)| ((topic, part), count));
        Ok(PartReport {
            stats: self.stats(),
            left_out: left_out.collect(),
            misfits,
        })
    }

    /// Adds the progress of a part since `counted`, and updates that.
    pub(crate) fn add_part(&self, report: PartReport, counted: &mut Stats) {
        let stats = report.stats;
        for (counter, now, before) in [
            (&self.rows_read, stats.rows_read, counted.rows_read),
            (&self.bad_rows, stats.bad_rows, counted.bad_rows),
            (&self.bytes_read, stats.bytes_read, counted.bytes_read),
            (
                &self.batches_skipped,
                stats.batches_skipped,
                counted.batches_skipped,
            ),
        ] {
            counter.fetch_add(now.saturating_sub(before), Ordering::Relaxed);
        }
        *counted = stats;
        for ((topic, part), records) in report.left_out {
            self.set_left_out(&topic, part, records);
        }
        for ((subject, part), records) in report.misfits {
            self.raise(subject, part, records);
        }
    }

    pub(crate) fn add_read(&self, bytes: usize) {
        self.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn note_kept_plan(&self) {
        self.has_kept_plan.store(true, Ordering::Relaxed);
    }

    pub(crate) fn skip_batch(&self) {
        self.batches_skipped.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn add_returned(&self, rows: usize) {
        self.rows_returned.fetch_add(rows as u64, Ordering::Relaxed);
    }

    pub(crate) fn stats(&self) -> Stats {
        Stats {
            rows_read: self.rows_read.load(Ordering::Relaxed),
            bad_rows: self.bad_rows.load(Ordering::Relaxed),
            bytes_read: self.bytes_read.load(Ordering::Relaxed),
            batches_skipped: self.batches_skipped.load(Ordering::Relaxed),
            rows_returned: self.rows_returned.load(Ordering::Relaxed),
            node_calls: self.node_calls.load(Ordering::Relaxed),
            has_kept_plan: self.has_kept_plan.load(Ordering::Relaxed),
        }
    }
}
