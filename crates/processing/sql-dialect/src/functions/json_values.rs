//! Kernels that return the type and the parts of a JSON value in its own spelling.
//!
//! `json_array_elements` and the like return rows. [`crate::set_returning`] replaces each by
//! `unnest` of the array that its kernel returns. Such a kernel's second argument is the name of the
//! function.

use super::json_forms::{map_texts, text_lists};
use super::kernel::{Arguments, Kernel};
use crate::json_text::{Parts, as_text, is_json_text};
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, Int32Array, ListArray, StructArray};
use arrow::datatypes::DataType;
use datafusion::common::{Result, internal_err};
use std::borrow::Cow;
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[&TYPE_OF, &LENGTH, &ELEMENTS, &NAMES, &VALUES, &PAIRS];

static TYPE_OF: Kernel = Kernel {
    name: "json_typeof",
    body: |args| map_texts(args, |text| Ok(type_of(text).map(Cow::from))),
};

/// Returns null for a text that is not JSON, because `_value` can be any text.
static LENGTH: Kernel = Kernel {
    name: "json_array_length",
    body: |args| {
        let length = |text: &str| match parts(text, "jsonb_array_length", false) {
            Err(_) if !is_json_text(text) => Ok(None),
            found => found.map(|elements| Some(elements.count() as i32)),
        };
        let values = args.column(0)?;
        let lengths = values
            .as_string::<i32>()
            .iter()
            .map(|it| it.map_or(Ok(None), length));
        Ok(Arc::new(lengths.collect::<Result<Int32Array, _>>()?))
    },
};

pub(crate) static ELEMENTS: Kernel = Kernel {
    name: "json_elements",
    body: |args| values(args, false),
};

pub(crate) static VALUES: Kernel = Kernel {
    name: "json_values",
    body: |args| values(args, true),
};

pub(crate) static NAMES: Kernel = Kernel {
    name: "json_names",
    body: |args| {
        text_lists(args, |text| {
            let members = parts(text, args.text(1), true)?;
            Ok(members.map(|(name, _)| Some(name.into_owned())).collect())
        })
    },
};

/// Takes a null in the layout of its result, and the results of [`NAMES`] and [`VALUES`].
pub(crate) static PAIRS: Kernel = Kernel {
    name: "json_pairs",
    body: |args| {
        let DataType::List(item) = args.result else {
            return internal_err!("json_pairs returns no array");
        };
        let DataType::Struct(fields) = item.data_type() else {
            return internal_err!("json_pairs returns no structs");
        };
        let (_, ends, names, nulls) = args.column(1)?.as_list::<i32>().clone().into_parts();
        let values = args.column(2)?.as_list::<i32>().values().clone();
        let pairs = Arc::new(StructArray::try_new(
            fields.clone(),
            vec![names, values],
            None,
        )?);
        Ok(Arc::new(ListArray::try_new(
            item.clone(),
            ends,
            pairs,
            nulls,
        )?))
    },
};

/// Returns the type of a JSON value, or `None` for a text that is not JSON.
pub(super) fn type_of(value: &str) -> Option<&'static str> {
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

fn values(args: &Arguments<'_>, is_object: bool) -> Result<ArrayRef> {
    let name = args.text(1);
    let returns_text = name.ends_with("_text");
    text_lists(args, |text| {
        let values = parts(text, name, is_object)?.map(|(_, value)| {
            let value = if returns_text {
                as_text(value)?
            } else {
                value.into()
            };
            Some(value.into_owned())
        });
        Ok(values.collect())
    })
}

fn parts<'a>(json: &'a str, name: &str, is_object: bool) -> Result<Parts<'a>, Error> {
    let parts = Parts::of(json).filter(|parts| parts.is_object == is_object && is_json_text(json));
    parts.ok_or_else(|| {
        let wanted = if is_object { "object" } else { "array" };
        let found = type_of(json).filter(|_| is_json_text(json));
        SqlState::InvalidParameter.error(format!(
            "{name} takes a JSON {wanted}, and found a value of the type {}; filter by json_typeof(...) = '{wanted}'",
            found.unwrap_or("text")
        ))
    })
}
