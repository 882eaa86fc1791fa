//! PostgreSQL's functions that search and change JSON, also those behind its operators.

use super::by_row::Type::{Boolean, Integer, Json, Text, Texts};
use super::by_row::{Answer, Definition, Row, field, text_field};
use crate::json_text::is_json_text;
use crate::jsonb::Jsonb;
use crate::{Error, SqlState};
use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;

/// Base of the functions that return a boolean. Like `->`, they return null for a first argument
/// that is not JSON, because `_value` can be any text.
const TEST: Definition = Definition {
    name: "jsonb_contains",
    arguments: &[Json, Json],
    returns: || field(DataType::Boolean),
    body: |row| {
        test(row, |json| {
            Ok(contains(&json.canonical(), &row.json(1)?.canonical()))
        })
    },
};

/// Base of the functions that return JSON.
const CHANGE: Definition = Definition {
    name: "jsonb_concat",
    returns: text_field,
    body: |row| Ok(spelled(&concat(row.json(0)?, row.json(1)?))),
    ..TEST
};

/// Base of the functions with one argument.
const SINGLE: Definition = Definition {
    name: "jsonb_strip_nulls",
    arguments: &[Json],
    body: |row| Ok(spelled(&strip_nulls(row.json(0)?))),
    ..CHANGE
};

/// Base of the functions with an array of names.
const WITH_PATH: Definition = Definition {
    name: "jsonb_delete_path",
    arguments: &[Json, Texts],
    body: |row| change_at(row, None, false),
    ..CHANGE
};

pub(super) const ALL: [Definition; 13] = [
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
        body: |row| delete_names(row, &row.texts(1)?),
        ..WITH_PATH
    },
    Definition {
        name: "jsonb_delete_name",
        arguments: &[Json, Text],
        body: |row| delete_names(row, &[Some(row.text(1).to_owned())]),
        ..CHANGE
    },
    Definition {
        name: "jsonb_delete_index",
        arguments: &[Json, Integer],
        body: delete_index,
        ..CHANGE
    },
    Definition {
        name: "jsonb_set",
        arguments: &[Json, Texts, Json, Boolean],
        body: |row| change_at(row, Some(row.json(2)?), row.boolean(3).unwrap_or(true)),
        ..CHANGE
    },
    Definition {
        name: "jsonb_pretty",
        body: |row| Ok(Some(pretty(&row.json(0)?, 0).into())),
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

fn delete_names(row: &Row<'_>, names: &[Option<String>]) -> Answer {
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

/// Replaces the value at a path, or deletes it without `new`.
fn change_at(row: &Row<'_>, new: Option<Jsonb>, creates: bool) -> Answer {
    let mut json = row.json(0)?;
    if !matches!(json, Jsonb::Object(_) | Jsonb::Array(_)) {
        return Err(expected(row, "an object or an array"));
    }
    let path: Option<Vec<String>> = row.texts(1)?.into_iter().collect();
    let has_null = || SqlState::NullValue.error(format!("the path of {} has a null", row.name));
    let path = path.ok_or_else(has_null)?;
    if creates || json != Jsonb::Array(Vec::new()) {
        change(&mut json, &path, new, creates)?;
    }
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
                SqlState::InvalidText.error(format!(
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

fn expected(row: &Row<'_>, what: &str) -> Error {
    let name = match row.name {
        "jsonb_delete" | "jsonb_delete_name" | "jsonb_delete_index" => "the operator -",
        "jsonb_delete_path" => "the operator #-",
        name => name,
    };
    SqlState::InvalidParameter.error(format!(
        "{name} takes {what} here, and found {:.40}; filter by jsonb_typeof",
        row.text(0)
    ))
}
