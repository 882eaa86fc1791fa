//! The *steps* that convert stored data of an earlier release, and the *feature levels* that gate
//! new forms.
//!
//! A step is a pure function on JSON or bytes. It imports no type of the product, and never changes
//! once it is on `main`. Readers apply the steps, so no file is rewritten at a start, and a crash has
//! nothing to damage. `docs/internals/add-an-upgrade-step.md` says how to add one.

pub mod bucket;
mod meaning;
pub mod metadata;
pub mod spec;
pub mod state;
pub mod table;
pub mod task;

pub use meaning::Meaning;

/// Feature level of release 0.4.
pub const LEVEL_OF_0_4: i16 = 2;
/// From this level on, the state of a stream or view has a layout, and its spec names its origin.
pub const LEVEL_OF_LAYOUTS: i16 = 3;
/// From this level on, all nodes sync by default, and a transaction waits for its records once.
pub const LEVEL_OF_SYNCS: i16 = 4;
/// From this level on, nothing expires or opens unless someone asks for it.
pub const LEVEL_OF_SAFE_DEFAULTS: i16 = 5;
/// From this level on, the maker of a table declares its key, and stored SQL can have [`Meaning::TABLES`].
pub const LEVEL_OF_TABLES: i16 = 6;
/// From this level on, tables keep a history.
pub const LEVEL_OF_HISTORY: i16 = 7;
/// From this level on, readers take all of a value or stop, and stored SQL can have [`Meaning::WHOLE_VALUES`].
pub const LEVEL_OF_WHOLE_VALUES: i16 = 8;
/// From this level on, connectors, functions and projects can store the settings, states and kinds of sinks that 0.4 lacks.
pub const LEVEL_OF_CONNECTORS: i16 = 9;
/// From this level on, stored SQL can have [`Meaning::SHARED_PLANS`].
pub const LEVEL_OF_SHARED_PLANS: i16 = 10;
/// From this level on, stored SQL can have [`Meaning::SINGLE_CALLS`].
pub const LEVEL_OF_SINGLE_CALLS: i16 = 11;
/// From this level on, a topic can have the indexes of `CREATE INDEX`.
pub const LEVEL_OF_INDEXES: i16 = 12;
/// From this level on, stored SQL can have [`Meaning::UNCOPIED_RANDOM`].
pub const LEVEL_OF_UNCOPIED_RANDOM: i16 = 13;
/// Highest level that this version supports, and the level of a new cluster.
pub const LEVEL_SUPPORTED: i16 = LEVEL_OF_UNCOPIED_RANDOM;
