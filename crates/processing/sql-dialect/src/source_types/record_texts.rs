//! Conversions of `_key` and `_value` to `bytea`. Both columns show bytes as text, but not in the
//! form that a cast reads. A key is converted back. A value can be decoded JSON, and is refused.

use super::keeping_names;
use super::lineage::{Carried, Inputs};
use crate::functions::bytes;
use crate::unsupported;
use arrow::datatypes::Field;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{Expr, LogicalPlan, TypeSignature};
use millstream_schema::layout::{KEY, VALUE};

enum RecordText {
    Key,
    Value,
}

impl Carried for RecordText {
    const PASSES_MARKS: bool = true;

    fn of_field(field: &Field) -> Option<Self> {
        match field.name().as_str() {
            KEY => Some(Self::Key),
            VALUE => Some(Self::Value),
            _ => None,
        }
    }
}

/// Rewrites one node, whose casts of texts are calls of [`bytes::from_text`] by now.
pub(crate) fn rewrite(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let inputs = Inputs::new(node.inputs());
    let mut has_any = false;
    for expr in node.expressions() {
        has_any |= expr.exists(|part| Ok(converted(part, &inputs)?.is_some()))?;
    }
    if !has_any {
        return Ok(Transformed::no(node));
    }
    let convert = |part: Expr| Ok(Transformed::yes(converted(&part, &inputs)?.unwrap_or(part)));
    keeping_names(node.clone(), |expr| Ok(expr.transform_up(convert)?.data)).map(Transformed::yes)
}

/// Returns the replacement of a cast, or of a call that casts its arguments.
fn converted(expr: &Expr, inputs: &Inputs<'_>) -> Result<Option<Expr>> {
    if let Some(text) = bytes::text_of(expr) {
        return to_bytes(text, inputs);
    }
    let Expr::ScalarFunction(call) = expr else {
        return Ok(None);
    };
    if let ("encode", [text, format]) = (call.name(), call.args.as_slice()) {
        let bytes = to_bytes(text, inputs)?;
        return Ok(bytes.map(|bytes| call.func.call(vec![bytes, format.clone()])));
    }
    let is_record_text = |argument: &Expr| inputs.carried::<RecordText>(argument).is_some();
    if call.func.signature().type_signature != TypeSignature::UserDefined
        || !call.args.iter().any(is_record_text)
    {
        return Ok(None);
    }
    let given = Vec::from_iter(call.args.iter().map(|argument| inputs.type_of(argument)));
    let declared = call.func.coerce_types(&given).unwrap_or_default();
    let mut arguments = call.args.clone();
    for (argument, data_type) in arguments.iter_mut().zip(declared) {
        if data_type.is_binary()
            && let Some(bytes) = to_bytes(argument, inputs)?
        {
            *argument = bytes;
        }
    }
    Ok((arguments != call.args).then(|| call.func.call(arguments)))
}

fn to_bytes(text: &Expr, inputs: &Inputs<'_>) -> Result<Option<Expr>> {
    match inputs.carried(text) {
        None => Ok(None),
        Some(RecordText::Key) => Ok(Some(bytes::from_key(text))),
        Some(RecordText::Value) => {
            let instead = "it is a text that shows the record; the column _raw_value has the bytes";
            Err(unsupported("_value as a bytea", instead).into())
        }
    }
}
