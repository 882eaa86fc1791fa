//! Limits of statements and their results.

/// Size limit of one statement.
pub(crate) const STATEMENT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of tokens of one statement, with white space. Each takes 64 bytes in the node.
pub(crate) const TOKENS_MAX: usize = 400_000;
/// Maximum number of operators in a chain such as `a + b + c`, other than AND and OR.
pub(crate) const CHAIN_LINKS_MAX: usize = 10_000;
/// Maximum nesting depth of the types of a result.
pub(crate) const RESULT_DEPTH_MAX: usize = 128;
/// Maximum number of columns of a result, including nested ones.
pub(crate) const RESULT_FIELDS_MAX: usize = 100_000;
/// Recursion limit of the parser, whose default of 50 refuses generated statements.
pub(crate) const PARSER_DEPTH_MAX: usize = 150;
