//! PostgreSQL's functions on JSON values as text: `json_typeof`, and the elements of an array.
//!
//! `json_array_elements` returns rows. [`crate::set_returning`] replaces it by `unnest` of the list
//! that the function of the same name returns here.

use crate::json_text::as_text;
use crate::{Error, jsonb};
use arrow::array::{ArrayRef, AsArray, ListBuilder, StringBuilder};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
};
use serde_json::value::RawValue;
use std::sync::Arc;

/// Function of this module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Function {
    TypeOf,
    /// Elements as JSON.
    Elements,
    /// Elements as text: strings without quotes, and SQL NULL for JSON null.
    ElementsText,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct JsonValues {
    function: Function,
    signature: Signature,
    aliases: Vec<String>,
}

impl JsonValues {
    pub(super) fn all() -> [Self; 3] {
        [Function::TypeOf, Function::Elements, Function::ElementsText].map(|function| Self {
            function,
            signature: Signature::user_defined(Volatility::Immutable),
            aliases: vec![function.name().replace("json_", "jsonb_")],
        })
    }
}

impl Function {
    const fn name(self) -> &'static str {
        match self {
            Self::TypeOf => "json_typeof",
            Self::Elements => "json_array_elements",
            Self::ElementsText => "json_array_elements_text",
        }
    }
}

impl ScalarUDFImpl for JsonValues {
    fn name(&self) -> &'static str {
        self.function.name()
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match types {
            [given] if given.is_string() || given.is_null() => Ok(vec![DataType::Utf8]),
            [given] if given.is_nested() => Ok(vec![given.clone()]),
            _ => {
                let reason = format!(
                    "{0} takes one JSON value, for example {0}(_value->'items')",
                    self.name()
                );
                Err(Error::Invalid { reason }.into())
            }
        }
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(match self.function {
            Function::TypeOf => DataType::Utf8,
            Function::Elements | Function::ElementsText => DataType::List(self.item()),
        })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = args
            .args
            .iter()
            .all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let Some(values) = arrays.first() else {
            return Err(Error::Internal {
                reason: format!("{} has one argument", self.name()),
            }
            .into());
        };
        let values: ArrayRef = if values.data_type().is_nested() {
            Arc::new(super::json_build::encode(&args.arg_fields[0], values)?)
        } else {
            cast(values, &DataType::Utf8)?
        };
        let values = values.as_string::<i32>();
        let results: ArrayRef = match self.function {
            Function::TypeOf => {
                let mut types = StringBuilder::new();
                values
                    .iter()
                    .for_each(|value| types.append_option(value.and_then(type_of)));
                Arc::new(types.finish())
            }
            Function::Elements | Function::ElementsText => {
                let mut lists = ListBuilder::new(StringBuilder::new()).with_field(self.item());
                for value in values {
                    match value {
                        Some(value) => {
                            for element in elements(value, self.name())? {
                                lists.values().append_option(self.element_text(element));
                            }
                            lists.append(true);
                        }
                        None => lists.append(false),
                    }
                }
                Arc::new(lists.finish())
            }
        };
        Ok(if is_scalar {
            ColumnarValue::Scalar(ScalarValue::try_from_array(&results, 0)?)
        } else {
            ColumnarValue::Array(results)
        })
    }
}

impl JsonValues {
    fn item(&self) -> FieldRef {
        match self.function {
            Function::Elements => jsonb::field(Field::LIST_FIELD_DEFAULT_NAME),
            _ => Arc::new(Field::new_list_field(DataType::Utf8, true)),
        }
    }

    fn element_text(&self, element: &RawValue) -> Option<String> {
        match self.function {
            Function::ElementsText => as_text(element.get()).map(String::from),
            _ => Some(element.get().to_owned()),
        }
    }
}

/// Returns the type of a JSON value, or `None` for a text that is not JSON.
fn type_of(value: &str) -> Option<&'static str> {
    Some(match value.trim_start().bytes().next()? {
        b'{' => "object",
        b'[' => "array",
        b'"' => "string",
        b't' | b'f' => "boolean",
        b'n' => "null",
        b'-' | b'0'..=b'9' => "number",
        _ => return None,
    })
}

fn elements<'a>(value: &'a str, name: &str) -> Result<Vec<&'a RawValue>> {
    serde_json::from_str(value).map_err(|_| {
        let found = type_of(value).unwrap_or("text");
        let reason = format!(
            "{name} takes a JSON array, and found a value of the type {found}; filter by json_typeof(...) = 'array'"
        );
        Error::Invalid { reason }.into()
    })
}
