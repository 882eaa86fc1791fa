//! The functions of bound plans that DataFusion lacks, or computes differently from PostgreSQL.

pub(crate) mod age;
pub(crate) mod aggregate_parts;
pub(crate) mod arithmetic;
pub(crate) mod array_text;
pub(crate) mod arrays;
pub(crate) mod by_row;
pub(crate) mod bytes;
pub(crate) mod decimal_text;
pub(crate) mod decimals;
pub(crate) mod each_element;
pub(crate) mod float_overflow;
pub(crate) mod internal;
pub(crate) mod interval_text;
pub(crate) mod json_forms;
pub(crate) mod json_functions;
pub(crate) mod json_lookup;
pub(crate) mod json_members;
pub(crate) mod json_values;
pub(crate) mod kernel;
pub(crate) mod keys;
pub(crate) mod marked;
pub(crate) mod math;
mod measured;
pub(crate) mod microseconds;
pub(crate) mod number_casts;
pub(crate) mod number_template;
mod pattern;
pub(crate) mod percentile;
pub(crate) mod quoting;
pub(crate) mod registry;
pub(crate) mod regular_expressions;
pub(crate) mod steps;
pub(crate) mod sum;
pub(crate) mod template;
pub(crate) mod text_form;
pub(crate) mod text_functions;
pub(crate) mod time_arithmetic;
pub(crate) mod time_fields;
mod time_rows;
pub(crate) mod time_text;
pub(crate) mod time_zone;
pub(crate) mod timestamp_diff;
pub(crate) mod to_char;
pub(crate) mod widened;
pub(crate) mod width_bucket;

pub(crate) use json_members::parse_json_once;

pub use arithmetic::unchecked_formula;
pub use array_text::{ARRAY_ELEMENTS_MAX, text_array};
pub use bytes::parse_bytea;
pub use decimal_text::{plain_digits, without_exponent};
pub use time_text::{parse_instant, wall_clock_text};

use datafusion::common::Result;
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::logical_expr::{AggregateUDF, ScalarUDF};
use std::sync::Arc;

/// Registers the functions of this module that are no kernels. They replace those of DataFusion.
pub(crate) fn register(state: &mut SessionState) -> Result<()> {
    let definitions = json_functions::ALL.into_iter().chain(text_functions::ALL);
    let definitions = definitions
        .chain(bytes::ALL)
        .chain(regular_expressions::ALL);
    for definition in definitions {
        state.register_udf(Arc::new(by_row::ByRow::new(definition).into()))?;
    }
    // Kernels have these names.
    for name in ["to_char", "to_timestamp", "make_date", "make_time"] {
        state.deregister_udf(name)?;
    }
    state.register_udf(Arc::new(ScalarUDF::new_from_impl(
        time_zone::AtTimeZone::new(),
    )))?;
    state.register_udaf(Arc::new(AggregateUDF::new_from_impl(sum::Sum::default())))?;
    let collecting = measured::Collecting(state.udaf("array_agg")?);
    state.register_udaf(Arc::new(collecting.into()))?;
    // This also removes its alias, through which it would come back.
    state.deregister_udaf("percentile_cont")?;
    for function in percentile::Percentile::all() {
        state.register_udaf(Arc::new(AggregateUDF::new_from_impl(function)))?;
    }
    for name in microseconds::FUNCTIONS {
        state.register_udf(Arc::new(
            microseconds::InMicroseconds(state.udf(name)?).into(),
        ))?;
    }
    state.add_analyzer_rule(Arc::new(arithmetic::Arithmetic));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::execution::SessionStateBuilder;

    /// A session that is built from another registers its functions again in random order, so an
    /// alias could bring back a replaced function.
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
