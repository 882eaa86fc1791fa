//! Code that runs only in a worker process: all that parses, plans or evaluates SQL. It can crash or
//! exhaust its memory without harm to the node.

pub(crate) mod attempts;
pub(crate) mod distributed;
pub(crate) mod few_rows;
pub(crate) mod files;
pub(crate) mod index;
pub(crate) mod kept;
pub(crate) mod memory_pool;
mod plan_text;
pub(crate) mod planner;
pub(crate) mod proxy;
pub(crate) mod serve;
pub(crate) mod signatures;
pub(crate) mod spill;
pub(crate) mod stream;
pub(crate) mod system_time;
pub(crate) mod table_references;
pub(crate) mod topic;
pub(crate) mod user_function;
pub(crate) mod view;
pub(crate) mod without_rule;
