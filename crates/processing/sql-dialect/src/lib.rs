//! PostgreSQL's dialect on DataFusion. It knows no topics.
//!
//! ```text
//! text --parse_query--> statement --logical_plan--> plan --optimize--> plan to run
//! ```
//!
//! Each step rewrites or rejects what DataFusion would understand differently. [`build_session`]
//! registers PostgreSQL's functions. These steps can take any amount of memory, stack and time, so
//! a node runs them in worker processes.

mod as_of;
mod budget;
mod error;
mod error_messages;
mod foreign;
mod functions;
mod grammar;
mod guards;
mod json_text;
mod jsonb;
mod lateral;
mod limits;
mod moving_frames;
mod names;
mod opaque_filters;
mod optimizer_rules;
mod orders;
mod plan;
mod result_types;
mod semantics;
mod set_returning;
mod sizes;
mod source_types;
mod statement;
mod subqueries;
mod syntax;
mod tokens;
pub mod value_text;
pub mod walk;

pub use as_of::as_of_versions;
pub use budget::QueryBudget;
pub use error::{Error, SqlState};
pub use error_messages::{ErrorContext, explain_error};
pub use foreign::refuse_foreign_definition;
pub use functions::internal::{function_parameters, internal_function};
pub use functions::text_form::postgres_texts;
pub use functions::{
    ARRAY_ELEMENTS_MAX, date_bin, parse_bytea, parse_instant, plain_digits, text_array,
    unchecked_formula, wall_clock_text, without_exponent,
};
pub use grammar::Postgres;
pub use guards::{guard_condition, guard_expression};
pub use jsonb::jsonb_text;
pub use moving_frames::window_aggregate;
pub use names::output::{expr_name, item_name, result_names};
pub use names::stored::{check_distinct, name_columns};
pub use names::{JoinedColumn, resolve_names};
pub use plan::{build_session, logical_plan, optimize};
pub use semantics::local_time::zoned_type;
pub use semantics::{Semantics, rewrite_condition};
pub use set_returning::call_with;
pub use sizes::{array_bytes, constant_bytes_max};
pub use source_types::{
    encoded_column, interval_text, key_function, time_text, typed_column, typed_columns, uuid_key,
};
pub use statement::{
    StatementKind, first_words, identifier, oltp_feature, parse_continuous_query, parse_query,
    statement_kind, unsupported,
};
pub use subqueries::SharedRows;
pub use syntax::calls::cast;
pub use syntax::schemas::{split_schema, topic_name};
pub use syntax::table_calls::{LATEST_SUFFIX, PARQUET_SUFFIX};
pub use syntax::using::rewrite as merge_using_columns;
pub use tokens::{PositionedToken, split_statements, tokens};
