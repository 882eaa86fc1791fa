//! Windows that extend a named one, such as `OVER (w ORDER BY a)`. DataFusion ignores the name.

use super::normalized;
use crate::Error;
use crate::walk::walk_expressions_mut;
use datafusion::sql::sqlparser::ast::{
    Expr, NamedWindowDefinition, NamedWindowExpr, Select, VisitMut, WindowSpec, WindowType,
};
use std::ops::ControlFlow;

pub(super) fn rewrite(select: &mut Select) -> ControlFlow<Error> {
    for at in 0..select.named_window.len() {
        let (earlier, rest) = select.named_window.split_at_mut(at);
        if let NamedWindowExpr::WindowSpec(spec) = &mut rest[0].1 {
            extend(spec, earlier)?;
        }
    }
    resolve(&mut select.projection, &select.named_window)?;
    resolve(&mut select.qualify, &select.named_window)
}

/// Copies the named windows into the calls that extend them.
pub(super) fn resolve(
    clause: &mut impl VisitMut,
    named: &[NamedWindowDefinition],
) -> ControlFlow<Error> {
    walk_expressions_mut(clause, |expr| {
        if let Expr::Function(call) = expr
            && let Some(WindowType::WindowSpec(spec)) = &mut call.over
        {
            extend(spec, named)?;
        }
        ControlFlow::Continue(())
    })
}

fn extend(spec: &mut WindowSpec, named: &[NamedWindowDefinition]) -> ControlFlow<Error> {
    let Some(name) = spec.window_name.take().map(|name| normalized(&name)) else {
        return ControlFlow::Continue(());
    };
    let base = named.iter().find(|one| normalized(&one.0) == name);
    let Some(NamedWindowExpr::WindowSpec(base)) = base.map(|one| &one.1) else {
        let reason = format!(
            "the window {name:?} does not exist; define it first with WINDOW name AS (...)"
        );
        return ControlFlow::Break(Error::Invalid { reason });
    };
    let has_two_orders = !spec.order_by.is_empty() && !base.order_by.is_empty();
    if !spec.partition_by.is_empty() || has_two_orders || base.window_frame.is_some() {
        let reason = format!(
            "the partitions, order and frame of the window {name:?} can't be replaced; write it out"
        );
        return ControlFlow::Break(Error::Invalid { reason });
    }
    spec.partition_by.clone_from(&base.partition_by);
    spec.order_by.extend_from_slice(&base.order_by);
    ControlFlow::Continue(())
}
