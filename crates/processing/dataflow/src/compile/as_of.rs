//! Finds the `ASOF JOIN`s of a plan, and the paths on which late versions reach them.
//!
//! The dialect has turned each join into a union of both sides, and a window function over it whose
//! filter names the column that is true for versions.

use super::carriers::ascending_key;
use super::requirements::Requirement;
use super::{Compiler, unaliased};
use crate::expiry::Expiry;
use crate::late_versions::Path;
use crate::operator::Operator;
use crate::operator::over::AsOf;
use datafusion::common::Result;
use datafusion::logical_expr::expr::WindowFunctionParams;
use datafusion::logical_expr::{LogicalPlan, lit};
use std::collections::{BTreeMap, BTreeSet};

/// Start of the names of the columns that the dialect adds.
const PREFIX: &str = "__as_of";

/// The nodes of the left side of each join, by the node of its window function.
type LeftSides = BTreeMap<usize, Vec<usize>>;

impl Compiler<'_> {
    /// Call this when the deadlines are complete.
    pub(super) fn route_late_versions(&mut self, root: usize) -> Result<()> {
        if self.options.lateness_ms.is_none() {
            return Ok(());
        }
        let mut left_sides = LeftSides::new();
        for join in 0..self.drafts.len() {
            let LogicalPlan::Window(plan) = self.drafts[join].plan else {
                continue;
            };
            let params = &self.window_calls(plan)?[0].params;
            let Some([nodes, left, right]) = self.sides(join, params) else {
                continue;
            };
            let finality = self.finality(join, params)?;
            let mut pending = Vec::from_iter(right.into_iter().map(|node| (node, nodes.clone())));
            while let Some((node, mut nodes)) = pending.pop() {
                nodes.insert(0, node);
                let draft = &self.drafts[node];
                match &draft.operator {
                    Operator::Scan(scan) if scan.latest.is_none() && finality.is_some() => {
                        let versions = &mut self.sources[scan.source].versions;
                        versions.paths.push(Path { nodes, join });
                    }
                    Operator::Union
                    | Operator::Filter(_)
                    | Operator::Project(_)
                    | Operator::Unnest(_) => {
                        pending.extend(draft.inputs.iter().map(|input| (*input, nodes.clone())));
                    }
                    _ => {
                        for source in self.sources_below(node, &left_sides) {
                            self.sources[source].versions.is_indirect = true;
                        }
                    }
                }
            }
            let summaries = self.new_table();
            if let Operator::Over(over) = &mut self.drafts[join].operator {
                over.as_of = finality.map(|finality| AsOf {
                    summaries,
                    finality,
                });
            }
            left_sides.insert(join, left);
        }
        let others = self.sources_below(root, &left_sides);
        for (index, source) in self.sources.iter_mut().enumerate() {
            source.versions.is_exclusive = !others.contains(&index);
        }
        Ok(())
    }

    /// If a window function is that of a join, returns the stateless nodes from the union up to it, the
    /// nodes of the left side, and those of the right side.
    fn sides(&self, join: usize, params: &WindowFunctionParams) -> Option<[Vec<usize>; 3]> {
        let flag = params.filter.as_ref()?.column_refs().into_iter().next()?;
        if !flag.name.starts_with(PREFIX) {
            return None;
        }
        let mut nodes = Vec::new();
        let mut node = join;
        while let [input] = self.drafts[node].inputs[..] {
            node = input;
            match self.drafts[node].operator {
                Operator::Hold(_) => {}
                Operator::Union | Operator::Filter(_) | Operator::Project(_) => {
                    nodes.insert(0, node)
                }
                _ => return None,
            }
        }
        // The optimizer can merge a union on either side into that of the join.
        let index = self
            .schema(node)
            .index_of_column_by_name(None, &flag.name)?;
        let is_right = |input: &usize| matches!(self.drafts[*input].plan, LogicalPlan::Projection(plan) if *unaliased(&plan.expr[index]) == lit(true));
        let (right, left) = self.drafts[node].inputs.iter().copied().partition(is_right);
        Some([nodes, left, right])
    }

    /// Returns the time at which the later nodes rely on a row of a join, or `None` if that is unknown.
    fn finality(&self, join: usize, params: &WindowFunctionParams) -> Result<Option<Expiry>> {
        let Operator::Over(over) = &self.drafts[join].operator else {
            return Ok(None);
        };
        if let Some(pruning) = &over.pruning {
            return Ok(Some(pruning.expiry.clone()));
        }
        let input = self.drafts[join].inputs[0];
        let mut finality = Expiry::default();
        if !over.grouping.is_final
            && let Some(key) = ascending_key(&params.order_by, &params.partition_by)
            && let Some(time) = self.time_of(input, key)
        {
            let mut requirements = time.requirements.iter();
            if requirements.any(|one| matches!(one, Requirement::Forget { .. })) {
                return Ok(None);
            }
            if self.is_guaranteed(&time) {
                finality.add(self.expiry(&self.deadline(key, &time)?, input)?);
            }
        }
        Ok(Some(finality))
    }

    /// Returns the sources that a node reads other than as versions.
    fn sources_below(&self, node: usize, left_sides: &LeftSides) -> BTreeSet<usize> {
        let mut sources = BTreeSet::new();
        let mut pending = BTreeSet::from([node]);
        while let Some(node) = pending.pop_last() {
            let draft = &self.drafts[node];
            if let Operator::Scan(scan) = &draft.operator {
                sources.insert(scan.source);
            }
            pending.extend(left_sides.get(&node).unwrap_or(&draft.inputs));
        }
        sources
    }
}
