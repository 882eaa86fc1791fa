//! PostgreSQL's functions that search and change JSON, also those behind its operators.

use super::by_row::Type::{Boolean, Integer, Json, Text, Texts};
use super::by_row::{Definition, Row, field, invalid, list, text_field, text_list, texts_field};
use crate::Error;
use crate::json_text::is_json_text;
use crate::jsonb::{self, Jsonb};
use arrow::array::{ArrayRef, StringArray, StructArray};
use arrow::datatypes::{DataType, Field, FieldRef, Fields};
use datafusion::common::ScalarValue;
use std::sync::Arc;

type Answer = Result<Option<ScalarValue>, Error>;

/// Name of the function behind the operator.
pub(super) const CONCAT: &str = "||";

/// Base of the functions that return a boolean. Like `->`, they return null for a first argument
/// that is not JSON, because `_value` can be any text.
const TEST: Definition = Definition {
    name: "jsonb_contains",
    usage: "json, json",
    arguments: &[Json, Json],
    required: 2,
    returns: || field(DataType::Boolean),
    body: |row| {
        test(row, |json| {
            Ok(contains(&json.canonical(), &row.json(1)?.canonical()))
        })
    },
};

/// Base of the functions that return JSON.
pub(super) const CHANGE: Definition = Definition {
    name: CONCAT,
    returns: || jsonb::field("item"),
    body: |row| Ok(spelled(&concat(row.json(0)?, row.json(1)?))),
    ..TEST
};

/// Base of the functions with one argument.
const SINGLE: Definition = Definition {
    name: "jsonb_strip_nulls",
    usage: "json",
    arguments: &[Json],
    required: 1,
    body: |row| Ok(spelled(&strip_nulls(row.json(0)?))),
    ..CHANGE
};

/// Base of the functions with an array of names.
const WITH_PATH: Definition = Definition {
    name: "jsonb_delete_path",
    usage: "json, text[]",
    arguments: &[Json, Texts],
    body: |row| change_at(row, None, false),
    ..CHANGE
};

pub(super) const ALL: [Definition; 18] = [
    TEST,
    CHANGE,
    SINGLE,
    WITH_PATH,
    Definition {
        name: "jsonb_contained",
        body: |row| {
            test(row, |json| {
                Ok(contains(&row.json(1)?.canonical(), &json.canonical()))
            })
        },
        ..TEST
    },
    Definition {
        name: "jsonb_exists",
        usage: "json, text",
        arguments: &[Json, Text],
        body: |row| test(row, |json| Ok(has(&json, row.text(1)))),
        ..TEST
    },
    Definition {
        name: "jsonb_exists_any",
        returns: TEST.returns,
        body: |row| {
            test(row, |json| {
                Ok(row.texts(1)?.iter().flatten().any(|name| has(&json, name)))
            })
        },
        ..WITH_PATH
    },
    Definition {
        name: "jsonb_exists_all",
        returns: TEST.returns,
        body: |row| {
            test(row, |json| {
                Ok(row.texts(1)?.iter().flatten().all(|name| has(&json, name)))
            })
        },
        ..WITH_PATH
    },
    Definition {
        name: "jsonb_delete",
        body: delete_names,
        ..WITH_PATH
    },
    Definition {
        name: "jsonb_delete_index",
        usage: "json, integer",
        arguments: &[Json, Integer],
        body: delete_index,
        ..CHANGE
    },
    Definition {
        name: "jsonb_set",
        usage: "json, text[], json [, boolean]",
        arguments: &[Json, Texts, Json, Boolean],
        required: 3,
        body: |row| change_at(row, Some(row.json(2)?), row.boolean(3).unwrap_or(true)),
        ..CHANGE
    },
    Definition {
        name: "jsonb_extract_path",
        body: |row| Ok(extract(row)?.as_ref().and_then(spelled)),
        ..WITH_PATH
    },
    Definition {
        name: "jsonb_extract_path_text",
        returns: text_field,
        body: |row| {
            Ok(extract(row)?
                .as_ref()
                .and_then(as_text)
                .map(ScalarValue::from))
        },
        ..WITH_PATH
    },
    Definition {
        name: "jsonb_merge",
        usage: "json[]",
        arguments: &[Texts],
        body: merge,
        ..SINGLE
    },
    Definition {
        name: "jsonb_pretty",
        returns: text_field,
        body: |row| Ok(Some(pretty(&row.json(0)?, 0).into())),
        ..SINGLE
    },
    Definition {
        name: "jsonb_object_keys",
        returns: texts_field,
        body: |row| {
            Ok(Some(text_list(
                members(row)?.into_iter().map(|(name, _)| Some(name)),
            )))
        },
        ..SINGLE
    },
    Definition {
        name: "jsonb_each",
        returns: || pairs_field(jsonb::field("value")),
        body: |row| each(row, |value| Some(value.to_string())),
        ..SINGLE
    },
    Definition {
        name: "jsonb_each_text",
        returns: || pairs_field(named_text("value")),
        body: |row| each(row, as_text),
        ..SINGLE
    },
];

