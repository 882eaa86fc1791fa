//! Finds the rows that a database refuses, and writes the others in the order of the log.

use super::replaced::Replaced;
use super::rows::Rows;
use super::target::Mapped;
use super::{Operation, Refusal, Session, Violation};
use millstream_connect::OperatorError;
use millstream_task::Bisection;

/// Maximum length of a database's reason in a message. It may quote a whole value.
const REASON_BYTES_MAX: usize = 500;

/// Rules for the rows that the database refuses.
pub(super) struct RefusalRules<'a> {
    /// Set if the task stops at the first refused row.
    pub stops: bool,
    /// Set if a row that violates a foreign key waits for the other table.
    pub waits: bool,
    /// Set if the records are versions of rows. A version that a later one replaces is left out if
    /// it fits only an earlier state of other rows.
    pub replaced: Option<&'a Replaced>,
    /// Set if such a version may also have a former type.
    pub has_former_types: bool,
}

#[derive(Default)]
pub(super) struct Refused {
    /// Inputs that the database refuses by themselves.
    pub rows: Vec<(u32, Violation, String)>,
    /// Reason of the first row that waits for another table.
    pub waiting: Option<String>,
    /// Set if [`write()`] has left out rows.
    pub has_left_out: bool,
}

impl RefusalRules<'_> {
    /// Writes the chosen rows, and halves each part that the database refuses.
    pub async fn run<S: Session>(
        &self,
        session: &mut S,
        rows: &Rows<'_>,
        mut chosen: Vec<usize>,
    ) -> Result<Refused, OperatorError> {
        let mut refused = Refused::default();
        let mut bisection = Bisection::new(chosen.len());
        session.run("set a savepoint", "SAVEPOINT part").await?;
        while let Some(range) = bisection.next_part() {
            let part = &chosen[range.clone()];
            let (violation, reason) = match write(session, rows, part).await {
                Ok(has_left_out) => {
                    refused.has_left_out |= has_left_out;
                    let next = "RELEASE SAVEPOINT part; SAVEPOINT part";
                    session.run("use a savepoint", next).await?;
                    continue;
                }
                Err(Refusal::Other(error)) => return Err(error),
                Err(Refusal::Rows(violation, reason)) => (violation, reason),
            };
            let undo = "ROLLBACK TO SAVEPOINT part";
            session.run("use a savepoint", undo).await?;
            if bisection.split(&range) {
                continue;
            }
            let entry = rows.entries[part[0]];
            if self.is_obsolete(entry.input, violation) {
                continue;
            }
            if refused.waiting.is_some() {
                break;
            }
            if violation != Violation::ForeignKey || !self.waits {
                refused.rows.push((entry.input, violation, reason));
                if self.stops {
                    break;
                }
                continue;
            }
            refused.waiting = Some(shortened(&reason).to_owned());
            // A parent's delete may wait for a child that waits for the parent's next insert. So
            // the last versions of the other operation go on.
            let goes_on = |at: &usize| {
                let other = rows.entries[*at];
                other.is_delete != entry.is_delete
                    && self.replaced.is_some_and(|all| !all.has(other.input))
            };
            chosen.drain(..range.end);
            chosen.retain(goes_on);
            bisection = Bisection::new(chosen.len());
        }
        Ok(refused)
    }

    fn is_obsolete(&self, input: u32, violation: Violation) -> bool {
        let may_be_outdated = match violation {
            Violation::ForeignKey | Violation::Unique => true,
            Violation::Type => self.has_former_types,
            Violation::Constraint | Violation::Other => false,
        };
        may_be_outdated && self.replaced.is_some_and(|replaced| replaced.has(input))
    }
}

/// Writes the chosen rows. Returns whether rows of a snapshot were not appended, because the table
/// has their keys.
pub(super) async fn write<S: Session>(
    session: &mut S,
    rows: &Rows<'_>,
    chosen: &[usize],
) -> Result<bool, Refusal> {
    let mut left_out = chosen.len() as u64;
    let mut has_repeats = false;
    for statement in rows.statements(chosen) {
        let affected = session.write(&statement).await?;
        let may_repeat = statement.operation == Operation::InsertMissing;
        has_repeats |= may_repeat;
        left_out = left_out.saturating_sub(if may_repeat {
            affected
        } else {
            statement.row_count() as u64
        });
    }
    Ok(has_repeats && left_out > 0)
}

pub(super) fn explain<S: Session>(
    mapped: &Mapped<'_>,
    violation: Violation,
    reason: &str,
) -> String {
    let reason = shortened(reason);
    let remedy = match violation {
        Violation::Type => {
            let differences = mapped.layout.differences::<S>(&mapped.table, |_, column, wanted| !column.holds(wanted));
            match differences.as_slice() {
                [] if reason.contains(" enum ") => "; add the value to the enum with ALTER TYPE".to_owned(),
                [] => "; give the column a type that can hold the value".to_owned(),
                _ => format!("; change the column's type: {}", differences.join("; ")),
            }
        }
        Violation::Unique if mapped.layout.key_len == 0 => {
            "; set mode=upsert and `key` to replace such rows, or drop the unique index".to_owned()
        }
        Violation::Unique => "; delete the other row, or drop the unique index. After a reset of the connector, empty the table and reset it again".to_owned(),
        Violation::ForeignKey => "; the sink has waited for the related row. If the foreign key is part of a cycle, no order of the rows may satisfy it: drop the foreign key".to_owned(),
        Violation::Constraint => "; change or drop the constraint".to_owned(),
        Violation::Other => String::new(),
    };
    format!(
        "table {} refuses the row: {reason}{remedy}",
        mapped.table.name
    )
}

fn shortened(reason: &str) -> &str {
    reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].trim_end_matches('.')
}
