//! The workers' side of [`crate::both::distributed`]: it splits plans and runs their parts.

pub(crate) mod codec;
pub(crate) mod connections;
pub(crate) mod coordinator;
pub(crate) mod part;
pub(crate) mod planner;
pub(crate) mod portable;
pub(crate) mod subqueries;
