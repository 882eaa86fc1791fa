//! Reads the columns of a topic from rows that were stored with a former schema.
//!
//! After a change of type that Iceberg forbids, the table has a new column, and keeps the old
//! values in a *retired* column with another name. For old rows, the new column is read from the
//! retired one if the conversion is unambiguous.

use crate::comment::{Comment, JSON};
use crate::evolve::{holds, topic_name, unit_of};
use crate::raw::is_raw;
use crate::{convert, field_id};
use arrow::array::{
    Array, ArrayRef, AsArray, ListArray, MapArray, StringArray, StructArray, make_array,
    new_null_array,
};
use arrow::compute::is_not_null;
use arrow::compute::kernels::zip::zip;
use arrow::datatypes::{DataType, Field, FieldRef, Fields};
use arrow::error::ArrowError;
use millstream_schema::layout::HEADERS;
use std::collections::BTreeSet;
use std::sync::Arc;

type Unit = Option<&'static str>;

/// Returns the fields of a stored schema from which a column of the topic is read.
pub fn sources<'a>(stored: &'a Fields, wanted: &'a Field) -> impl Iterator<Item = &'a FieldRef> {
    stored.iter().filter(move |field| {
        column_of(field) == wanted.name() && is_readable(field.data_type(), unit(field), wanted)
    })
}

/// Returns whether a stored field is a column of the topic with its present type. Only then do its
/// bounds hold for that column.
#[must_use]
pub fn is_present(stored: &Field, wanted: &Field) -> bool {
    stored.name() == wanted.name()
        && unit(stored) == unit_of(wanted)
        && holds(stored.data_type(), wanted.data_type())
}

/// Returns a column of the topic from the values that a file has for its [`sources`].
///
/// # Errors
/// A value does not fit into the type.
pub fn read_column<'a>(
    found: impl IntoIterator<Item = (&'a FieldRef, &'a ArrayRef)>,
    wanted: &Field,
    rows: usize,
) -> Result<ArrayRef, ArrowError> {
    let mut all: Option<ArrayRef> = None;
    for (stored, values) in found {
        let values = read(&convert(values, stored.data_type())?, unit(stored), wanted)?;
        all = Some(match all {
            Some(known) if values.null_count() == rows => known,
            Some(known) if known.null_count() < rows => {
                zip(&is_not_null(&known)?, &known, &values)?
            }
            _ => values,
        });
    }
    Ok(all.unwrap_or_else(|| new_null_array(wanted.data_type(), rows)))
}

/// Gives the columns of `topic` in stored rows the values of their predecessors, which stay.
pub(crate) fn filled(rows: &StructArray, topic: &Fields) -> Result<StructArray, ArrowError> {
    let (stored, mut columns, nulls) = rows.clone().into_parts();
    for (field, column) in stored.iter().zip(&mut columns) {
        let Some((_, wanted)) = topic.find(field.name()) else {
            continue;
        };
        *column = filled_members(column, wanted)?;
        let retired = sources(&stored, wanted).filter(|one| one.name() != field.name());
        let retired = retired.filter_map(|one| Some((one, rows.column_by_name(one.name())?)));
        let values = read_column(retired, wanted, rows.len())?;
        if values.null_count() < rows.len() {
            let values = convert(&values, field.data_type())?;
            *column = zip(&is_not_null(column.as_ref())?, &*column, &values)?;
        }
    }
    StructArray::try_new(stored, columns, nulls)
}

fn filled_members(values: &ArrayRef, wanted: &Field) -> Result<ArrayRef, ArrowError> {
    if let Some((rows, topic)) = values.as_struct_opt().zip(members(wanted)) {
        return Ok(Arc::new(filled(rows, topic)?));
    }
    let child = match (values.as_map_opt(), element(wanted.data_type())) {
        (_, None) => return Ok(values.clone()),
        (None, Some(item)) => filled_members(values.as_list::<i32>().values(), item)?.to_data(),
        (Some(map), Some(item)) => {
            let pair = vec![map.keys().clone(), filled_members(map.values(), item)?];
            StructArray::try_new(map.entries().fields().clone(), pair, None)?.to_data()
        }
    };
    let builder = values.to_data().into_builder();
    Ok(make_array(builder.child_data(vec![child]).build()?))
}

/// Returns the ids of the stored fields that the topic does not have.
pub(crate) fn leftovers(stored: &Fields, topic: &Fields) -> BTreeSet<i32> {
    let mut ids = BTreeSet::new();
    for field in stored.iter().filter(|field| !is_raw(field.name())) {
        match topic.find(field.name()) {
            None => ids.extend(field_id(field)),
            Some((_, column)) => {
                let both = members(field).zip(members(column));
                ids.extend(both.into_iter().flat_map(|(a, b)| leftovers(a, b)));
            }
        }
    }
    ids
}

/// Returns the ids of the stored fields whose values the columns `wanted` of `topic` can lack.
pub(crate) fn unread(stored: &Fields, topic: &Fields, wanted: &Fields) -> BTreeSet<i32> {
    // A new table gives the ids in the order of its columns, and this one comes after the values.
    let first = stored.find(HEADERS).and_then(|(_, last)| field_id(last));
    unread_members(stored, topic, wanted, first)
}

