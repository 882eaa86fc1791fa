//! PostgreSQL's dialect on DataFusion. It knows no topics.
//!
//! ```text
//! text --parse_query--> statement --logical_plan--> plan --optimize--> plan to run
//! ```
//!
//! DataFusion's planner resolves the names of a statement. The binder (`bind`) then resolves its
//! types with the table in `signatures.txt`, so a plan says all that it means. [`build_session`]
//! registers the functions. These steps can take any amount of memory, stack and time, so
//! a node runs them in worker processes.

mod as_of;
mod bind;
mod budget;
mod chains;
mod client_values;
mod coercion;
mod earlier;
mod early_values;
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
mod sharing;
mod signatures;
mod sizes;
pub mod slots;
mod statement;
mod stubs;
mod subqueries;
mod syntax;
mod tokens;
mod types;
pub mod value_text;
pub mod walk;
pub mod windows;

pub use as_of::as_of_versions;
pub use bind::Targets;
pub use budget::QueryBudget;
pub use client_values::ClientValues;
pub use earlier::may_differ;
pub use early_values::compute_early;
pub use error::{Error, SqlState};
pub use error_messages::{ErrorContext, explain_error};
pub use foreign::refuse_foreign_definition;
pub use functions::internal::{function_parameters, internal_function};
pub use functions::interval_text::interval_text;
pub use functions::keys::{key_function, uuid_key};
pub use functions::quoting::quote_ident;
pub use functions::registry::ScalarFunctions;
pub use functions::time_text::time_text;
pub use functions::time_zone::session_zone;
pub use functions::{
    ARRAY_ELEMENTS_MAX, parse_bytea, parse_instant, plain_digits, text_array, unchecked_formula,
    wall_clock_text, without_exponent,
};
pub use grammar::Postgres;
pub use guards::{guard_condition, guard_expression, shallow};
pub use jsonb::jsonb_text;
pub use moving_frames::window_aggregate;
pub use names::output::{expr_name, item_name, result_names};
pub use names::primary_keys::PrimaryKeys;
pub use names::stored::{check_distinct, name_columns};
pub use names::{JoinedColumn, resolve_names};
pub use plan::{
    Planned, bind_condition, build_session, logical_plan, optimize, optimize_small, plan_statement,
};
pub use semantics::Semantics;
pub use set_returning::call_with;
pub use sharing::expression::shared_parts;
pub use sharing::queries::{apply_with_shared, copy_shared, map_with_shared, optimize_with_shared};
pub use sharing::rows::SharedRows;
pub use signatures::{
    Listed, SqlDefinition, declare_function, declare_sql_function, is_aggregate, is_built_in,
    is_declared, limited_text, list_signatures, written_field,
};
pub use sizes::{array_bytes, constant_bytes_max};
pub use statement::{
    StatementKind, first_words, identifier, oltp_feature, parse_continuous_query, parse_query,
    statement_kind, unsupported,
};
pub use stubs::{WINDOW_TIME, unbound_call, unbound_operator};
pub use syntax::calls::cast;
pub use syntax::schemas::{split_schema, topic_name};
pub use syntax::system_time::misplaced_system_time;
pub use syntax::table_calls::{CHANGES_SUFFIX, LATEST_SUFFIX, PARQUET_SUFFIX};
pub use syntax::using::rewrite as merge_using_columns;
pub use tokens::{PositionedToken, split_statements, tokens};
pub use types::{Type, is_encoded, typed_column};
