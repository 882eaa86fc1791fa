//! Follows the paths of the JSON library's functions with [`Parts`]. The library itself returns null
//! if any member on the way is beyond its parser, and takes the first of two equal names.

use crate::json_text::{Parts, as_text, is_json_text, paired};
use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{ArrowNativeType, DataType};
use datafusion::common::Result;
use datafusion::common::utils::base_type;
use datafusion::logical_expr::{
    ColumnarValue, ExpressionPlacement, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};
use datafusion_functions_json::udfs;
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Lookup(Arc<ScalarUDF>);

impl Lookup {
    /// Returns the replacement of the library's function with this name.
    pub(super) fn named(name: &str) -> Option<ScalarUDF> {
        let function = match name {
            "json_as_text" => udfs::json_as_text_udf(),
            "json_get_bool" => udfs::json_get_bool_udf(),
            "json_get_float" => udfs::json_get_float_udf(),
            "json_get_int" => udfs::json_get_int_udf(),
            "json_get_str" => udfs::json_get_str_udf(),
            "json_length" => udfs::json_length_udf(),
            "json_object_keys" => udfs::json_object_keys_udf(),
            _ => return None,
        };
        Some(Self(function).into())
    }
}

impl ScalarUDFImpl for Lookup {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn placement(&self, args: &[ExpressionPlacement]) -> ExpressionPlacement {
        self.0.inner().placement(args)
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let result = call.return_type().clone();
        if self.name() == "json_as_text" && call.args.len() > 1 {
            return values_at(&call, as_text)?.cast_to(&result, None);
        }
        call.args = vec![match self.name() {
            "json_length" | "json_object_keys" => values_at(&call, outline)?,
            _ => values_at(&call, |value| Some(paired(value)))?,
        }];
        self.0
            .inner()
            .invoke_with_args(call)?
            .cast_to(&result, None)
    }
}

/// Returns the converted value of the first argument at the path in the others.
pub(super) fn values_at(
    call: &ScalarFunctionArgs,
    convert: fn(&str) -> Option<Cow<'_, str>>,
) -> Result<ColumnarValue> {
    let texts = cast(&call.args[0].to_array(call.number_rows)?, &DataType::Utf8)?;
    let mut values = Vec::from_iter(texts.as_string::<i32>());
    for steps in &call.args[1..] {
        let is_index = base_type(&steps.data_type()).is_integer();
        let to = if steps.data_type().is_nested() {
            DataType::new_list(DataType::Utf8, true)
        } else {
            DataType::Utf8
        };
        // A constant stays one value for all rows.
        let steps: ArrayRef = cast(&steps.to_array(1)?, &to)?;
        let paths = steps.as_list_opt::<i32>();
        let names = paths
            .map_or(&steps, |paths| paths.values())
            .as_string::<i32>();
        for (row, value) in values.iter_mut().enumerate() {
            let row = row.min(steps.len() - 1);
            let mut path = paths.map_or(row..row + 1, |paths| {
                paths.offsets()[row].as_usize()..paths.offsets()[row + 1].as_usize()
            });
            *value = value.filter(|_| steps.is_valid(row)).and_then(|json| {
                path.try_fold(json, |json, at| {
                    child(json, names.is_valid(at).then(|| names.value(at))?, is_index)
                })
            });
        }
    }
    let found: StringArray = values
        .into_iter()
        .map(|value| convert(value?.trim_ascii()))
        .collect();
    Ok(ColumnarValue::Array(Arc::new(found)))
}

fn child<'a>(json: &'a str, step: &str, is_index: bool) -> Option<&'a str> {
    let mut parts = Parts::of(json)?;
    if parts.is_object {
        return parts.member(step).filter(|_| !is_index);
    }
    let index: isize = step.parse().ok()?;
    let start = if index < 0 {
        Parts::of(json)?.count()
    } else {
        0
    };
    Some(parts.nth(start.checked_add_signed(index)?)?.1)
}

/// Returns an object or an array with zeros for its values, or `None` for any other text.
fn outline(json: &str) -> Option<Cow<'_, str>> {
    let parts = Parts::of(json).filter(|_| is_json_text(json))?;
    Some(Cow::Owned(if parts.is_object {
        format!(
            "{{{}}}",
            Vec::from_iter(parts.map(|(name, _)| format!("{}:0", Value::from(name)))).join(",")
        )
    } else {
        format!("{:?}", vec![0_u8; parts.count()])
    }))
}
