//! PostgreSQL's semantics for operators and functions for which DataFusion silently returns a
//! different result.

mod age;
mod arithmetic;
mod array_text;
mod by_row;
pub(crate) mod bytes;
mod common_types;
mod comparison;
mod decimal_text;
mod difference;
mod finite;
mod integer_operands;
pub(crate) mod internal;
mod interval_product;
mod json_build;
mod json_forms;
mod json_functions;
mod json_lookup;
mod json_members;
mod json_path;
mod json_values;
mod label;
mod microseconds;
mod milliseconds;
mod modulo;
mod operators;
mod percentile;
mod postgres_semantics;
mod regular_expressions;
mod sum;
mod template;
pub(crate) mod text_form;
mod text_functions;
mod time_zone;
mod timestamp_diff;
mod to_char;
mod widened;

pub(crate) use array_text::parsed_array;
pub(crate) use comparison::{exact_decimal, needs_exact_number};
pub(crate) use difference::length as interval_length;
pub(crate) use json_build::nested_as_json;
pub(crate) use json_forms::JsonForm;
pub(crate) use json_members::parse_json_once;
pub(crate) use label::LABEL;
pub(crate) use operators::corrected_concat;

pub use arithmetic::unchecked_formula;
pub use array_text::{ARRAY_ELEMENTS_MAX, text_array};
pub use bytes::parse_bytea;
pub use decimal_text::{plain_digits, without_exponent};
pub use microseconds::date_bin;
pub use time_zone::{parse_instant, wall_clock_text};

use crate::jsonb;
use crate::semantics::json::JSONB_CAST;
use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::common::Result;
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::logical_expr::{AggregateUDF, ScalarUDF};
use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, DataType as SqlType, ExactNumberInfo, TimezoneInfo,
};
use millstream_schema::{JSON_TEXT, UTC};
use std::collections::HashMap;
use std::sync::Arc;

/// PostgreSQL's names of functions that have another name in DataFusion.
const SCALAR_ALIASES: [(&str, &[&str]); 3] = [
    ("signum", &["sign"]),
    ("uuid", &["gen_random_uuid"]),
    ("json_length", &["json_array_length", "jsonb_array_length"]),
];
const AGGREGATE_ALIASES: [(&str, &[&str]); 2] = [("var", &["variance"]), ("bool_and", &["every"])];

/// Registers the functions, operators and rewrites of this module. They replace those of
/// DataFusion.
pub(crate) fn register(state: &mut SessionState) -> Result<()> {
    // The first planner or rewrite that supports an expression wins, so these must precede those of
    // the JSON functions.
    state.register_expr_planner(Arc::new(crate::syntax::arrays::Beside))?;
    state.register_expr_planner(Arc::new(json_path::PathOperators))?;
    state.register_function_rewrite(Arc::new(postgres_semantics::PostgresSemantics))?;
    state.register_expr_planner(Arc::new(operators::JsonOperators))?;
    datafusion_functions_json::register_all(state)?;
    // The library's own JSON values are Arrow unions, which cannot be compared.
    state.register_udf(Arc::new(ScalarUDF::new_from_impl(JsonForm::Member)))?;
    for name in ["json_from_scalar", "json_union_to_text"] {
        state.deregister_udf(name)?;
    }
    let definitions = json_functions::ALL.into_iter().chain(text_functions::ALL);
    let definitions = definitions
        .chain(bytes::ALL)
        .chain([timestamp_diff::TIMESTAMP_DIFF, text_form::TIME_OF_DAY]);
    for definition in definitions.chain([array_text::TEXT_AS_ARRAY, text_form::INTERVAL_WORDS]) {
        state.register_udf(Arc::new(by_row::ByRow::new(definition).into()))?;
    }
    // This also removes its alias `date_format`, which has other templates in Flink and MySQL.
    state.deregister_udf("to_char")?;
    state.register_udf(Arc::new(ScalarUDF::new_from_impl(to_char::ToChar::new())))?;
    state.register_udf(Arc::new(ScalarUDF::new_from_impl(age::Age::new())))?;
    state.register_udf(Arc::new(ScalarUDF::new_from_impl(modulo::Mod::new())))?;
    state.register_udf(Arc::new(ScalarUDF::new_from_impl(label::Label::new())))?;
    state.register_udf(Arc::new(ScalarUDF::new_from_impl(
        time_zone::AtTimeZone::new(),
    )))?;
    state.register_udf(Arc::new(ScalarUDF::new_from_impl(
        regular_expressions::RegexpMatch::new(),
    )))?;
    state.register_expr_planner(Arc::new(integer_operands::IntegerOperands))?;
    state.register_expr_planner(Arc::new(interval_product::IntervalProduct::new()))?;
    for function in json_build::JsonBuild::all() {
        state.register_udf(Arc::new(ScalarUDF::new_from_impl(function)))?;
    }
    for function in json_values::JsonValues::all() {
        state.register_udf(Arc::new(ScalarUDF::new_from_impl(function)))?;
    }
    state.register_udaf(Arc::new(AggregateUDF::new_from_impl(sum::Sum::new())))?;
    for function in percentile::Percentile::all() {
        state.register_udaf(Arc::new(AggregateUDF::new_from_impl(function)))?;
    }
    // These parse a type from a string without a limit of depth, so that one call could overflow
    // the stack.
    for name in ["arrow_cast", "arrow_try_cast"] {
        state.deregister_udf(name)?;
    }
    for name in finite::PARTIAL_FUNCTIONS {
        let function = finite::Finite(state.udf(name)?);
        state.register_udf(Arc::new(ScalarUDF::new_from_impl(function)))?;
    }
    for name in common_types::FUNCTIONS {
        let function = common_types::CommonType(state.udf(name)?);
        state.register_udf(Arc::new(ScalarUDF::new_from_impl(function)))?;
    }
    for name in microseconds::FUNCTIONS {
        state.register_udf(Arc::new(
            microseconds::InMicroseconds(state.udf(name)?).into(),
        ))?;
    }
    for (name, aliases) in SCALAR_ALIASES {
        let function = state.udf(name)?.as_ref().clone();
        state.register_udf(Arc::new(function.with_aliases(aliases.iter().copied())))?;
    }
    for (name, aliases) in AGGREGATE_ALIASES {
        let function = state.udaf(name)?.as_ref().clone();
        state.register_udaf(Arc::new(function.with_aliases(aliases.iter().copied())))?;
    }
    state.add_analyzer_rule(Arc::new(arithmetic::Arithmetic));
    state.register_expr_planner(Arc::new(operators::UnknownOperators))?;
    Ok(())
}

