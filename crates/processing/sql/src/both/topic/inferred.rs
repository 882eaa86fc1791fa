//! Queries over an inferred schema. Before the third version of meaning, its structs have only the
//! members that the sample had, so the operators of JSON would give wrong answers on them.

use crate::both::query::Context;
use arrow::datatypes::{DataType, FieldRef, Fields};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use millstream_schema::layout::{Layout, METADATA, Part, TYPED_KEY};
use millstream_sql_dialect::{apply_with_shared, unsupported};
use std::collections::HashSet;

/// Types of the inferred structs that a statement reads, and of the arrays of them.
#[derive(Default)]
pub(crate) struct SampledTypes(HashSet<DataType>);

impl Context {
    /// Notes the inferred structs among the columns of a topic.
    pub(crate) fn note_sampled(&self, layout: &Layout) {
        if layout.values.as_ref().is_some_and(|it| it.is_sampled()) {
            let structs = SampledTypes::of(layout);
            self.bindings.sampled_types.lock().0.extend(structs.0);
        }
    }
}

impl SampledTypes {
    fn of(layout: &Layout) -> Self {
        let mut structs = Self::default();
        for (field, part) in layout.schema.fields().iter().zip(&layout.parts) {
            if matches!(part, Part::Field(_)) {
                structs.add_type(field.data_type());
            }
        }
        structs
    }

    /// Returns whether a column or member has one of these types.
    pub(crate) fn are_in(&self, columns: &DFSchema) -> bool {
        let fields = columns.as_arrow().flattened_fields();
        fields.iter().any(|it| self.0.contains(it.data_type()))
    }

    /// Refuses JSON's operators where they would miss members.
    pub(crate) fn check(&self, plan: &LogicalPlan) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let checked = apply_with_shared(plan, |node| {
            let schema = merge_schema(&node.inputs());
            node.apply_expressions(|expr| expr.apply(|part| self.check_part(part, &schema)))
        });
        checked.map(drop)
    }

    fn add_type(&mut self, data_type: &DataType) -> bool {
        match data_type {
            DataType::Struct(members) => {
                for member in members {
                    self.add_type(member.data_type());
                }
            }
            DataType::List(item) if self.add_type(item.data_type()) => {}
            _ => return false,
        }
        self.0.insert(data_type.clone());
        true
    }

    fn check_part(&self, expr: &Expr, schema: &DFSchema) -> Result<TreeNodeRecursion> {
        let Expr::ScalarFunction(call) = expr else {
            return Ok(TreeNodeRecursion::Continue);
        };
        let name = call.name();
        let reads_members = !name.ends_with("_typeof") && !name.ends_with("_array_length");
        if !reads_members
            && matches!(&call.args[..], [Expr::ScalarFunction(it)] if it.name() == "to_jsonb")
        {
            return Ok(TreeNodeRecursion::Jump);
        }
        if !name.contains("json") || !reads_members {
            return Ok(TreeNodeRecursion::Continue);
        }
        if member_type(expr, schema).is_some_and(|member| !self.0.contains(&member)) {
            return Ok(TreeNodeRecursion::Jump);
        }
        let is_sampled = |arg: &&Expr| arg.get_type(schema).is_ok_and(|one| self.0.contains(&one));
        let Some(value) = call.args.iter().find(is_sampled) else {
            return Ok(TreeNodeRecursion::Continue);
        };
        let path = path_of(value).unwrap_or_else(|| "FIELD".to_owned());
        let instead = format!(
            "it has only the members of the inferred schema; the record's JSON is _value->'{}' in the topic with that schema",
            path.replace('.', "'->'")
        );
        Err(unsupported(&format!("reading {path} as JSON"), &instead).into())
    }
}

/// Returns the paths of the columns and members that a plan uses before its optimization.
pub(crate) fn used_fields(plan: &LogicalPlan) -> Result<Vec<String>> {
    // The columns of fields with these names have other names.
    let mut paths = Vec::from_iter(METADATA.into_iter().chain([TYPED_KEY]).map(String::from));
    let mut visit = |expr: &Expr| -> Result<TreeNodeRecursion> {
        let Some(path) = path_of(expr) else {
            return Ok(TreeNodeRecursion::Continue);
        };
        paths.push(path);
        Ok(TreeNodeRecursion::Jump)
    };
    apply_with_shared(plan, |node| {
        node.apply_expressions(|expr| expr.apply(&mut visit))
    })?;
    Ok(paths)
}

/// Returns the column or member with one of these paths.
pub(crate) fn member<'a>(fields: &'a Fields, path: &str) -> Option<&'a FieldRef> {
    let Some((name, rest)) = path.split_once('.') else {
        return Some(fields.find(path)?.1);
    };
    match fields.find(name)?.1.data_type() {
        DataType::Struct(members) => member(members, rest),
        _ => None,
    }
}

/// Returns the path of a column, or of a member of one.
fn path_of(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => Some(column.name.clone()),
        Expr::ScalarFunction(call) if call.name() == "get_field" => {
            let (outer, names) = call.args.split_first()?;
            names.iter().try_fold(path_of(outer)?, |path, name| {
                Some(format!("{path}.{}", name.as_literal()?))
            })
        }
        _ => None,
    }
}

/// Returns the type of the member that `->` or `->>` selects from a struct, if the struct has it.
fn member_type(expr: &Expr, schema: &DFSchema) -> Option<DataType> {
    let call = match expr {
        Expr::Alias(alias) => return member_type(&alias.expr, schema),
        Expr::ScalarFunction(call) => call,
        _ => return None,
    };
    let (value, steps) = call.args.split_first()?;
    let step = |outer: DataType, name: &Expr| match outer {
        DataType::Struct(members) => {
            let (_, member) = members.find(&name.as_literal()?.to_string())?;
            Some(member.data_type().clone())
        }
        DataType::List(item) => Some(item.data_type().clone()),
        scalar => Some(scalar),
    };
    match call.name() {
        "to_jsonb" => value.get_type(schema).ok().filter(DataType::is_nested),
        "json_get" | "json_as_text" => steps.iter().try_fold(member_type(value, schema)?, step),
        _ => None,
    }
}
