//! Tells a target table from another one of the same name.

use super::{Session, TableName};
use millstream_connect::OperatorError;
use serde::{Deserialize, Serialize};

/// The marks of a table and of the table of offsets. Its field names are stored: never rename.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    table: Marks,
    offsets: Marks,
}

/// The result of [`Session::identity_query`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Marks {
    id: Option<String>,
    storage: Option<String>,
}

/// A change of a table that its offsets have not followed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Replaced,
    /// The table has new storage, with or without its rows.
    Rewritten,
    /// The table was replaced or altered, in a database whose tables have no ids.
    Unknown,
}

impl Identity {
    /// Returns `None` if one of the tables is missing, or is a view.
    pub async fn read<S: Session>(
        session: &mut S,
        (table, offsets): (&TableName, &TableName),
    ) -> Result<Option<Self>, OperatorError> {
        let queries = [table, offsets].map(S::identity_query);
        let lines = session.run("look for a table", &queries.join("; ")).await?;
        let mut marks = lines.into_iter().map(|line| {
            let mut texts = line.into_iter();
            Marks {
                id: texts.next().flatten(),
                storage: texts.next().flatten(),
            }
        });
        let both = marks.next().zip(marks.next());
        Ok(both.map(|(table, offsets)| Self { table, offsets }))
    }

    pub const fn lacks_id(&self) -> bool {
        self.table.id.is_none()
    }

    /// A restore that replaces both tables is no change, because they fit each other.
    pub fn change_since(&self, before: &Self) -> Option<Change> {
        if self.offsets != before.offsets || self.table == before.table {
            None
        } else if self.lacks_id() {
            Some(Change::Unknown)
        } else if self.table.id == before.table.id {
            Some(Change::Rewritten)
        } else {
            Some(Change::Replaced)
        }
    }
}
