//! `to_char` for dates and times with PostgreSQL's templates. A template with a percent sign is in
//! chrono's format, which DataFusion's `to_char` supports.

use super::template::Template;
use crate::Error;
use arrow::array::timezone::Tz;
use arrow::array::{Array, ArrayRef, AsArray, StringArray, StringBuilder};
use arrow::compute::cast;
use arrow::datatypes::{DataType, TimeUnit, TimestampMicrosecondType};
use chrono::{DateTime, FixedOffset};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::datetime::to_char::ToCharFunc;
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
};
use std::sync::Arc;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ToChar {
    signature: Signature,
}

impl ToChar {
    pub(super) fn new() -> Self {
        Self {
            signature: Signature::user_defined(Volatility::Immutable),
        }
    }
}

impl ScalarUDFImpl for ToChar {
    fn name(&self) -> &'static str {
        "to_char"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let unsupported = |reason: &str| {
            Err(Error::Invalid {
                reason: format!("to_char {reason}"),
            }
            .into())
        };
        match types {
            [value, _] if value.is_temporal() || value.is_null() => {
                Ok(vec![value.clone(), DataType::Utf8])
            }
            [value, _] if value.is_numeric() => unsupported(
                "writes dates and times; write a number by round(x, 2)::text or lpad(x::text, 5, '0')",
            ),
            [_, _] => unsupported(
                "takes a date or a time; cast the first argument, for example to_char(x::timestamp, 'YYYY-MM-DD')",
            ),
            _ => unsupported(
                "takes a date or a time and a template, for example to_char(_timestamp, 'YYYY-MM-DD')",
            ),
        }
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = args
            .args
            .iter()
            .all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let [values, formats] = arrays.as_slice() else {
            return Err(Error::Internal {
                reason: "to_char has two arguments".to_owned(),
            }
            .into());
        };
        let formats = formats.as_string::<i32>();
        if formats.iter().flatten().any(|format| format.contains('%')) {
            return ToCharFunc::new().invoke_with_args(args);
        }
        let texts = write(values, formats)?;
        Ok(if is_scalar {
            ColumnarValue::Scalar(ScalarValue::try_from_array(&texts, 0)?)
        } else {
            ColumnarValue::Array(Arc::new(texts))
        })
    }
}

fn write(values: &ArrayRef, formats: &StringArray) -> Result<StringArray> {
    let zone = match values.data_type() {
        DataType::Timestamp(_, Some(zone)) => zone.clone(),
        DataType::Interval(_) | DataType::Duration(_) => {
            let reason =
                "to_char writes dates and times; take an interval apart by extract(epoch FROM x)"
                    .to_owned();
            return Err(Error::Unsupported {
                what: "to_char of an interval".to_owned(),
                instead: reason,
            }
            .into());
        }
        _ => "+00:00".into(),
    };
    let timezone: Tz = zone.parse()?;
    let name = if zone.as_ref() == "+00:00" {
        "UTC"
    } else {
        zone.as_ref()
    };
    let named_zone = name.parse::<chrono_tz::Tz>().ok();
    let times = cast(
        &to_timestamps(values)?,
        &DataType::Timestamp(TimeUnit::Microsecond, Some(zone.clone())),
    )?;
    let times = times.as_primitive::<TimestampMicrosecondType>();
    let mut out = StringBuilder::new();
    let mut text = String::new();
    let mut last: Option<(&str, Template)> = None;
    for row in 0..times.len() {
        let moment = times
            .is_valid(row)
            .then(|| DateTime::from_timestamp_micros(times.value(row)))
            .flatten();
        let Some(moment) = moment.filter(|_| formats.is_valid(row)) else {
            out.append_null();
            continue;
        };
        let format = formats.value(row);
        let template = match last.take() {
            Some((same, template)) if same == format => template,
            _ => Template::parse(format),
        };
        let moment: DateTime<FixedOffset> = moment.with_timezone(&timezone).fixed_offset();
        text.clear();
        let abbreviation = named_zone
            .filter(|_| format.contains("TZ") || format.contains("tz"))
            .map(|zone| moment.with_timezone(&zone).offset().to_string());
        template.write(&moment, abbreviation.as_deref().unwrap_or(name), &mut text);
        out.append_value(&text);
        last = Some((format, template));
    }
    Ok(out.finish())
}

/// Converts times of day to timestamps on the first day of the epoch, because Arrow has no such
/// cast.
fn to_timestamps(values: &ArrayRef) -> Result<ArrayRef> {
    Ok(match values.data_type() {
        DataType::Time32(_) | DataType::Time64(_) => {
            let micros = cast(values, &DataType::Time64(TimeUnit::Microsecond))?;
            cast(
                &cast(&micros, &DataType::Int64)?,
                &DataType::Timestamp(TimeUnit::Microsecond, None),
            )?
        }
        _ => values.clone(),
    })
}
