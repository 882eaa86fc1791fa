//! The node's work for views: decisions about their statements, checks and live rows.

pub(crate) mod consistency;
pub(crate) mod live;
pub(crate) mod ownership;
pub(crate) mod verify;
