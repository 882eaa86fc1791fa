//! Topics as tables: their columns, the selection of the records that a query needs, and the scan.

pub(crate) mod dynamic_filter;
pub(crate) mod exec;
pub(crate) mod inferred;
pub(crate) mod latest;
pub(crate) mod optimizer_rules;
mod preimage;
pub(crate) mod primary_key;
pub(crate) mod prune;
pub(crate) mod raw_filter;
pub(crate) mod saved_scan;
pub(crate) mod scan;
pub(crate) mod source_columns;
pub(crate) mod table;
pub(crate) mod two_ended;

pub(crate) use millstream_schema::{key_identity, layout, rows};
