//! The option `live` of a view.

use super::encoding::COPY;
use crate::both::query::Context;
use crate::{Error, StreamSpec};
use arrow::datatypes::{Field, Schema};
use millstream_schema::layout::OFFSET;
use millstream_sql_dialect::Type;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// The web pages that may read the rows of a view. It is stored with the deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Audience {
    Public,
    /// Each page with a valid token gets all rows.
    SignedIn,
    /// A page gets the rows whose first key column equals a claim of its token.
    Claim {
        column: String,
        /// Names of the claim and its members, joined by dots.
        path: String,
    },
}

impl FromStr for Audience {
    /// The expected forms.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_word = |part: &str| !part.is_empty() && !part.contains([' ', '=', '\'', '"']);
        let sides = text.split_once('=');
        match (text, sides.map(|(left, right)| (left.trim(), right.trim()))) {
            ("public", _) => Ok(Self::Public),
            ("signed-in", _) => Ok(Self::SignedIn),
            (_, Some((column, path))) if !column.is_empty() && is_word(path) => Ok(Self::Claim {
                column: column.to_owned(),
                path: path.to_owned(),
            }),
            _ => Err("'public', 'signed-in', or 'COLUMN = CLAIM' such as 'customer = sub'"),
        }
    }
}

impl Audience {
    /// Checks that a view with these key columns can be served. The owner of a row must be in its
    /// key, because a tombstone has nothing else.
    pub(crate) fn check_key(&self, key: Option<&Schema>) -> Result<(), Error> {
        let invalid = |reason: String| Err(Error::Invalid { reason });
        let Some(key) = key.filter(|key| key.index_of(COPY).is_err()) else {
            return invalid(
                "a view with the option live needs a key; name its unique columns, as in WITH (key = 'id')".to_owned(),
            );
        };
        let Self::Claim { column, .. } = self else {
            return Ok(());
        };
        let Some(first) = key.fields().first().filter(|one| one.name() == column) else {
            let names = Vec::from_iter(key.fields().iter().map(|one| one.name().as_str()));
            let mut advised = vec![column.as_str()];
            advised.extend(names.iter().filter(|name| **name != column.as_str()));
            return invalid(format!(
                "the option live names the column {column:?}, which must be the first of the view's key {names:?}; put it first, as in WITH (key = '{}')",
                advised.join(", ")
            ));
        };
        if !is_comparable(first) {
            return invalid(format!(
                "the option live can't compare a claim with the column {column:?} of the type {}; cast the column to text",
                Type::of(first)
            ));
        }
        Ok(())
    }
}

impl StreamSpec {
    pub(crate) fn audience(&self) -> Option<&Audience> {
        self.view.as_ref()?.live.as_ref()
    }

    /// Refuses a live view that reads a table's topic as records, unless it shows by `_offset` that
    /// it means them. A row that is deleted or gets another owner would stay on its old owner's page.
    pub(crate) fn check_live_inputs(&self, context: &Context) -> Result<(), Error> {
        let (Some(state), Some(_)) = (&self.state, self.audience()) else {
            return Ok(());
        };
        for input in &state.record_inputs {
            // Only `"table$changes"` has the records of a table, and its name shows the intent.
            let is_table = context.log.topic(input).is_some_and(|it| it.is_compacted())
                && context.materialized.spec(input).is_none()
                && (context
                    .table_key(input, context.semantics.meaning)
                    .is_empty()
                    || !state.view_meanings.is_empty());
            let columns = self.read_columns.get(input);
            let means_records = columns.is_some_and(|it| it.contains(OFFSET))
                || state.version_inputs.contains(input);
            if is_table && !means_records {
                return Err(Error::Invalid {
                    reason: format!(
                        "{input:?} is compacted, so a view with the option live would also show its replaced and deleted rows; read latest({input:?}), or if you mean all records, use their column {OFFSET}, as in count({OFFSET})"
                    ),
                });
            }
        }
        Ok(())
    }

    /// Refuses a live view with several partitions, because a page has one offset.
    pub(crate) fn check_live_partitions(&self) -> Result<(), Error> {
        match self.partitions {
            Some(count @ 2..) if self.audience().is_some() => Err(Error::Invalid {
                reason: format!(
                    "{:?} has {count} partitions, but a view with the option live must have one; add WITH (partitions = 1)",
                    self.name
                ),
            }),
            _ => Ok(()),
        }
    }
}

/// Returns whether a page can name the values of a column, and equal values have the same text.
pub(crate) fn is_comparable(field: &Field) -> bool {
    use Type as T;
    match Type::of(field) {
        T::Text | T::Uuid | T::Boolean | T::SmallInt | T::Integer | T::BigInt => true,
        T::Date | T::Timestamp | T::TimestampTz => true,
        T::Numeric => field.data_type().is_numeric(),
        _ => false,
    }
}
