//! The warnings and notices in the status of a table.

use super::notes::Notes;
use crate::Progress;
use iceberg::spec::TableMetadata;
use millstream_task::Bounds;
use millstream_types::{Offset, PartitionIndex, TimestampMs};
use std::collections::BTreeMap;
use std::ops::Range;

/// Time for which a bad record is a warning. Afterwards it is a notice.
const BAD_RECORD_WARNING_MS: i64 = 3_600_000;

/// The parts of a table that are from a former schema.
#[derive(Default)]
pub(super) struct Former {
    pub rows: BTreeMap<PartitionIndex, Range<Offset>>,
    /// Quoted names of the columns that the topic does not have.
    pub columns: Vec<String>,
}

pub(super) struct Report<'a> {
    pub topic: &'a str,
    pub notes: &'a Notes,
    pub progress: &'a Progress,
    pub metadata: &'a TableMetadata,
    pub former: &'a Former,
    pub bad_records: u64,
    pub keeps_bytes: bool,
    pub text_numbers: &'a [String],
    pub logs: &'a BTreeMap<PartitionIndex, Bounds>,
    /// Set if the log still has records whose rows can differ from those that SQL gives for them.
    pub has_former_rows: bool,
    pub now: TimestampMs,
}

impl Report<'_> {
    /// Returns the warnings and the notices.
    pub fn messages(&self) -> (Vec<String>, Vec<String>) {
        let Self { topic, notes, .. } = self;
        let rebuild = format!("`millstream lake rebuild {topic}`");
        let positions = || self.progress.partitions.values();
        let mut warnings = Vec::new();
        let mut notices = Vec::new();
        let has_late_start = self.logs.iter().any(|(index, log)| {
            let known = notes.partitions.get(&index.0);
            known.is_some_and(|one| one.start > log.beginning)
        });
        if let Some(last) = &notes.last_gap {
            let missed: u64 = positions().map(|one| one.missed).sum();
            warnings.push(format!(
                "the table has a gap: the log deleted {missed} offsets before they were copied, last {last}. Give the topic a longer retention; {rebuild} accepts the gap"
            ));
        }
        warnings.extend(self.rollback());
        if let (Some((time, last)), count @ 1..) = (&notes.last_bad_record, self.bad_records) {
            let row = if self.keeps_bytes {
                "rows with a _reason and null fields"
            } else {
                "no row"
            };
            let message = format!(
                "records that do not fit the schema have {row}: {count}, last {last}. The SQL table \"{topic}$quarantine\" has them with the reasons; after a schema that fits, {rebuild} adds them"
            );
            if self.now.0.saturating_sub(time.0) < BAD_RECORD_WARNING_MS {
                warnings.push(message)
            } else {
                notices.push(message)
            }
        }
        warnings.extend(self.unknown_fields());
        for (field, count) in &notes.misfits {
            let warning = millstream_schema::misfit_warning(topic, field, *count);
            warnings.push(format!("{warning}; then run {rebuild}"));
        }
        let needs_schema = !notes.misfits.is_empty() || self.unknown_fields().is_some();
        if needs_schema && self.logs.values().any(Bounds::is_truncated) {
            notices.push(format!(
                "`schema infer` reads only the log. For older records, edit the output of `millstream schema show {topic}-value`, and pass it to `millstream schema register`"
            ));
        }
        self.add_numbers(&mut warnings, &mut notices);
        let is_explained = self.add_former_rows(&mut warnings, &mut notices);
        let clamped = self.progress.clamped_values;
        if clamped > 0 {
            warnings.push(format!(
                "{clamped} timestamps or decimals are outside the range of their Iceberg type, so the files have the nearest time or null. SQL reads the log up to the last of them, which is slower; {rebuild} helps once the log has deleted these records"
            ));
        } else if self.has_former_rows && !is_explained {
            notices.push(format!(
                "older rows were converted with a former schema, so SQL reads their records from the log; {rebuild} converts them again"
            ));
        }
        if notes.is_partial || notes.form.is_none() {
            let partial = "the table is being built from the log, and other engines see only a part of its rows until `millstream lake commit` returns";
            notices.push(partial.to_owned());
        }
        let is_appended = notes.form.as_ref().is_some_and(|form| !form.is_upsert);
        if is_appended && has_late_start {
            let late = "the log had deleted records before the table was created. If the topic had a table then, its folder is gone from the store: check tier.url";
            notices.push(late.to_owned());
        }
        if let Some(cause) = &notes.rebuild_cause {
            notices.push(format!("the table was written again because {cause}"));
        }
        if notes.has_spread_keys {
            let spread = "some keys are in several partitions. When the newest record of such a key expires, the key has no row here, while latest() falls back to an older record of another partition";
            notices.push(spread.to_owned());
        }
        (warnings, notices)
    }

    fn add_numbers(&self, warnings: &mut Vec<String>, notices: &mut Vec<String>) {
        let rebuild = format!("`millstream lake rebuild {}`", self.topic);
        for name in self.text_numbers {
            let text = format!(
                "the table has the numbers of column {name} as text, so other engines need a cast to compare them"
            );
            let is_upsert = self.notes.form.as_ref().is_some_and(|form| form.is_upsert);
            if is_upsert && self.notes.scales.contains_key(name) {
                notices.push(format!("{text}. No decimal holds all of them; {rebuild} makes them decimals once the topic has no such values"));
            } else if is_upsert {
                warnings.push(format!("{text}; {rebuild} makes them decimals, except in structs and maps, whose members a view must select as columns"));
            } else {
                notices.push(text);
            }
        }
    }

    fn rollback(&self) -> Option<String> {
        let lost = self.notes.last_rollback.as_ref()?;
        let ids = Vec::from_iter(self.notes.kept_snapshots.iter().map(i64::to_string));
        Some(format!(
            "the log has lost records by a restore or an unclean election. Rows were removed, such as those of {lost}, and written again if the log still has their records. The snapshot {} keeps all of them: DuckDB reads it with `FROM iceberg_scan('{}', snapshot_from_id => {})`. `millstream lake rebuild {} --accept-loss` gives them up, and clears this warning",
            ids.join(" or "),
            self.metadata.location(),
            ids.first()?,
            self.topic
        ))
    }

    fn unknown_fields(&self) -> Option<String> {
        let topic = self.topic;
        let names = self.notes.unknown_fields.iter();
        let names = Vec::from_iter(names.map(|name| format!("{name:?}"))).join(", ");
        let fate = if self.keeps_bytes {
            "has them only in _raw_value. For columns"
        } else {
            "does not keep them. Before retention deletes these records"
        };
        let which = match names.as_str() {
            "" if self.notes.has_unnamed_fields => "unless all of them were erased".to_owned(),
            "" => return None,
            names => format!("such as {names}"),
        };
        Some(format!(
            "records have fields that the schema lacks, {which}, and the table {fate}, run `millstream schema infer {topic} --register` or register your own schema with the fields, then `millstream lake rebuild {topic}`"
        ))
    }

    /// Reports the rows of former schemas. Returns whether a rebuild can convert some.
    fn add_former_rows(&self, warnings: &mut Vec<String>, notices: &mut Vec<String>) -> bool {
        let topic = self.topic;
        let mut has_bytes = false;
        let mut lacks_bytes = false;
        for (index, rows) in &self.former.rows {
            if let Some((log, at)) = self
                .logs
                .get(index)
                .zip(self.progress.partitions.get(index))
            {
                let raw_start = if self.keeps_bytes {
                    at.raw_start()
                } else {
                    at.next
                };
                has_bytes |= rows.end > log.log_start.min(raw_start);
                lacks_bytes |= rows.start < log.log_start.min(raw_start);
            }
        }
        let columns = match self.former.columns.as_slice() {
            [] => String::new(),
            names => format!(". Former values are in the columns {}", names.join(", ")),
        };
        if has_bytes {
            warnings.push(format!(
                "older rows were converted with a former schema: other engines see nulls or former values in their new and changed columns, and SQL reads their records from the log, which is slower{columns}. Run `millstream lake rebuild {topic}`"
            ));
        }
        if lacks_bytes {
            let message = format!(
                "rows that only the table has were converted with a former schema, or without one, and lack their records' bytes: other engines can see nulls or former values in their new and changed columns{columns}. A rebuild and \"{topic}$history\" convert former types where they can"
            );
            if self.notes.has_new_schema || !columns.is_empty() {
                warnings.push(message)
            } else {
                notices.push(message)
            }
        }
        has_bytes
    }
}
