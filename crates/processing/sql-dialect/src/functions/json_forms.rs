//! Kernels that convert JSON from and to other types, and that build it.

use super::json_values::type_of;
use super::kernel::{Arguments, Kernel};
use crate::json_text::{Parts, as_text, is_json_text};
use crate::jsonb::{Jsonb, jsonb_text};
use crate::{Error, SqlState};
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Float64Array, ListBuilder, StringArray, StringBuilder,
};
use arrow::datatypes::Field;
use datafusion::common::Result;
use millstream_schema::{Encoder, UNDECLARED};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::HashSet;
use std::iter::zip;
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[
    &AS_JSON,
    &AS_JSONB,
    &CANONICAL,
    &SORT_KEY,
    &NUMBER_KEY,
    &FLOAT,
    &BOOLEAN,
    &ONLY_NUMBER,
    &ONLY_BOOLEAN,
    &SCALAR,
    &DOCUMENT,
    &FROM_TEXT,
    &FROM_NUMBER,
    &FROM_TIME,
    &ARRAY,
    &OBJECT,
    &MERGED,
    &RECORD_MEMBER,
    &FIRST_MEMBER,
];

/// Takes JSON and a name. Returns an array with the first member of that name, which 0.2 took.
pub(crate) static FIRST_MEMBER: Kernel = Kernel {
    name: "json_first_member",
    body: |args| {
        map_texts(args, |text| {
            let object = Parts::of(text).filter(|parts| parts.is_object);
            let found = object.and_then(|mut parts| parts.find(|it| it.0 == args.text(1)));
            Ok(found.map(|(_, value)| format!("[{value}]").into()))
        })
    },
};

/// A text as JSON, in its own spelling.
pub(crate) static AS_JSON: Kernel = Kernel {
    name: "as_json",
    body: |args| {
        map_texts(args, |text| {
            if !is_json_text(text) {
                Jsonb::parse(text)?;
            }
            Ok(Some(text.into()))
        })
    },
};

/// A text as JSON, in the spelling of `jsonb`.
pub(crate) static AS_JSONB: Kernel = Kernel {
    name: "as_jsonb",
    body: |args| map_texts(args, |text| Ok(Some(jsonb_text(text)?.into()))),
};

/// JSON in one spelling for all equal values.
pub(crate) static CANONICAL: Kernel = Kernel {
    name: "jsonb_canonical",
    body: |args| {
        map_texts(args, |text| {
            Ok(Some(Jsonb::parse(text)?.canonical().to_string().into()))
        })
    },
};

/// A text that compares as the value does.
pub(crate) static SORT_KEY: Kernel = Kernel {
    name: "jsonb_sort_key",
    body: |args| map_texts(args, |text| Ok(Some(Jsonb::parse(text)?.sort_key().into()))),
};

/// The sort key of a number. This kernel and the next two return null for other values.
pub(crate) static NUMBER_KEY: Kernel = Kernel {
    name: "json_number_key",
    body: |args| {
        map_texts(args, |text| match Jsonb::parse(text) {
            Ok(number @ Jsonb::Number(_)) => Ok(Some(number.sort_key().into())),
            _ => Ok(None),
        })
    },
};

pub(crate) static FLOAT: Kernel = Kernel {
    name: "json_float",
    body: |args| {
        let values = args.column(0)?;
        let read = |text: Option<&str>| text?.trim().parse().ok();
        let numbers: Float64Array = values.as_string::<i32>().iter().map(read).collect();
        Ok(Arc::new(numbers))
    },
};

pub(crate) static BOOLEAN: Kernel = Kernel {
    name: "json_boolean",
    body: |args| {
        let values = args.column(0)?;
        let read = |text: Option<&str>| text?.trim().parse().ok();
        let flags: BooleanArray = values.as_string::<i32>().iter().map(read).collect();
        Ok(Arc::new(flags))
    },
};

/// Passes numbers and `null` on to a comparison, and fails for other values.
pub(crate) static ONLY_NUMBER: Kernel = Kernel {
    name: "json_only_number",
    body: |args| comparable(args, "number"),
};

pub(crate) static ONLY_BOOLEAN: Kernel = Kernel {
    name: "json_only_boolean",
    body: |args| comparable(args, "boolean"),
};

/// The text of a string, or of a value whose `json_typeof` is the second argument.
pub(crate) static SCALAR: Kernel = Kernel {
    name: "json_scalar",
    body: |args| {
        let wanted = args.text(1);
        map_texts(args, |text| {
            match type_of(text).unwrap_or("text") {
            found if ["null", "string", wanted].contains(&found) => Ok(as_text(text.trim())),
            found => Err(SqlState::InvalidParameter.error(format!(
                "cannot cast the JSON {found} {text:.40}; expected a {wanted}; filter by jsonb_typeof"
            ))),
        }
        })
    },
};

