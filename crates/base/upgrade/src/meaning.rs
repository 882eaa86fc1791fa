//! The version of the rules by which stored SQL is planned.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A *version of meaning*. Stored SQL keeps the version of its statement, so a release that changes
/// an answer does so only for later versions. The default is that of SQL stored without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Meaning(pub i16);

impl Meaning {
    /// Like [`Self::OF_0_1`], for a stream or view from before a literal such as `1.5` was exact.
    pub const OF_FLOAT_LITERALS: Self = Self(-3);
    /// Like [`Self::OF_0_2`], for a stream or view that spells bytes and times as 0.1 did.
    pub const OF_0_1: Self = Self(-2);
    /// The SQL of 0.2 and earlier, in the formats 1 and 2. See [`Self::OF_0_3`] for its places.
    pub const OF_0_2: Self = Self(-1);
    /// The SQL of 0.3, in format 3. That release stored no version, so the reader of its specs adds
    /// this number, in the present spec and the earlier ones:
    ///
    /// | spec | place |
    /// |---|---|
    /// | stream or materialized view | `semantics.meaning`, and `sql.meaning` in each of `functions` that has `sql` |
    /// | plain view | `meaning` |
    /// | alert with `sql` | `meaning` |
    /// | SQL function with `sql` | `sql.meaning` |
    pub const OF_0_3: Self = Self(0);
    /// The meaning that SQL has in release 0.4.
    pub const FIRST: Self = Self(1);
    /// The name of a table means its current rows, and a step that keeps the key writes a table.
    pub const TABLES: Self = Self(2);
    /// Columns have all that a schema accepts, and a value that does not fit is an error.
    pub const WHOLE_VALUES: Self = Self(3);
    /// A plan computes an expression or a subquery once, however often the statement names it.
    pub const SHARED_PLANS: Self = Self(4);
    /// A volatile call has one value for a row, however often the plan names it.
    pub const SINGLE_CALLS: Self = Self(5);
    /// A random value is refused where a plan would compute it twice.
    pub const UNCOPIED_RANDOM: Self = Self(6);
    /// The meaning of a new statement.
    pub const CURRENT: Self = Self::UNCOPIED_RANDOM;

    /// Returns the newest meaning that all nodes of a cluster at this feature level can run.
    #[must_use]
    pub fn at_level(level: i16) -> Self {
        if level >= crate::LEVEL_OF_UNCOPIED_RANDOM {
            Self::UNCOPIED_RANDOM
        } else if level >= crate::LEVEL_OF_SINGLE_CALLS {
            Self::SINGLE_CALLS
        } else if level >= crate::LEVEL_OF_SHARED_PLANS {
            Self::SHARED_PLANS
        } else if level >= crate::LEVEL_OF_WHOLE_VALUES {
            Self::WHOLE_VALUES
        } else if level >= crate::LEVEL_OF_TABLES {
            Self::TABLES
        } else {
            Self::FIRST
        }
    }

    /// Returns the meaning of a stream or view in the format 1 or 2.
    #[must_use]
    pub fn of_earlier_stream(spec: &Value) -> Self {
        let semantics = &spec["semantics"];
        if spec["forms"] == "row" {
            Self::OF_0_2
        } else if semantics.get("time_zone").is_none() || semantics["has_exact_literals"] == false {
            Self::OF_FLOAT_LITERALS
        } else {
            Self::OF_0_1
        }
    }

    /// Names the releases of a meaning before the first one.
    #[must_use]
    pub fn earlier_release(self) -> Option<&'static str> {
        let is_0_3 = self == Self::OF_0_3;
        (self < Self::FIRST).then_some(if is_0_3 { "0.3" } else { "0.2 or earlier" })
    }

    #[must_use]
    pub fn is_first(&self) -> bool {
        *self == Self::FIRST
    }
}

impl Default for Meaning {
    fn default() -> Self {
        Self::FIRST
    }
}
