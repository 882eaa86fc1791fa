//! Limits of statements and queries.

use std::time::Duration;

/// Limits of the engine and of each query.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Memory limit of one query for joins, sorts, groups and buffered data. A query that exceeds it fails; nothing is
    /// spilled to disk.
    pub memory_bytes_max: usize,
    /// Memory limit of all queries together. It is never below that of one query.
    pub total_memory_bytes_max: usize,
    /// A query whose client has not read for this long loses its slot if another query needs it.
    pub idle_max: Duration,
    /// Time limit of one query.
    pub time_max: Duration,
    /// Maximum number of concurrent queries.
    pub queries_max: usize,
    /// Size limit of one read from the log. Each partition of a query has one read at a time.
    pub read_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory_bytes_max: 1 << 30,
            total_memory_bytes_max: 2 << 30,
            idle_max: Duration::from_secs(3),
            time_max: Duration::from_secs(300),
            queries_max: 16,
            read_bytes_max: 1 << 20,
        }
    }
}

/// Size limit of one statement.
pub(crate) const STATEMENT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of keywords and symbols in a statement, without its data. The stack of a compute thread must hold as
/// many levels of the parser and the planner.
pub(crate) const TOKENS_MAX: usize = 10_000;
/// Maximum number of operators and expressions in a plan, with a copy of a view for each use. The stack of a compute
/// thread must hold as many levels of the optimizer and the executor.
pub(crate) const PLAN_NODES_MAX: usize = 10_000;
/// Maximum nesting depth of the types of a result.
pub(crate) const RESULT_DEPTH_MAX: usize = 128;
/// Maximum number of columns of a result, including nested ones.
pub(crate) const RESULT_FIELDS_MAX: usize = 100_000;
/// Maximum nesting depth of parentheses, brackets and CASE.
pub(crate) const NESTING_MAX: usize = 64;
/// Maximum nesting depth of subqueries. Each level at least doubles the planner's work.
pub(crate) const SUBQUERIES_DEEP_MAX: usize = 8;
/// Maximum number of operators in a statement. A chain of operators becomes an equally deep tree.
pub(crate) const OPERATORS_MAX: usize = 1000;
/// Maximum number of tables and subqueries after `FROM` or `JOIN` in a statement.
pub(crate) const TABLES_MAX: usize = 256;
/// Recursion limit of the parser. It exceeds [`NESTING_MAX`], because the parser can need several calls per level.
pub(crate) const PARSER_DEPTH_MAX: usize = 150;
/// Maximum nesting depth of a written type.
pub(crate) const TYPE_DEPTH_MAX: usize = 32;
/// Number of batches buffered between a plan and its reader.
pub(crate) const BATCHES_AHEAD: usize = 2;
/// Maximum number of threads of one query.
pub(crate) const THREADS_MAX: usize = 8;
/// Maximum rows of a batch. DataFusion limits batches by rows only, and a record can have a size of 1 MiB.
pub(crate) const ROWS_TOGETHER_MAX: usize = 1024;
/// Maximum rows of a batch in queries that read no topic. Their rows are small, and some aggregates need time for each batch.
pub(crate) const SMALL_ROWS_TOGETHER_MAX: usize = 8192;
/// Maximum size of all copies of a constant in one batch.
pub(crate) const CONSTANTS_BYTES_MAX: usize = 16 << 20;
/// Maximum size of a batch of results, unless a single row is larger.
pub(crate) const RESULT_BYTES_MAX: usize = 1 << 20;
