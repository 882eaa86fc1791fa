//! The worker's side of [`crate::both::files`]: it plans, prunes and decodes Parquet files.

pub(crate) mod columns;
pub(crate) mod exec;
pub(crate) mod lake_table;
pub(crate) mod plan;
pub(crate) mod prune;
pub(crate) mod raw;
pub(crate) mod row_group;
pub(crate) mod saved;
pub(crate) mod scan;
pub(crate) mod url_table;
