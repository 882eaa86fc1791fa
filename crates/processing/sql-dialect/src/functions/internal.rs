//! Functions that rewrites put into plans. No session has them by name, so a node that gets such a
//! plan creates them from their names and parameters.

use super::arithmetic::Checked;
use super::decimal_text::DecimalText;
use super::difference::Length;
use super::interval_product::IntervalProduct;
use super::json_forms::JsonForm;
use super::json_lookup::Lookup;
use super::json_members::JsonMembers;
use super::postgres_semantics::RoundEven;
use super::text_form::{self, TextForm};
use crate::opaque_filters::OPAQUE;
use datafusion::logical_expr::ScalarUDF;

/// Returns the parameters with which [`internal_function`] creates this function.
#[must_use]
pub fn function_parameters(function: &ScalarUDF) -> Vec<String> {
    let function = function.inner();
    let formula = function.downcast_ref::<Checked>().map(Checked::parameters);
    formula
        .or_else(|| {
            function
                .downcast_ref::<JsonMembers>()
                .map(JsonMembers::keys)
        })
        .unwrap_or_default()
}

/// Creates an internal function, or returns `None` if there is none of this name.
#[must_use]
pub fn internal_function(name: &str, parameters: &[String]) -> Option<ScalarUDF> {
    Some(match name {
        "arithmetic" => Checked::from_parameters(parameters)?.into(),
        "decimal_text" => DecimalText::new().into(),
        "interval_length" => Length::new().into(),
        "interval_mul" => IntervalProduct::new().into(),
        "json_members" => JsonMembers::new(parameters).into(),
        "opaque" => ScalarUDF::clone(&OPAQUE),
        "round_even" => RoundEven::new().into(),
        text_form::NAME => TextForm::new().into(),
        _ => match JsonForm::named(name) {
            Some(form) => form.into(),
            None => return Lookup::named(name).or_else(|| crate::source_types::function(name)),
        },
    })
}
