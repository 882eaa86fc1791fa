//! PostgreSQL's dialect on DataFusion, and the limits that make untrusted SQL safe to run. It knows
//! no topics.
//!
//! ```text
//! text --parse_query--> statement --logical_plan--> plan --optimize--> plan to run
//! ```
//!
//! Each step limits the size of its input, and rewrites or rejects what DataFusion would understand
//! differently. [`build_session`] registers PostgreSQL's functions and wraps all functions, so that
//! they obey the [`QueryBudget`] of their query.

mod bounded;
mod budget;
mod column_names;
mod complexity;
mod error;
mod error_messages;
mod functions;
mod grammar;
mod lateral;
mod limits;
mod plan;
mod plan_size;
mod set_returning;
mod statement;
mod subqueries;
mod syntax;

pub use bounded::{array_bytes, constant_bytes_max, unbounded};
pub use budget::QueryBudget;
pub use complexity::{PositionedToken, check_depth, split_statements, tokens};
pub use error::Error;
pub use error_messages::{ErrorContext, explain_error};
pub use grammar::Postgres;
pub use plan::{build_session, logical_plan, optimize};
pub use statement::{
    StatementKind, first_words, identifier, parse_continuous_query, parse_query, statement_kind,
    unsupported,
};
pub use syntax::latest::LATEST_SUFFIX;
