//! Limits of statements and their plans.

/// Size limit of one statement.
pub(crate) const STATEMENT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of keywords and symbols in a statement, without its data. The stack of a compute
/// thread must hold as many levels of the parser and the planner.
pub(crate) const TOKENS_MAX: usize = 10_000;
/// Maximum number of operators and expressions in a plan, with a copy of a view for each use. The
/// stack of a compute thread must hold as many levels of the optimizer and the executor.
pub(crate) const PLAN_NODES_MAX: usize = 10_000;
/// Maximum nesting depth of the types of a result.
pub(crate) const RESULT_DEPTH_MAX: usize = 128;
/// Maximum number of columns of a result, including nested ones.
pub(crate) const RESULT_FIELDS_MAX: usize = 100_000;
/// Maximum nesting depth of parentheses, brackets and CASE.
pub(crate) const NESTING_MAX: usize = 64;
/// Maximum nesting depth of subqueries. Each level at least doubles the planner's work.
pub(crate) const SUBQUERY_DEPTH_MAX: usize = 8;
/// Maximum number of operators in a statement. A chain of operators becomes an equally deep tree.
pub(crate) const OPERATORS_MAX: usize = 1000;
/// Maximum number of tables and subqueries after `FROM` or `JOIN` in a statement.
pub(crate) const TABLES_MAX: usize = 256;
/// Recursion limit of the parser. It exceeds [`NESTING_MAX`], because the parser can need several
/// calls per level.
pub(crate) const PARSER_DEPTH_MAX: usize = 150;
/// Maximum nesting depth of a written type.
pub(crate) const TYPE_DEPTH_MAX: usize = 32;
