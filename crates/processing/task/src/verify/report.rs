//! The result of a check. It has keys and the names of columns, and no other values of rows.

use millstream_types::TimestampMs;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Limit of the keys in a report. The counts include the others.
const KEYS_MAX: usize = 100;
/// A longer key is reported as the start of its text.
const KEY_CHARS_MAX: usize = 500;

/// Outcome of a check or of one part. That of a check is the greatest among its parts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckOutcome {
    /// Every row that could be judged is equal, or was repaired.
    Equal,
    /// Nothing is known, for a reason that the report has.
    #[default]
    NotChecked,
    /// At least one row differs.
    Differs,
}

/// The way in which a row of a copy differs from its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    /// The copy lacks the row.
    Missing,
    /// The copy has other values.
    Changed,
    /// Only the copy has the row, and the copy is a topic.
    Extra,
    /// Only the target of a sink has the row. Its key is not ours, so only administrators see it.
    Foreign,
}

/// A row that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowDifference {
    /// The way in which it differs.
    pub kind: Difference,
    /// Its key, such as `{"id":7}`.
    pub key: Value,
    /// Columns with other values, if they are known.
    pub columns: Vec<String>,
    /// Set if the check has written the row, and found it equal afterwards.
    pub repaired: bool,
}

impl RowDifference {
    /// Creates a difference without columns, which is not repaired.
    #[must_use]
    pub const fn new(kind: Difference, key: Value) -> Self {
        Self {
            kind,
            key,
            columns: Vec::new(),
            repaired: false,
        }
    }
}

/// Result for one table, or for the cold segments of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartReport {
    /// Name of the table; empty for a view.
    pub name: String,
    /// Topic with the same keys.
    pub topic: String,
    /// It is set when the check ends.
    pub outcome: CheckOutcome,
    /// Reason why not all of it was checked.
    pub reason: Option<String>,
    /// A limit of the result, or the next step for the user.
    pub advice: Option<String>,
    /// Rows that are equal.
    pub equal: u64,
    /// Rows that changed during every try, and were not judged.
    pub changing: u64,
    /// Rows that the target refuses.
    pub refused: u64,
    /// Rows that the copy still lacks.
    pub missing: u64,
    /// Rows that still have other values.
    pub changed: u64,
    /// Rows that still only the copy has.
    pub extra: u64,
    /// Rows that differed until the repair.
    pub repaired: u64,
    /// The first rows that differ or were repaired.
    pub keys: Vec<RowDifference>,
    /// Set once every row was looked at.
    #[serde(skip)]
    pub is_finished: bool,
}

/// Result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    /// It is set when the check ends.
    pub outcome: CheckOutcome,
    /// Reason why the check could not run or finish.
    pub reason: Option<String>,
    /// Time of the request. Each check of a deployment has a later one than the check before it.
    pub started_at: TimestampMs,
    /// `None` while it runs.
    pub finished_at: Option<TimestampMs>,
    /// Set if it was asked to repair.
    pub repair: bool,
    /// Result of each table.
    pub parts: Vec<PartReport>,
}

impl CheckReport {
    /// Creates the report of a check that begins.
    #[must_use]
    pub const fn new(started_at: TimestampMs, repair: bool) -> Self {
        Self {
            outcome: CheckOutcome::NotChecked,
            reason: None,
            started_at,
            finished_at: None,
            repair,
            parts: Vec::new(),
        }
    }

    /// Creates the report of a check that cannot begin.
    #[must_use]
    pub fn not_checked(reason: &str, now: TimestampMs) -> Self {
        Self {
            reason: Some(reason.to_owned()),
            finished_at: Some(now),
            ..Self::new(now, false)
        }
    }

    /// Adds a part, and returns its index.
    pub fn add_part(&mut self, name: &str, topic: &str) -> usize {
        self.parts.push(PartReport {
            name: name.to_owned(),
            topic: topic.to_owned(),
            ..PartReport::default()
        });
        self.parts.len() - 1
    }

