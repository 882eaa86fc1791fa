//! Kernels on arrays and structs. A *mask* is an array with a boolean for each element of another.

use super::kernel::{Arguments, Kernel};
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int32Array, ListArray, StructArray, make_comparator,
};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{SortOptions, cast, interleave};
use arrow::datatypes::{DataType, Field, Int32Type};
use datafusion::common::{Result, exec_err, internal_err};
use std::iter::zip;
use std::ops::Range;
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[
    &ANY,
    &ALL,
    &POSITIONS,
    &REPLACE,
    &CONTAINS,
    &LENGTH,
    &DIMENSIONS,
    &STRUCT,
];

pub(crate) static ANY: Kernel = Kernel {
    name: "mask_any",
    body: |args| quantify(args, true),
};

pub(crate) static ALL: Kernel = Kernel {
    name: "mask_all",
    body: |args| quantify(args, false),
};

pub(crate) static POSITIONS: Kernel = Kernel {
    name: "mask_positions",
    body: |args| {
        let masks = args.column(0)?;
        let positions = masks.as_list::<i32>().iter().map(|mask| {
            let all = zip(1.., mask.as_ref()?.as_boolean());
            let found = all.filter(|(_, flag)| *flag == Some(true));
            Some(Vec::from_iter(found.map(|(at, _)| Some(at))))
        });
        let positions = ListArray::from_iter_primitive::<Int32Type, _, _>(positions);
        Ok(Arc::new(positions))
    },
};

/// Takes an array and its mask. It replaces elements by a third argument, or else removes them.
pub(crate) static REPLACE: Kernel = Kernel {
    name: "mask_replace",
    body: replace,
};

/// Returns whether the first array has each element of the second. A null is in no array.
pub(crate) static CONTAINS: Kernel = Kernel {
    name: "array_contains_all",
    body: |args| {
        let whole = args.column(0)?;
        let part = args.column(1)?;
        let all = whole.as_list::<i32>();
        let wanted = part.as_list::<i32>();
        let order = make_comparator(all.values(), wanted.values(), SortOptions::default())?;
        let contains = |row: usize| {
            let has = |at| positions(all, row).any(|other| order(other, at).is_eq());
            let is_found = |at| wanted.values().is_valid(at) && has(at);
            let is_known = all.is_valid(row) && wanted.is_valid(row);
            is_known.then(|| positions(wanted, row).all(is_found))
        };
        Ok(Arc::new(
            (0..args.rows).map(contains).collect::<BooleanArray>(),
        ))
    },
};

pub(crate) static LENGTH: Kernel = Kernel {
    name: "dimension_length",
    body: |args| {
        let arrays = args.column(0)?;
        let wanted = args.column(1)?;
        let all = zip(
            arrays.as_list::<i32>().iter(),
            wanted.as_primitive::<Int32Type>(),
        );
        let lengths = all.map(|(array, wanted)| {
            let at = usize::try_from(wanted?).ok()?.checked_sub(1)?;
            lengths(array?)?.get(at).copied()
        });
        Ok(Arc::new(lengths.collect::<Int32Array>()))
    },
};

static DIMENSIONS: Kernel = Kernel {
    name: "dimension_count",
    body: |args| {
        let arrays = args.column(0)?;
        let all = arrays.as_list::<i32>().iter();
        let counts = all.map(|array| Some(lengths(array?)?.len() as i32));
        Ok(Arc::new(counts.collect::<Int32Array>()))
    },
};

/// Takes a null struct and the members. The marks in the layout of a literal reach other nodes.
pub(crate) static STRUCT: Kernel = Kernel {
    name: "struct_of",
    body: |args| {
        let DataType::Struct(fields) = args.result else {
            return internal_err!("struct_of returns no struct");
        };
        let members = zip(1.., fields).map(|(at, it)| Ok(cast(&args.column(at)?, it.data_type())?));
        let members = members.collect::<Result<_>>()?;
        Ok(Arc::new(StructArray::try_new(
            fields.clone(),
            members,
            None,
        )?))
    },
};

/// Returns the positions of a row's elements in the buffer.
fn positions(lists: &ListArray, row: usize) -> Range<usize> {
    let ends = lists.offsets();
    ends[row] as usize..ends[row + usize::from(lists.is_valid(row))] as usize
}

/// Returns the length of each dimension. An empty array has none.
fn lengths(mut array: ArrayRef) -> Option<Vec<i32>> {
    let mut lengths = Vec::new();
    while !array.is_empty() {
        lengths.push(array.len() as i32);
        let Some(inner) = array.as_list_opt::<i32>() else {
            return Some(lengths);
        };
        array = inner.value(0);
    }
    None
}

/// Joins the booleans of masks with OR if `true` decides, and else with AND.
fn quantify(args: &Arguments<'_>, decisive: bool) -> Result<ArrayRef> {
    let join = |flags: ArrayRef| {
        let flags = flags.as_boolean();
        if flags.iter().any(|flag| flag == Some(decisive)) {
            return Some(decisive);
        }
        (flags.null_count() == 0).then_some(!decisive)
    };
    let masks = args.column(0)?;
    let results = masks.as_list::<i32>().iter().map(|mask| join(mask?));
    Ok(Arc::new(results.collect::<BooleanArray>()))
}

fn replace(args: &Arguments<'_>) -> Result<ArrayRef> {
    let columns = (0..args.values.len()).map(|at| args.column(at));
    let columns = columns.collect::<Result<Vec<_>>>()?;
    let arrays = columns[0].as_list::<i32>();
    let masks = columns[1].as_list::<i32>();
    let flags = masks.values().as_boolean();
    let mut sources = vec![arrays.values().as_ref()];
    sources.extend(columns.get(2).map(Arc::as_ref));
    let mut taken = Vec::new();
    let mut lengths = Vec::new();
    for row in 0..args.rows {
        if positions(arrays, row).len() != positions(masks, row).len() {
            return exec_err!("an array changed while it was searched; compute it in a subquery");
        }
        let before = taken.len();
        for (at, flag) in zip(positions(arrays, row), positions(masks, row)) {
            if flags.is_null(flag) || !flags.value(flag) {
                taken.push((0, at));
            } else if sources.len() > 1 {
                taken.push((1, row));
            }
        }
        lengths.push(taken.len() - before);
    }
    Ok(Arc::new(ListArray::try_new(
        Arc::new(Field::new_list_field(arrays.value_type(), true)),
        OffsetBuffer::from_lengths(lengths),
        interleave(&sources, &taken)?,
        arrays.nulls().cloned(),
    )?))
}