fn unread_members(
    stored: &Fields,
    topic: &Fields,
    wanted: &Fields,
    first: Option<i32>,
) -> BTreeSet<i32> {
    let mut ids = BTreeSet::new();
    for field in stored.iter().filter(|field| !is_raw(field.name())) {
        let name = column_of(field);
        // A column that came later can be this one under a new name, or a part of `_value`.
        let is_later = |column: &FieldRef| {
            let known = stored.find(column.name());
            known.is_none_or(|(_, known)| field_id(known) > field_id(field).max(first))
        };
        match wanted.find(name) {
            Some((_, column)) if is_readable(field.data_type(), unit(field), column) => {
                if let Some((old, new)) = members(field).zip(members(column)) {
                    ids.extend(unread_members(old, new, new, first));
                }
            }
            None if topic.find(name).is_some() || !wanted.iter().any(is_later) => {}
            _ => ids.extend(field_id(field)),
        }
    }
    ids
}

/// Converts values of a stored type for which [`is_readable`] holds.
fn read(values: &ArrayRef, unit: Unit, wanted: &Field) -> Result<ArrayRef, ArrowError> {
    let rows = values.len();
    let nulls = values.nulls().cloned();
    Ok(match (values.data_type(), wanted.data_type()) {
        (DataType::Struct(stored), DataType::Struct(fields)) => {
            let all = values.as_struct();
            let columns = fields.iter().map(|member| {
                let found = sources(stored, member);
                let found = found.filter_map(|one| Some((one, all.column_by_name(one.name())?)));
                read_column(found, member, rows)
            });
            let columns = columns.collect::<Result<Vec<_>, _>>()?;
            let all = StructArray::try_new_with_length(fields.clone(), columns, nulls, rows)?;
            Arc::new(all)
        }
        (DataType::List(_), DataType::List(item)) => {
            let list = values.as_list::<i32>();
            let items = read(list.values(), unit, item)?;
            let offsets = list.offsets().clone();
            Arc::new(ListArray::try_new(item.clone(), offsets, items, nulls)?)
        }
        (DataType::Map(..), DataType::Map(entry, _)) => {
            let DataType::Struct(pair) = entry.data_type() else {
                return convert(values, wanted.data_type());
            };
            let map = values.as_map();
            let keys = convert(map.keys(), pair[0].data_type())?;
            let columns = vec![keys, read(map.values(), unit, &pair[1])?];
            let entries = StructArray::try_new(pair.clone(), columns, None)?;
            let offsets = map.offsets().clone();
            let map = MapArray::try_new(entry.clone(), offsets, entries, nulls, false)?;
            Arc::new(map)
        }
        (from, to)
            if unit.is_none()
                && unit_of(wanted) == Some(JSON)
                && (from.is_string() || from.is_temporal()) =>
        {
            let texts = convert(values, to)?;
            let quote = |text: Option<&str>| Some(serde_json::Value::from(text?).to_string());
            let quoted: StringArray = texts.as_string::<i32>().iter().map(quote).collect();
            Arc::new(quoted)
        }
        (_, to) => convert(values, to)?,
    })
}

fn is_readable(stored: &DataType, unit: Unit, wanted: &Field) -> bool {
    use DataType as T;
    match (stored, wanted.data_type()) {
        (T::Struct(_), T::Struct(members)) => !members.is_empty(),
        (T::List(_), T::List(_)) | (T::Map(..), T::Map(..)) => {
            let both = element(stored).zip(element(wanted.data_type()));
            both.is_some_and(|(from, to)| is_readable(from.data_type(), unit, to))
        }
        (from, to) if unit == unit_of(wanted) && holds(from, to) => true,
        _ if unit.is_some() => false,
        (T::Int32 | T::Int64, T::Float32 | T::Float64) | (T::Utf8, T::Binary) => true,
        (T::Decimal128(digits, scale), T::Decimal128(new_digits, new_scale)) => {
            let whole = |digits: u8, scale: i8| i16::from(digits) - i16::from(scale);
            scale <= new_scale && whole(*digits, *scale) <= whole(*new_digits, *new_scale)
        }
        (from, T::Utf8) => !from.is_nested() && !matches!(from, T::Binary | T::LargeBinary),
        _ => false,
    }
}

/// Returns the name of the topic's column whose values a stored field has.
fn column_of(stored: &Field) -> &str {
    let successor = Comment::of_stored(stored).successor;
    successor.map_or(stored.name().as_str(), topic_name)
}

fn unit(stored: &Field) -> Unit {
    Comment::of_stored(stored).unit
}

/// Returns the item of a list, or the value of a map.
fn element(data_type: &DataType) -> Option<&FieldRef> {
    match data_type {
        DataType::List(item) => Some(item),
        DataType::Map(entry, _) => members(entry)?.last(),
        _ => None,
    }
}

/// Returns the members of a struct, also inside lists and maps.
fn members(field: &Field) -> Option<&Fields> {
    match field.data_type() {
        DataType::Struct(members) => Some(members),
        other => members(element(other)?),
    }
}