/// A struct, a map or an array of those as JSON, in the spelling that clients get.
pub(crate) static DOCUMENT: Kernel = Kernel {
    name: "to_jsonb",
    body: |args| {
        let values = args.column(0)?;
        let field = Arc::new(Field::new("", values.data_type().clone(), true));
        let texts = Encoder::for_results().texts(&field, &values);
        Ok(Arc::new(texts.map_err(|error| {
            let reason = format!("a value has no JSON form: {error}; cast it to text");
            SqlState::InvalidParameter.error(reason)
        })?))
    },
};

pub(crate) static FROM_TEXT: Kernel = Kernel {
    name: "text_to_json",
    body: |args| map_texts(args, |text| Ok(Some(quoted(text).into()))),
};

/// Takes the text of a number. NaN and the infinities become strings.
pub(crate) static FROM_NUMBER: Kernel = Kernel {
    name: "number_to_json",
    body: |args| {
        map_texts(args, |text| {
            let is_finite = text.ends_with(|last: char| last.is_ascii_digit());
            Ok(Some(if is_finite {
                text.into()
            } else {
                quoted(text).into()
            }))
        })
    },
};

/// Takes the text of a timestamp, and spells it as ISO 8601 does.
pub(crate) static FROM_TIME: Kernel = Kernel {
    name: "timestamp_to_json",
    body: |args| {
        map_texts(args, |text| {
            let lacks_minutes = text
                .rfind(['+', '-'])
                .is_some_and(|at| at + 3 == text.len());
            let minutes = if lacks_minutes { ":00" } else { "" };
            Ok(Some(quoted(&(text.replacen(' ', "T", 1) + minutes)).into()))
        })
    },
};

/// Joins an array of JSON values. The second argument is the text between them.
pub(crate) static ARRAY: Kernel = Kernel {
    name: "json_array_of",
    body: |args| Ok(Arc::new(joined(&args.column(0)?, args.text(1)))),
};

/// Takes two arrays of JSON values, with names and with values. The third argument is null for
/// `jsonb`, and else the text inside of the braces. For a table's row, two more replace the colon
/// and the comma, and the members of [`UNDECLARED`] take its place.
pub(crate) static OBJECT: Kernel = Kernel {
    name: "json_object_of",
    body: |args| {
        let names = args.column(0)?;
        let values = args.column(1)?;
        let padding = args.constant(2).and_then(|it| it.try_as_str()?);
        let is_row = args.values.len() == 5;
        let marks = match (is_row, padding) {
            (true, _) => [args.text(3), args.text(4)],
            (_, Some(_)) => [" : ", ", "],
            (_, None) => [": ", ", "],
        };
        let rows = zip(
            names.as_list::<i32>().iter(),
            values.as_list::<i32>().iter(),
        );
        let objects = rows.map(|(names, values)| {
            let both = names.zip(values);
            both.map(|(names, values)| object(&names, &values, padding, marks, is_row))
                .transpose()
        });
        Ok(Arc::new(objects.collect::<Result<StringArray, _>>()?))
    },
};

/// Takes a JSON array with the names of columns, and objects. Returns all their members, or null
/// for none. A member whose name is taken gets a number, as in `note_2`.
pub(crate) static MERGED: Kernel = Kernel {
    name: "json_undeclared",
    body: |args| {
        let columns: HashSet<String> = serde_json::from_str(args.text(0)).unwrap_or_default();
        let objects = (1..args.values.len()).map(|at| args.column(at));
        let objects = objects.collect::<Result<Vec<_>>>()?;
        let merged = |row: usize| {
            let present = objects.iter().filter(|it| it.is_valid(row));
            let parts = present.filter_map(|it| Parts::of(it.as_string::<i32>().value(row)));
            let mut taken = HashSet::new();
            let mut members = Vec::new();
            for (stem, value) in parts.flatten() {
                let (mut name, mut number) = (stem.to_string(), 1);
                while columns.contains(&name) || !taken.insert(name.clone()) {
                    number += 1;
                    name = format!("{stem}_{number}");
                }
                members.push(format!("{}:{value}", quoted(&name)));
            }
            (!members.is_empty()).then(|| format!("{{{}}}", members.join(",")))
        };
        Ok(Arc::new(StringArray::from_iter((0..args.rows).map(merged))))
    },
};

