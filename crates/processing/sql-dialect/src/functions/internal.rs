//! Functions that the binder and the optimizer put into plans. No session has them by name, so a
//! node that gets such a plan creates them from their names and parameters.

use super::arithmetic::Checked;
use super::each_element::{self, EachElement};
use super::json_lookup::Lookup;
use super::json_members::JsonMembers;
use super::kernel::{Kernel, KernelCall};
use super::marked;
use super::steps::{self, Steps};
use crate::opaque_filters::OPAQUE;
use datafusion::logical_expr::ScalarUDF;

/// All kernels, by their modules.
const KERNELS: &[&[&Kernel]] = &[
    super::array_text::KERNELS,
    super::arrays::KERNELS,
    super::json_forms::KERNELS,
    super::json_values::KERNELS,
    super::keys::KERNELS,
    super::aggregate_parts::KERNELS,
    super::decimals::KERNELS,
    super::float_overflow::KERNELS,
    super::math::KERNELS,
    super::number_casts::KERNELS,
    super::number_template::KERNELS,
    super::quoting::KERNELS,
    super::bytes::KERNELS,
    super::regular_expressions::KERNELS,
    super::text_form::KERNELS,
    super::text_functions::KERNELS,
    super::time_arithmetic::KERNELS,
    super::time_fields::KERNELS,
    super::time_text::KERNELS,
    super::to_char::KERNELS,
    &[&super::width_bucket::WIDTH_BUCKET],
    &[&super::age::AGE, &super::timestamp_diff::TIMESTAMP_DIFF],
];

pub(crate) fn kernel(name: &str) -> Option<&'static Kernel> {
    let mut all = KERNELS.iter().copied().flatten().copied();
    all.find(|kernel| kernel.name == name)
}

/// Returns the parameters with which [`internal_function`] creates this function.
#[must_use]
pub fn function_parameters(function: &ScalarUDF) -> Vec<String> {
    let function = function.inner();
    let formula = function.downcast_ref::<Checked>().map(Checked::parameters);
    formula
        .or_else(|| function.downcast_ref().map(KernelCall::parameters))
        .or_else(|| function.downcast_ref().map(EachElement::parameters))
        .or_else(|| function.downcast_ref().map(Steps::parameters))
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
    if let Some(kernel) = kernel(name) {
        return Some(KernelCall::from_parameters(kernel, parameters)?.into());
    }
    Some(match name {
        "arithmetic" => Checked::from_parameters(parameters)?.into(),
        "json_members" => JsonMembers::new(parameters).into(),
        marked::NAME => marked::Marked.into(),
        "opaque" => ScalarUDF::clone(&OPAQUE),
        each_element::NAME => EachElement::from_parameters(parameters)?.into(),
        steps::NAME => Steps::from_parameters(parameters)?.into(),
        _ => return Lookup::named(name),
    })
}
