//! Limits the types of a result, which the node encodes recursively on its I/O threads.

use crate::Error;
use crate::limits::{RESULT_DEPTH_MAX, RESULT_FIELDS_MAX};
use arrow::datatypes::{DataType, FieldRef};

pub(crate) fn check(columns: &[FieldRef]) -> Result<(), Error> {
    let mut pending: Vec<(&FieldRef, usize)> = columns.iter().map(|column| (column, 1)).collect();
    let mut fields = 0;
    while let Some((field, depth)) = pending.pop() {
        fields += 1;
        for (what, value, limit) in [
            (
                "a result with a depth of types of at least",
                depth,
                RESULT_DEPTH_MAX,
            ),
            (
                "a result with a count of fields of at least",
                fields,
                RESULT_FIELDS_MAX,
            ),
        ] {
            if value > limit {
                return Err(Error::TooComplex { what, value, limit });
            }
        }
        pending.extend(
            children(field.data_type())
                .into_iter()
                .map(|child| (child, depth + 1)),
        );
    }
    Ok(())
}

fn children(data_type: &DataType) -> Vec<&FieldRef> {
    use DataType as T;
    match data_type {
        T::List(item) | T::LargeList(item) | T::ListView(item) | T::LargeListView(item) => {
            vec![item]
        }
        T::FixedSizeList(item, _) | T::Map(item, _) | T::RunEndEncoded(_, item) => vec![item],
        T::Struct(fields) => fields.iter().collect(),
        T::Union(fields, _) => fields.iter().map(|(_, field)| field).collect(),
        T::Dictionary(_, values) => children(values),
        _ => Vec::new(),
    }
}
