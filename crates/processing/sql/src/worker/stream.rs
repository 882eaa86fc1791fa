//! The plans and operators of streams without state.

pub(crate) mod compile;
mod input;
pub(crate) mod input_key;
pub(crate) mod operator;
pub(crate) mod record_time;
pub(crate) mod rekey;
pub(crate) mod same_key;
pub(crate) mod wildcard;
