//! PostgreSQL's dialect on DataFusion, and the limits that make untrusted SQL safe to run. It knows no topics.
//!
//! ```text
//! text --parse_query--> statement --logical_plan--> plan --optimize--> plan to run
//! ```
//!
//! Each step limits the size of its input, and rewrites or rejects what DataFusion would understand differently.
//! [`build_session`] registers PostgreSQL's functions and wraps all functions, so that they obey the [`Watch`] of
//! their query.

mod bounded;
mod column_names;
mod dialect;
mod error;
mod error_messages;
mod functions;
mod guard;
mod lateral;
mod limits;
mod plan;
mod plan_size;
mod rows_of_arrays;
mod statement;
mod subqueries;
mod syntax;
mod watch;

pub use bounded::{constant_bytes_max, volume};
pub use dialect::Postgres;
pub use error::Error;
pub use error_messages::{ErrorContext, explain_error};
pub use guard::{Placed, check_depth, split_statements, tokens};
pub use plan::{build_session, logical_plan, optimize};
pub use statement::{
    StatementKind, first_words, identifier, parse_continuous_query, parse_query, refused, statement_kind,
};
pub use syntax::latest::LATEST;
pub use watch::Watch;
