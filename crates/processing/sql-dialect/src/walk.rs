//! Walks over the syntax tree of a statement.
//!
//! sqlparser's own `visit` is generic, so the compiler generates the walk over hundreds of node
//! types again for each visitor, which takes seconds each time. These functions put every visitor
//! behind one of two types.
#![expect(clippy::disallowed_methods, reason = "the only callers of `visit`")]

use datafusion::sql::sqlparser::ast::{
    Expr, ObjectName, Query, Select, Statement, TableFactor, ValueWithSpan, Visit, VisitMut,
    Visitor, VisitorMut,
};
use std::ops::ControlFlow;

/// Calls the visitor for all nodes of `tree`, until it breaks.
pub fn walk<V: Visitor>(tree: &impl Visit, visitor: &mut V) -> ControlFlow<V::Break> {
    let mut recorder = Recorder::new(visitor);
    let _ = tree.visit(&mut Recorder::<dyn Visitor<Break = ()>, ()>::new(
        &mut recorder,
    ));
    recorder.outcome
}

/// Like [`walk`], for a visitor that changes the tree.
pub fn walk_mut<V: VisitorMut>(tree: &mut impl VisitMut, visitor: &mut V) -> ControlFlow<V::Break> {
    let mut recorder = Recorder::new(visitor);
    let _ = tree.visit(&mut Recorder::<dyn VisitorMut<Break = ()>, ()>::new(
        &mut recorder,
    ));
    recorder.outcome
}

/// Calls `visit` for each expression, before its operands.
pub fn walk_expressions<B>(
    tree: &impl Visit,
    visit: impl FnMut(&Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    walk(tree, &mut Expressions(visit))
}

/// Calls `change` for each expression, after its operands.
pub fn walk_expressions_mut<B>(
    tree: &mut impl VisitMut,
    change: impl FnMut(&mut Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    walk_mut(tree, &mut Expressions(change))
}

/// Keeps the value with which a visitor breaks, so that its type is no part of the walk.
struct Recorder<'a, V: ?Sized, B> {
    visitor: &'a mut V,
    outcome: ControlFlow<B>,
}

impl<'a, V: ?Sized, B> Recorder<'a, V, B> {
    fn new(visitor: &'a mut V) -> Self {
        let outcome = ControlFlow::Continue(());
        Self { visitor, outcome }
    }

    fn record(&mut self, outcome: ControlFlow<B>) -> ControlFlow<()> {
        outcome.map_break(|value| self.outcome = ControlFlow::Break(value))
    }
}

macro_rules! forward {
    ($($node:ty: $($method:ident)*;)*) => {
        #[deny(clippy::missing_trait_methods, reason = "a visitor would miss those nodes")]
        impl<V: Visitor + ?Sized> Visitor for Recorder<'_, V, V::Break> {
            type Break = ();

            $($(fn $method(&mut self, node: &$node) -> ControlFlow<()> {
                let outcome = self.visitor.$method(node);
                self.record(outcome)
            })*)*
        }

        impl<V: VisitorMut + ?Sized> VisitorMut for Recorder<'_, V, V::Break> {
            type Break = ();

            $($(fn $method(&mut self, node: &mut $node) -> ControlFlow<()> {
                let outcome = self.visitor.$method(node);
                self.record(outcome)
            })*)*
        }
    };
}

forward! {
    Statement: pre_visit_statement post_visit_statement;
    Query: pre_visit_query post_visit_query;
    Select: pre_visit_select post_visit_select;
    TableFactor: pre_visit_table_factor post_visit_table_factor;
    ObjectName: pre_visit_relation post_visit_relation;
    Expr: pre_visit_expr post_visit_expr;
    ValueWithSpan: pre_visit_value post_visit_value;
}

struct Expressions<F>(F);

impl<B, F: FnMut(&Expr) -> ControlFlow<B>> Visitor for Expressions<F> {
    type Break = B;

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<B> {
        self.0(expr)
    }
}

impl<B, F: FnMut(&mut Expr) -> ControlFlow<B>> VisitorMut for Expressions<F> {
    type Break = B;

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<B> {
        self.0(expr)
    }
}
