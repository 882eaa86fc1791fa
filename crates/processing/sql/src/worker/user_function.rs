//! The calls of users' functions in plans.

pub(crate) mod call;
pub(crate) mod syntax;
pub(crate) mod values;