/// Maximum precision of `FLOAT(p)`, in bits, that has the type REAL.
const REAL_BITS_MAX: u64 = 24;
/// Mark with the length of `varchar(n)[]`.
pub(crate) const CUT_LENGTH: &str = "millstream.varchar";
/// Mark with the length of `char(n)[]`.
pub(crate) const CUT_PADDED: &str = "millstream.char";

/// Maps PostgreSQL's types that DataFusion lacks or understands differently: JSON and JSONB are
/// marked text, FLOAT is DOUBLE PRECISION, and timestamps have microseconds.
#[derive(Debug)]
pub(crate) struct PostgresTypes;

impl TypePlanner for PostgresTypes {
    fn plan_type_field(&self, sql_type: &SqlType) -> Result<Option<FieldRef>> {
        let data_type = match sql_type {
            SqlType::JSON => return Ok(Some(jsonb::field(""))),
            SqlType::JSONB => {
                let mark = HashMap::from([(JSON_TEXT.to_owned(), JSONB_CAST.to_owned())]);
                let field = Field::new("", DataType::Utf8, true).with_metadata(mark);
                return Ok(Some(Arc::new(field)));
            }
            SqlType::Float(ExactNumberInfo::Precision(bits)) if *bits <= REAL_BITS_MAX => {
                DataType::Float32
            }
            SqlType::Timestamp(None, zone) => {
                let has_zone = matches!(zone, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone);
                DataType::Timestamp(TimeUnit::Microsecond, has_zone.then(|| UTC.into()))
            }
            SqlType::Array(_) => return Ok(cut_texts(sql_type).map(Arc::new)),
            SqlType::Float(_) => DataType::Float64,
            SqlType::Character(_) | SqlType::CharacterVarying(_) | SqlType::CharVarying(_) => {
                DataType::Utf8
            }
            _ => return Ok(None),
        };
        Ok(Some(Arc::new(Field::new("", data_type, true))))
    }
}

/// Returns the field of an array of texts with a length.
fn cut_texts(sql_type: &SqlType) -> Option<Field> {
    if let SqlType::Array(ArrayElemTypeDef::SquareBracket(inner, _)) = sql_type {
        let field = cut_texts(inner)?;
        let list = DataType::new_list(field.data_type().clone(), true);
        return Some(field.with_data_type(list));
    }
    let (length, is_padded) = crate::syntax::forms::length(sql_type)?;
    let mark = if is_padded { CUT_PADDED } else { CUT_LENGTH };
    Some(
        Field::new("", DataType::Utf8, true)
            .with_metadata([(mark.to_owned(), length.to_string())].into()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::execution::SessionStateBuilder;

    /// Each query registers all functions again in random order, so an alias could bring back a
    /// replaced function.
    #[test]
    fn no_alias_leads_to_a_replaced_function() {
        let mut state = SessionStateBuilder::new_with_default_features().build();
        register(&mut state).unwrap();
        let scalars = state.scalar_functions();
        let aggregates = state.aggregate_functions();
        for (alias, function) in scalars {
            assert!(*function == scalars[function.name()], "{alias}");
        }
        for (alias, function) in aggregates {
            assert!(*function == aggregates[function.name()], "{alias}");
        }
    }
}
