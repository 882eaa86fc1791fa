//! A *label* adds what DataFusion leaves out of the name of an expression: the type of a cast,
//! or the text of a subquery. Without labels, `max(id)` and
//! `max(id::text)` have one name, and the planner refuses them.
//!
//! The binder removes labels. They change the names of a plan, so a statement gets them only if
//! two keys, aggregates or window functions of one SELECT differ by nothing else.

use super::output::expr_name;
use crate::set_returning::call_with;
use crate::signatures::is_aggregate;
use crate::stubs::LABEL;
use crate::syntax::{column_names, normalized, plain_arguments, standard_sql};
use crate::walk::{walk, walk_expressions, walk_mut};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Distinct, DuplicateTreatment, Expr, Function, FunctionArguments, GroupByExpr, Ident,
    NamedWindowExpr, Query, Select, SelectItem, UnaryOperator, Value, Visitor, VisitorMut,
    WindowType,
};
use std::collections::HashMap;
use std::convert::Infallible;
use std::ops::ControlFlow;

pub(crate) fn rewrite(statement: &mut Statement) {
    let scopes = Vec::new();
    if let Some(sql) = standard_sql(statement)
        && walk(&*sql, &mut Clashes { scopes }).is_break()
    {
        let ControlFlow::Continue(()) = walk_mut(sql, &mut Labeler);
    }
}

/// The labels of an expression, each with its position in the name.
type Labels = Vec<(usize, String)>;

/// Stops at an expression that has the name of an earlier one, but other labels.
struct Clashes {
    /// The names in each enclosing query.
    scopes: Vec<HashMap<Vec<String>, Labels>>,
}

impl Clashes {
    fn add(&mut self, expr: &Expr) -> ControlFlow<()> {
        let (name, labels) = name_and_labels(expr);
        let scope = self.scopes.last_mut();
        match scope.and_then(|names| names.insert(name, labels.clone())) {
            Some(earlier) if earlier != labels => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    }
}

impl Visitor for Clashes {
    type Break = ();

    fn pre_visit_query(&mut self, _query: &Query) -> ControlFlow<()> {
        self.scopes.push(HashMap::new());
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &Query) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        // The sides of a UNION share no names.
        if let Some(names) = self.scopes.last_mut() {
            names.clear();
        }
        let mut keys: Vec<&Expr> = match &select.group_by {
            GroupByExpr::Expressions(keys, _) => keys.iter().collect(),
            GroupByExpr::All(_) => select.projection.iter().filter_map(expression).collect(),
        };
        if let Some(Distinct::On(distinct)) = &select.distinct {
            keys.extend(distinct);
        }
        while let Some(key) = keys.pop() {
            match key {
                Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) => {
                    keys.extend(sets.iter().flatten());
                }
                _ => self.add(selected(key, &select.projection).unwrap_or(key))?,
            }
        }
        if select.named_window.is_empty() {
            return ControlFlow::Continue(());
        }
        walk_expressions(&select.projection, |expr| {
            with_window(expr, select).map_or(ControlFlow::Continue(()), |call| self.add(&call))
        })
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Function(call) = expr
            && let Some(name) = expr_name(expr)
            && (call.over.is_some() || is_aggregate(&name))
        {
            return self.add(expr);
        }
        ControlFlow::Continue(())
    }
}

/// Returns a call over a named window with the definition of that window in place of the name.
fn with_window(expr: &Expr, select: &Select) -> Option<Expr> {
    if let Expr::Function(call) = expr
        && let Some(WindowType::NamedWindow(name)) = &call.over
        && let Some(window) = select
            .named_window
            .iter()
            .find(|one| normalized(&one.0) == normalized(name))
        && let NamedWindowExpr::WindowSpec(spec) = &window.1
    {
        let mut call = call.clone();
        call.over = Some(WindowType::WindowSpec(spec.clone()));
        return Some(Expr::Function(call));
    }
    None
}

/// Returns the words of an expression that DataFusion's name has, up to the first subquery, and its
/// labels. Tables are left out, because `id` can be `t.id`.
fn name_and_labels(expr: &Expr) -> (Vec<String>, Labels) {
    let mut name = Vec::new();
    let mut labels = Vec::new();
    let _ = walk_expressions(expr, |part| {
        labels.extend(label(part).map(|label| (name.len(), label)));
        match part {
            Expr::Cast { .. }
            | Expr::Nested(_)
            | Expr::UnaryOp {
                op: UnaryOperator::Plus,
                ..
            } => {}
            Expr::Substring { .. } => name.push("substr".to_owned()),
            Expr::Value(literal) => name.push(literal.to_string()),
            Expr::BinaryOp { op, .. } => name.push(op.to_string()),
            _ => name.push(expr_name(part).unwrap_or_default()),
        }
        match part {
            Expr::Function(Function {
                args: FunctionArguments::List(list),
                ..
            }) if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) => {
                name.push("DISTINCT".to_owned());
            }
            Expr::Exists { .. } | Expr::InSubquery { .. } | Expr::Subquery(_) => {
                labels.push((name.len(), expr.to_string()));
                return ControlFlow::Break(());
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
    (name, labels)
}

/// Returns the expression that a key means by its position or alias.
fn selected<'a>(key: &Expr, items: &'a [SelectItem]) -> Option<&'a Expr> {
    let name = match key {
        Expr::Identifier(name) => normalized(name),
        Expr::Value(literal) => {
            let position: usize = literal.to_string().parse().ok()?;
            return expression(items.get(position.checked_sub(1)?)?);
        }
        _ => return None,
    };
    let found = items.iter().find_map(|item| match item {
        SelectItem::ExprWithAlias { expr, alias } if normalized(alias) == name => Some(expr),
        _ => None,
    });
    // A column of the input takes precedence.
    found.filter(|expr| !column_names(*expr).contains(&name))
}

const fn expression(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

struct Labeler;

impl VisitorMut for Labeler {
    type Break = Infallible;

    /// Keeps the labels out of the names of the result.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Infallible> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
            {
                *item = SelectItem::ExprWithAlias {
                    alias: Ident::with_quote('"', expr.to_string()),
                    expr: expr.clone(),
                };
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        // The query of ANY and ALL is not a value, so it loses its label again.
        if let Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } = expr
            && let Expr::Function(call) = right.as_ref()
            && call.name.to_string() == LABEL
            && let Some(query @ Expr::Subquery(_)) =
                plain_arguments(call).and_then(|args| args.into_iter().next().cloned())
        {
            **right = query;
        }
        if let Some(label) = label(expr) {
            let value = std::mem::replace(expr, Expr::value(Value::Null));
            *expr = call_with(
                LABEL,
                [value, Expr::value(Value::SingleQuotedString(label))],
            );
        }
        ControlFlow::Continue(())
    }
}

fn label(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Cast {
            expr, data_type, ..
        } if !matches!(**expr, Expr::Value(_)) => Some(data_type.to_string()),
        Expr::Exists { .. } | Expr::InSubquery { .. } | Expr::Subquery(_) => Some(expr.to_string()),
        _ => None,
    }
}
