//! The function behind `->`, and the functions with which [`crate::semantics`] makes JSON text
//! behave as `jsonb`.

use super::json_lookup::values_at;
use crate::json_text::is_json_text;
use crate::jsonb::{self, Jsonb};
use arrow::array::{AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::Result;
use datafusion::common::utils::take_function_args;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion_functions_json::udfs::json_get_json_udf;
use std::sync::{Arc, LazyLock};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum JsonForm {
    /// The value at the path in the other arguments.
    Member,
    /// A text as JSON, in its own spelling.
    Json,
    /// A text as JSON, in the spelling of `jsonb`.
    Jsonb,
    /// JSON in one spelling for all equal values.
    Canonical,
    /// A text that compares as the value does.
    SortKey,
    /// JSON as plain text.
    Text,
    /// A scalar as an array of one element, which it is for an index of `jsonb`. It takes a path as
    /// `Member` does and returns plain text, because computed JSON keeps a query on one node.
    Indexed,
}

static SIGNATURE: LazyLock<Signature> =
    LazyLock::new(|| Signature::variadic_any(Volatility::Immutable));

impl JsonForm {
    pub(super) fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Json,
            Self::Jsonb,
            Self::Canonical,
            Self::SortKey,
            Self::Text,
            Self::Indexed,
        ];
        all.into_iter().find(|form| form.name() == name)
    }

    pub(crate) fn of(self, value: Expr) -> Expr {
        ScalarUDF::new_from_impl(self).call(vec![value])
    }

    fn convert(self, text: &str) -> Result<String> {
        Ok(match self {
            Self::Indexed if !text.trim_start().starts_with(['[', '{']) => format!("[{text}]"),
            Self::Member | Self::Text | Self::Indexed => text.to_owned(),
            Self::Json if is_json_text(text) => text.to_owned(),
            Self::Json | Self::Jsonb => Jsonb::parse(text)?.to_string(),
            Self::Canonical => Jsonb::parse(text)?.canonical().to_string(),
            Self::SortKey => Jsonb::parse(text)?.sort_key(),
        })
    }
}

impl ScalarUDFImpl for JsonForm {
    fn name(&self) -> &'static str {
        match self {
            Self::Member => "json_get",
            Self::Json => "as_json",
            Self::Jsonb => "as_jsonb",
            Self::Canonical => "jsonb_canonical",
            Self::SortKey => "jsonb_sort_key",
            Self::Text => "jsonb_out",
            Self::Indexed => "jsonb_indexed",
        }
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        if *self == Self::Member {
            json_get_json_udf().return_field_from_args(args)?;
        }
        Ok(match self {
            Self::SortKey | Self::Text | Self::Indexed => {
                Arc::new(Field::new(self.name(), DataType::Utf8, true))
            }
            _ => jsonb::field(self.name()),
        })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if *self == Self::Member {
            return values_at(&args, |value| Some(value.into()));
        }
        let rows = args.number_rows;
        let values = if *self == Self::Indexed && args.args.len() > 1 {
            values_at(&args, |value| Some(value.into()))?
        } else {
            let [values] = take_function_args(self.name(), args.args)?;
            values
        };
        let texts = cast(&values.to_array(rows)?, &DataType::Utf8)?;
        let converted = texts
            .as_string::<i32>()
            .iter()
            .map(|text| text.map(|text| self.convert(text)).transpose())
            .collect::<Result<StringArray>>()?;
        Ok(ColumnarValue::Array(Arc::new(converted)))
    }
}