    /// Counts a difference of the part with this index, and keeps its key if there is room.
    pub fn add_difference(&mut self, part: usize, mut row: RowDifference) {
        let kept: usize = self.parts.iter().map(|part| part.keys.len()).sum();
        let Some(part) = self.parts.get_mut(part) else {
            return;
        };
        *match row.kind {
            _ if row.repaired => &mut part.repaired,
            Difference::Missing => &mut part.missing,
            Difference::Changed => &mut part.changed,
            Difference::Extra | Difference::Foreign => &mut part.extra,
        } += 1;
        if kept < KEYS_MAX {
            let text = row.key.to_string();
            if let Some((end, _)) = text.char_indices().nth(KEY_CHARS_MAX) {
                row.key = format!("{}...", &text[..end]).into();
            }
            part.keys.push(row);
        }
    }

    /// Ends the check, and decides its outcomes. Only a finished part can be equal.
    pub fn conclude(&mut self, now: TimestampMs) {
        if self.parts.is_empty() && self.reason.is_none() {
            self.reason = Some("it has no table yet".to_owned());
        }
        for part in &mut self.parts {
            part.conclude(self.reason.as_deref());
        }
        let own = self.reason.as_ref().map(|_| CheckOutcome::NotChecked);
        let outcomes = self.parts.iter().map(|part| part.outcome).chain(own);
        self.outcome = outcomes.max().unwrap_or_default();
        self.finished_at = Some(now);
    }

    /// Adds the differences that a restart of the deployment has repaired.
    pub(crate) fn add_repaired(&mut self, before: Vec<PartReport>) {
        for old in before {
            let is_repaired = |part: &&mut PartReport| {
                (&part.name, &part.topic) == (&old.name, &old.topic)
                    && part.outcome == CheckOutcome::Equal
                    && part.repaired == 0
            };
            if let Some(part) = self.parts.iter_mut().find(is_repaired) {
                part.repaired = old.differences() + old.repaired;
                part.equal = part
                    .equal
                    .saturating_sub(old.missing + old.changed + old.repaired);
                part.keys = old.keys;
                part.keys.iter_mut().for_each(|row| row.repaired = true);
            }
        }
    }

    /// Replaces the reasons, which can be errors that quote records.
    pub fn hide_reasons(&mut self) {
        let reasons = self.parts.iter_mut().map(|part| &mut part.reason);
        for reason in reasons.chain([&mut self.reason]).flatten() {
            "the details need further permissions".clone_into(reason);
        }
    }

    /// Removes the keys of the topics that a user may not read, and foreign keys unless the user is
    /// an administrator.
    pub fn hide_keys(&mut self, may_read: impl Fn(&str) -> bool, is_admin: bool) {
        for part in &mut self.parts {
            let is_readable = may_read(&part.topic);
            part.keys
                .retain(|row| is_readable && (is_admin || row.kind != Difference::Foreign));
            for row in &mut part.keys {
                if row.kind == Difference::Foreign {
                    row.kind = Difference::Extra;
                }
            }
        }
    }
}

impl PartReport {
    /// Returns the counts of the rows that differ, such as "2 missing, 1 changed".
    #[must_use]
    pub fn summary(&self) -> String {
        let counts = [
            (self.missing, "missing"),
            (self.changed, "changed"),
            (self.extra, "extra"),
        ];
        let found = counts.into_iter().filter(|(count, _)| *count > 0);
        Vec::from_iter(found.map(|(count, word)| format!("{count} {word}"))).join(", ")
    }

    /// Describes its differences without a key.
    pub(crate) fn problem(&self) -> Option<String> {
        let name = if self.name.is_empty() {
            &self.topic
        } else {
            &self.name
        };
        (self.differences() > 0).then(|| format!("rows of {name} differ: {}", self.summary()))
    }

    const fn differences(&self) -> u64 {
        self.missing + self.changed + self.extra
    }

    fn conclude(&mut self, failure: Option<&str>) {
        let judged = self.equal + self.repaired + self.differences();
        let reason = if !self.is_finished {
            Some(failure.unwrap_or("the check did not finish"))
        } else if judged == 0 && self.changing > 0 {
            Some("all its rows kept changing")
        } else if judged == 0 && self.refused > 0 {
            Some("the target refuses all its rows")
        } else {
            None
        };
        self.reason = self.reason.take().or(reason.map(str::to_owned));
        self.outcome = match self.reason {
            _ if self.differences() > 0 => CheckOutcome::Differs,
            Some(_) => CheckOutcome::NotChecked,
            None => CheckOutcome::Equal,
        };
    }
}
