//! Code that runs only in the node, which has the credentials, the indexes and the pool of workers. It
//! never parses, plans or evaluates SQL.

pub(crate) mod distributed;
pub(crate) mod drop_statement;
pub(crate) mod files;
pub(crate) mod index;
pub(crate) mod lookup_operand;
pub mod objects;
pub(crate) mod outcome;
pub(crate) mod output;
pub(crate) mod pool;
pub(crate) mod process;
pub(crate) mod services;
pub(crate) mod view;