fn test(row: &Row<'_>, holds: impl FnOnce(Jsonb) -> Result<bool, Error>) -> Answer {
    let result = document(row)?.map(holds).transpose()?;
    Ok(result.map(ScalarValue::from))
}

/// Returns the first argument, or `None` if it is not JSON.
fn document(row: &Row<'_>) -> Result<Option<Jsonb>, Error> {
    match row.json(0) {
        Err(_) if !is_json_text(row.text(0)) => Ok(None),
        parsed => parsed.map(Some),
    }
}

fn spelled(json: &Jsonb) -> Option<ScalarValue> {
    Some(json.to_string().into())
}

fn as_text(json: &Jsonb) -> Option<String> {
    match json {
        Jsonb::Null => None,
        Jsonb::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// Only at the top level does an array contain a bare value.
fn contains(whole: &Jsonb, part: &Jsonb) -> bool {
    match (whole, part) {
        (_, Jsonb::Array(_) | Jsonb::Object(_)) => includes(whole, part),
        (Jsonb::Array(elements), _) => elements.contains(part),
        _ => whole == part,
    }
}

fn includes(whole: &Jsonb, part: &Jsonb) -> bool {
    match (whole, part) {
        (Jsonb::Object(all), Jsonb::Object(wanted)) => wanted
            .iter()
            .all(|(name, value)| position(all, name).is_ok_and(|at| includes(&all[at].1, value))),
        (Jsonb::Array(all), Jsonb::Array(wanted)) => wanted
            .iter()
            .all(|value| all.iter().any(|one| includes(one, value))),
        _ => whole == part,
    }
}

fn has(json: &Jsonb, name: &str) -> bool {
    let is_it = |one: &Jsonb| matches!(one, Jsonb::String(text) if text == name);
    match json {
        Jsonb::Object(members) => position(members, name).is_ok(),
        Jsonb::Array(elements) => elements.iter().any(is_it),
        other => is_it(other),
    }
}

/// Searches members, which are sorted by the length and then the bytes of their names.
fn position(members: &[(String, Jsonb)], name: &str) -> Result<usize, usize> {
    members.binary_search_by(|(one, _)| (one.len(), one.as_str()).cmp(&(name.len(), name)))
}

/// Returns the position of an element, or `Err` with the nearest end of the array.
fn element(elements: &[Jsonb], index: i64) -> Result<usize, usize> {
    let count = elements.len();
    let at = if index < 0 {
        index + count as i64
    } else {
        index
    };
    let at = usize::try_from(at).map_err(|_| 0_usize)?;
    if at < count { Ok(at) } else { Err(count) }
}

fn concat(left: Jsonb, right: Jsonb) -> Jsonb {
    let elements = |json| match json {
        Jsonb::Array(elements) => elements,
        other => vec![other],
    };
    match (left, right) {
        (Jsonb::Object(mut members), Jsonb::Object(more)) => {
            for (name, value) in more {
                match position(&members, &name) {
                    Ok(at) => members[at].1 = value,
                    Err(at) => members.insert(at, (name, value)),
                }
            }
            Jsonb::Object(members)
        }
        (left, right) => Jsonb::Array(elements(left).into_iter().chain(elements(right)).collect()),
    }
}

/// Joins the objects of `jsonb_object_agg`. Of equal names, the last one counts.
fn merge(row: &mut Row<'_>) -> Answer {
    let mut members = std::collections::BTreeMap::new();
    for text in row.texts(0)?.iter().flatten() {
        if let Jsonb::Object(more) = Jsonb::parse(text)? {
            members.extend(
                more.into_iter()
                    .map(|(name, value)| ((name.len(), name), value)),
            );
        }
    }
    let members = members.into_iter().map(|((_, name), value)| (name, value));
    Ok(spelled(&Jsonb::Object(members.collect())))
}

fn strip_nulls(json: Jsonb) -> Jsonb {
    match json {
        Jsonb::Array(elements) => Jsonb::Array(elements.into_iter().map(strip_nulls).collect()),
        Jsonb::Object(members) => {
            let kept = members
                .into_iter()
                .filter(|(_, value)| *value != Jsonb::Null);
            Jsonb::Object(
                kept.map(|(name, value)| (name, strip_nulls(value)))
                    .collect(),
            )
        }
        other => other,
    }
}

fn delete_names(row: &mut Row<'_>) -> Answer {
    let names = row.texts(1)?;
    let is_named = |name: &String| names.iter().flatten().any(|one| one == name);
    let mut json = row.json(0)?;
    match &mut json {
        Jsonb::Object(members) => members.retain(|(name, _)| !is_named(name)),
        Jsonb::Array(all) => {
            all.retain(|one| !matches!(one, Jsonb::String(text) if is_named(text)))
        }
        _ => return Err(expected(row, "an object or an array")),
    }
    Ok(spelled(&json))
}

fn delete_index(row: &mut Row<'_>) -> Answer {
    let Jsonb::Array(mut elements) = row.json(0)? else {
        return Err(expected(row, "an array"));
    };
    if let Ok(at) = element(&elements, row.integer(1).unwrap_or_default()) {
        elements.remove(at);
    }
    Ok(spelled(&Jsonb::Array(elements)))
}

fn extract(row: &Row<'_>) -> Result<Option<Jsonb>, Error> {
    let child = |json, step: Option<String>| match json {
        Jsonb::Object(mut members) => {
            let at = position(&members, &step?).ok()?;
            Some(members.swap_remove(at).1)
        }
        Jsonb::Array(mut elements) => {
            let at = element(&elements, step?.parse().ok()?).ok()?;
            Some(elements.swap_remove(at))
        }
        _ => None,
    };
    let path = row.texts(1)?;
    Ok(document(row)?.and_then(|json| path.into_iter().try_fold(json, child)))
}

/// Replaces the value at a path, or deletes it without `new`.
fn change_at(row: &Row<'_>, new: Option<Jsonb>, creates: bool) -> Answer {
    let mut json = row.json(0)?;
    if !matches!(json, Jsonb::Object(_) | Jsonb::Array(_)) {
        return Err(expected(row, "an object or an array"));
    }
    let path: Option<Vec<String>> = row.texts(1)?.into_iter().collect();
    let path = path.ok_or_else(|| invalid(format!("the path of {} has a null", row.name)))?;
    change(&mut json, &path, new, creates)?;
    Ok(spelled(&json))
}

fn change(
    json: &mut Jsonb,
    path: &[String],
    new: Option<Jsonb>,
    creates: bool,
) -> Result<(), Error> {
    let Some((step, rest)) = path.split_first() else {
        return Ok(());
    };
    match json {
        Jsonb::Object(members) => match (position(members, step), new) {
            (Ok(at), new) if !rest.is_empty() => change(&mut members[at].1, rest, new, creates)?,
            (Ok(at), Some(new)) => members[at].1 = new,
            (Ok(at), None) => drop(members.remove(at)),
            (Err(at), Some(new)) if creates && rest.is_empty() => {
                members.insert(at, (step.clone(), new));
            }
            (Err(_), _) => {}
        },
        Jsonb::Array(elements) => {
            let index = step.parse().map_err(|_| {
                invalid(format!(
                    "the step {step:?} of a path is in an array; expected an integer"
                ))
            })?;
            match (element(elements, index), new) {
                (Ok(at), new) if !rest.is_empty() => change(&mut elements[at], rest, new, creates)?,
                (Ok(at), Some(new)) => elements[at] = new,
                (Ok(at), None) => drop(elements.remove(at)),
                (Err(at), Some(new)) if creates && rest.is_empty() => elements.insert(at, new),
                (Err(_), _) => {}
            }
        }
        _ => {}
    }
    Ok(())
}

fn pretty(json: &Jsonb, depth: usize) -> String {
    let (brackets, parts): (_, Vec<String>) = match json {
        Jsonb::Array(all) => (
            ["[", "]"],
            all.iter().map(|one| pretty(one, depth + 1)).collect(),
        ),
        Jsonb::Object(all) => {
            let member = |(name, value): &(String, Jsonb)| {
                format!(
                    "{}: {}",
                    Jsonb::String(name.clone()),
                    pretty(value, depth + 1)
                )
            };
            (["{", "}"], all.iter().map(member).collect())
        }
        other => return other.to_string(),
    };
    let indent = "    ".repeat(depth);
    let lines = Vec::from_iter(parts.iter().map(|part| format!("\n{indent}    {part}")));
    format!(
        "{}{}\n{indent}{}",
        brackets[0],
        lines.join(","),
        brackets[1]
    )
}

fn members(row: &Row<'_>) -> Result<Vec<(String, Jsonb)>, Error> {
    match row.json(0)? {
        Jsonb::Object(members) => Ok(members),
        _ => Err(expected(row, "an object")),
    }
}

fn each(row: &Row<'_>, convert: fn(&Jsonb) -> Option<String>) -> Answer {
    let members = members(row)?;
    let names = StringArray::from_iter_values(members.iter().map(|(name, _)| name));
    let values: StringArray = members.iter().map(|(_, value)| convert(value)).collect();
    let value = match row.name {
        "jsonb_each" => jsonb::field("value"),
        _ => named_text("value"),
    };
    let columns: Vec<ArrayRef> = vec![Arc::new(names), Arc::new(values)];
    Ok(Some(list(Arc::new(StructArray::new(
        pair(value),
        columns,
        None,
    )))))
}

fn named_text(name: &str) -> FieldRef {
    Arc::new(Field::new(name, DataType::Utf8, true))
}

fn pair(value: FieldRef) -> Fields {
    vec![named_text("key"), value].into()
}

fn pairs_field(value: FieldRef) -> FieldRef {
    field(DataType::List(field(DataType::Struct(pair(value)))))
}

fn expected(row: &Row<'_>, what: &str) -> Error {
    let name = match row.name {
        "jsonb_delete" | "jsonb_delete_index" => "the operator -",
        "jsonb_delete_path" => "the operator #-",
        name => name,
    };
    invalid(format!(
        "{name} takes {what} here, and found {:.40}; filter by jsonb_typeof",
        row.text(0)
    ))
}
