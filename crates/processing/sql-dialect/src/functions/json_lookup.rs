//! The functions behind `->`, `->>`, `#>` and `#>>`. They take a text and the *steps* of a path, and
//! return null if the text is not JSON.
//!
//! The layout of a step tells its meaning. A text is a name and an `Int64` an index. An `Int32` is
//! an index of `jsonb`, for which a scalar is an array with one element. An array has several steps,
//! each of which can be a name or an index.

use super::kernel::SIGNATURE;
use crate::json_text::{Parts, as_text, is_json_text};
use arrow::array::{Array, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{ArrowNativeType, DataType};
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, ExpressionPlacement, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Lookup {
    Json,
    Text,
}

impl Lookup {
    pub(super) fn named(name: &str) -> Option<ScalarUDF> {
        let mut all = [Self::Json, Self::Text].into_iter();
        all.find(|one| one.name() == name).map(ScalarUDF::from)
    }
}

impl ScalarUDFImpl for Lookup {
    fn name(&self) -> &'static str {
        match self {
            Self::Json => "json_get",
            Self::Text => "json_as_text",
        }
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    /// Moves all `->>` of a column to its scan, where `parse_json_once` joins them.
    fn placement(&self, args: &[ExpressionPlacement]) -> ExpressionPlacement {
        use ExpressionPlacement::{Column, KeepInPlace, Literal, MoveTowardsLeafNodes};
        match (self, args) {
            (Self::Text, [Column, Literal, rest @ ..]) if rest.iter().all(|it| *it == Literal) => {
                MoveTowardsLeafNodes
            }
            _ => KeepInPlace,
        }
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let texts = cast(&call.args[0].to_array(call.number_rows)?, &DataType::Utf8)?;
        let texts = texts.as_string::<i32>();
        let mut values = Vec::from_iter(texts);
        for steps in &call.args[1..] {
            follow(&mut values, steps)?;
        }
        let found = std::iter::zip(values, texts).map(|(value, whole)| {
            // Only a step into an object or an array has checked the value.
            let is_checked = value?.len() < whole?.len();
            let value = value
                .filter(|it| is_checked || is_json_text(it))?
                .trim_ascii();
            match self {
                Self::Json => Some(value.into()),
                Self::Text => as_text(value),
            }
        });
        Ok(ColumnarValue::Array(Arc::new(
            found.collect::<StringArray>(),
        )))
    }
}

fn follow(values: &mut [Option<&str>], steps: &ColumnarValue) -> Result<()> {
    let layout = steps.data_type();
    // A constant stays one value for all rows.
    let steps = steps.to_array(1)?;
    let paths = steps.as_list_opt::<i32>();
    let names = cast(paths.map_or(&steps, |it| it.values()), &DataType::Utf8)?;
    let names = names.as_string::<i32>();
    for (row, value) in values.iter_mut().enumerate() {
        let row = row.min(steps.len() - 1);
        let mut path = paths.map_or(row..row + 1, |paths| {
            paths.offsets()[row].as_usize()..paths.offsets()[row + 1].as_usize()
        });
        *value = value.filter(|_| steps.is_valid(row)).and_then(|json| {
            path.try_fold(json, |json, at| {
                child(json, names.is_valid(at).then(|| names.value(at))?, &layout)
            })
        });
    }
    Ok(())
}

fn child<'a>(json: &'a str, step: &str, layout: &DataType) -> Option<&'a str> {
    let Some(mut parts) = Parts::of(json) else {
        return (*layout == DataType::Int32 && matches!(step, "0" | "-1")).then_some(json);
    };
    if parts.is_object {
        return parts.member(step).filter(|_| !layout.is_integer());
    }
    let index: isize = step.parse().ok().filter(|_| !layout.is_string())?;
    let start = if index < 0 {
        Parts::of(json)?.count()
    } else {
        0
    };
    Some(parts.nth(start.checked_add_signed(index)?)?.1)
}