/// Takes an object, a name and a type. Returns the text from which a cast reads that member.
pub(crate) static RECORD_MEMBER: Kernel = Kernel {
    name: "json_record_member",
    body: |args| {
        let name = args.text(1);
        let kind = args.text(2);
        map_texts(args, |text| {
            let object = Parts::of(text).filter(|it| it.is_object).ok_or_else(|| {
                let reason = format!("the JSON {text:.40} is no record; expected an object");
                SqlState::InvalidParameter.error(reason)
            })?;
            Ok(object.member(name).and_then(|it| input_text(it, kind)))
        })
    },
};

fn comparable(args: &Arguments<'_>, wanted: &str) -> Result<ArrayRef> {
    let values = args.column(0)?;
    for text in values.as_string::<i32>().iter().flatten() {
        let found = type_of(text).unwrap_or("text");
        if found != wanted && found != "null" {
            let reason = format!(
                "cannot compare the JSON {found} {text:.40} with a {wanted}; cast it, or filter by jsonb_typeof(...) = '{wanted}'"
            );
            return Err(SqlState::InvalidParameter.error(reason).into());
        }
    }
    Ok(values)
}

fn input_text<'a>(json: &'a str, kind: &str) -> Option<Cow<'a, str>> {
    let is_array = kind.ends_with(']');
    match Parts::of(json).filter(|parts| is_array && !parts.is_object) {
        Some(parts) => {
            let plain = kind.trim_end_matches(['[', ']']);
            let elements = parts.map(|(_, element)| match input_text(element, plain) {
                Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
                None => "NULL".to_owned(),
            });
            Some(format!("{{{}}}", Vec::from_iter(elements).join(",")).into())
        }
        None if kind.starts_with("json") && !is_array && json != "null" => Some(json.into()),
        None => as_text(json),
    }
}

/// Converts each text of the first argument that is not null.
pub(super) fn map_texts(
    args: &Arguments<'_>,
    convert: impl Fn(&str) -> Result<Option<Cow<'_, str>>, Error>,
) -> Result<ArrayRef> {
    let values = args.column(0)?;
    let all = values.as_string::<i32>().iter();
    let texts = all.map(|text| text.map_or(Ok(None), &convert));
    Ok(Arc::new(texts.collect::<Result<StringArray, _>>()?))
}

/// Like [`map_texts`], for results that are arrays of texts.
pub(super) fn text_lists(
    args: &Arguments<'_>,
    convert: impl Fn(&str) -> Result<Vec<Option<String>>, Error>,
) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    for text in args.column(0)?.as_string::<i32>() {
        lists.append_option(text.map(&convert).transpose()?);
    }
    Ok(Arc::new(lists.finish()))
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

fn joined(values: &ArrayRef, separator: &str) -> StringArray {
    let Some(lists) = values.as_list_opt::<i32>() else {
        return values.as_string::<i32>().clone();
    };
    let array = |list: ArrayRef| {
        let texts = joined(&list, separator);
        let elements = Vec::from_iter(texts.iter().map(|text| text.unwrap_or("null")));
        format!("[{}]", elements.join(separator))
    };
    lists.iter().map(|list| list.map(array)).collect()
}

/// In `jsonb`, shorter names come first, and the last of two equal names counts.
fn object(
    names: &ArrayRef,
    values: &ArrayRef,
    padding: Option<&str>,
    [colon, comma]: [&str; 2],
    is_row: bool,
) -> Result<String, Error> {
    let mut members: Vec<(Cow<'_, str>, &str)> = Vec::new();
    for (name, value) in zip(names.as_string::<i32>(), values.as_string::<i32>()) {
        let name = name.and_then(as_text).ok_or_else(|| {
            SqlState::InvalidParameter.error("a name of a JSON object is null; use coalesce")
        })?;
        let value = value.unwrap_or("null");
        let others = || Parts::of(value).filter(|it| it.is_object);
        if is_row && name == UNDECLARED && (value == "null" || others().is_some()) {
            // A column hides a member of its name, as in the records of a stream.
            let is_new =
                |(name, _): &(Cow<'_, str>, &str)| members.iter().all(|(it, _)| it != name);
            let new = Vec::from_iter(others().into_iter().flatten().filter(is_new));
            members.extend(new);
        } else {
            members.push((name, value));
        }
    }
    if padding.is_none() {
        members.reverse();
        members.sort_by(|(one, _), (other, _)| (one.len(), one).cmp(&(other.len(), other)));
        members.dedup_by(|one, other| one.0 == other.0);
    }
    let members = members
        .iter()
        .map(|(name, value)| quoted(name) + colon + value);
    let padding = padding.unwrap_or_default();
    Ok(format!(
        "{{{padding}{}{padding}}}",
        Vec::from_iter(members).join(comma)
    ))
}
