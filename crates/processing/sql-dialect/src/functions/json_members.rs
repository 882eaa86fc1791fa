//! Parses a JSON value once for all `->>` of a projection. The optimizer has moved these operators
//! into one projection above the scan, where each of them would parse the value again.

use crate::json_text::{Parts, as_text};
use arrow::array::{ArrayRef, AsArray, StringBuilder, StructArray};
use arrow::datatypes::{DataType, Field, Fields};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, Result, internal_err};
use datafusion::functions::core::expr_fn::get_field;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, Projection, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility, ident,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Rewrites the projections of an optimized plan that read several members of one JSON column.
pub(crate) fn parse_json_once(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let LogicalPlan::Projection(projection) = &node else {
            return Ok(Transformed::no(node));
        };
        let keys = keys_by_column(projection)?;
        Ok(if keys.is_empty() {
            Transformed::no(node)
        } else {
            Transformed::yes(rewrite(projection, &keys)?)
        })
    })?;
    Ok(rewritten.data)
}

type Keys = BTreeMap<Column, BTreeSet<String>>;

fn keys_by_column(projection: &Projection) -> Result<Keys> {
    let mut keys = Keys::new();
    for expr in &projection.expr {
        expr.apply(|inner| {
            if let Some((column, key)) = member(inner) {
                keys.entry(column.clone())
                    .or_default()
                    .insert(key.to_owned());
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    let type_of = |column: &Column| {
        Expr::Column(column.clone())
            .get_type(projection.input.schema())
            .ok()
    };
    keys.retain(|column, keys| keys.len() > 1 && type_of(column) == Some(DataType::Utf8));
    Ok(keys)
}

/// Matches `column ->> 'key'`. The empty key is excluded, because the elements of an array have it.
fn member(expr: &Expr) -> Option<(&Column, &str)> {
    let Expr::ScalarFunction(call) = expr else {
        return None;
    };
    let [Expr::Column(column), key] = call.args.as_slice() else {
        return None;
    };
    let key = key.as_literal()?.try_as_str()??;
    (call.name() == "json_as_text" && !key.is_empty()).then_some((column, key))
}

fn rewrite(projection: &Projection, keys: &Keys) -> Result<LogicalPlan> {
    let name_of = |column: &Column| format!("members of {column}");
    let parsed = keys.iter().map(|(column, keys)| {
        ScalarUDF::new_from_impl(JsonMembers::new(keys))
            .call(vec![Expr::Column(column.clone())])
            .alias(name_of(column))
    });
    let columns = projection
        .input
        .schema()
        .columns()
        .into_iter()
        .map(Expr::Column);
    let input = Projection::try_new(columns.chain(parsed).collect(), projection.input.clone())?;
    let replace = |expr: Expr| match member(&expr).filter(|(column, _)| keys.contains_key(column)) {
        Some((column, key)) => Ok(Transformed::yes(get_field(ident(name_of(column)), key))),
        None => Ok(Transformed::no(expr)),
    };
    let names = NamePreserver::new_for_projection();
    let exprs = projection.expr.iter().map(|expr| {
        Ok(names
            .save(expr)
            .restore(expr.clone().transform_up(replace)?.data))
    });
    Projection::try_new(
        exprs.collect::<Result<_>>()?,
        Arc::new(LogicalPlan::Projection(input)),
    )
    .map(LogicalPlan::Projection)
}

/// Returns a struct with the result of `->>` for each of `fields`.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct JsonMembers {
    fields: Fields,
    signature: Signature,
}

impl JsonMembers {
    /// Sets the value in `found` for each of `names` that an object has.
    fn read<'a>(names: &[&str], mut members: Parts<'a>, found: &mut [Option<&'a str>]) {
        while let Some((name, value)) = members.next() {
            // Most other names differ in their first byte, which saves a call.
            let first = name.as_bytes().first();
            let is_wanted = |wanted: &&str| wanted.as_bytes().first() == first && *wanted == name;
            if let Some(index) = names.iter().position(is_wanted)
                && found[index].replace(value).is_none()
                && !found.contains(&None)
                && !members.may_have(names.iter().copied())
            {
                return;
            }
        }
    }

    pub(super) fn new<'a>(keys: impl IntoIterator<Item = &'a String>) -> Self {
        Self {
            fields: keys
                .into_iter()
                .map(|key| Field::new(key, DataType::Utf8, true))
                .collect(),
            signature: Signature::exact(vec![DataType::Utf8], Volatility::Immutable),
        }
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.fields
            .iter()
            .map(|field| field.name().clone())
            .collect()
    }
}

impl ScalarUDFImpl for JsonMembers {
    fn name(&self) -> &'static str {
        "json_members"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Struct(self.fields.clone()))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [values] = args.args.as_slice() else {
            return internal_err!("json_members has one argument");
        };
        let values = values.to_array(args.number_rows)?;
        let Some(values) = values.as_string_opt::<i32>() else {
            return internal_err!("json_members reads text");
        };
        let names = Vec::from_iter(self.fields.iter().map(|field| field.name().as_str()));
        let mut columns = Vec::from_iter(names.iter().map(|_| StringBuilder::new()));
        let mut found = vec![None; columns.len()];
        for json in values {
            if let Some(members) = json.and_then(Parts::of) {
                Self::read(&names, members, &mut found);
            }
            for (column, value) in columns.iter_mut().zip(&mut found) {
                column.append_option(value.take().and_then(as_text));
            }
        }
        let columns = columns
            .iter_mut()
            .map(|column| Arc::new(column.finish()) as ArrayRef)
            .collect();
        Ok(ColumnarValue::Array(Arc::new(StructArray::try_new(
            self.fields.clone(),
            columns,
            None,
        )?)))
    }
}
