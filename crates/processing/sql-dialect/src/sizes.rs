//! Sizes of arrays and constants, from which the engine chooses the sizes of batches.

use arrow::array::{Array, AsArray};
use arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::{Expr, LogicalPlan};

/// Returns the size of the largest constant in a plan.
pub fn constant_bytes_max(plan: &LogicalPlan) -> Result<usize, DataFusionError> {
    let mut largest = 0;
    crate::apply_with_shared(plan, |node| {
        node.apply_expressions(|expr| {
            expr.apply(|inner| {
                if let Expr::Literal(value, _) = inner {
                    largest = largest.max(value.size());
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(largest)
}

/// Returns the size of an array's rows. Buffers that a slice shares with other rows do not count.
pub fn array_bytes(array: &dyn Array) -> usize {
    let between = |offsets: &[i32]| {
        offsets
            .last()
            .zip(offsets.first())
            .map_or(0, |(last, first)| (last - first) as usize)
    };
    let rows = array.len();
    match array.data_type() {
        DataType::Utf8 => rows * 4 + between(array.as_string::<i32>().value_offsets()),
        DataType::Binary => rows * 4 + between(array.as_binary::<i32>().value_offsets()),
        DataType::Utf8View => array
            .as_string_view()
            .views()
            .iter()
            .map(|view| 16 + (*view as u32) as usize)
            .sum(),
        DataType::List(_) => {
            let list = array.as_list::<i32>();
            let first = list
                .value_offsets()
                .first()
                .map_or(0, |first| *first as usize);
            rows * 4 + array_bytes(&list.values().slice(first, between(list.value_offsets())))
        }
        DataType::Struct(_) => array
            .as_struct()
            .columns()
            .iter()
            .map(|column| array_bytes(column))
            .sum(),
        other => match other.primitive_width() {
            Some(width) => rows * width,
            // Arrow computes the size of the other types.
            None => array.to_data().get_slice_memory_size().unwrap_or(rows * 16),
        },
    }
}
