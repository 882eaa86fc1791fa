//! Changes the operators below a node, so that the lag of its [`Time`] is guaranteed.

use super::Compiler;
use super::local_time::conversion;
use super::time::Time;
use crate::delta::Expression;
use crate::operator::Operator;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::expr_rewriter::unnormalize_col;

/// An instant of a row and a lag in milliseconds. No such row arrives or leaves once the watermark
/// has reached their sum.
pub(super) type Deadline = (Expr, i64);

#[derive(Clone)]
pub(super) enum Requirement {
    /// A source must use `time` as its event time, and drop the rows that miss the deadline.
    EventTime {
        source: usize,
        time: Expr,
        deadline: Deadline,
    },
    /// The source of a scan must take the watermark of the query that writes it.
    Writer {
        source: usize,
        scan: usize,
        deadline: Deadline,
    },
    /// A side of a join must forget the rows of closed windows, so that the table no longer
    /// corrects them.
    Forget {
        join: usize,
        side: usize,
        deadline: Deadline,
    },
    /// A node must close its groups at a deadline that depends only on their keys.
    Close { node: usize, deadline: Deadline },
}

impl Compiler<'_> {
    /// Applies `time.requirements`. Returns whether this time can be used to expire state.
    pub(super) fn apply_requirements(&mut self, time: &mut Time) -> Result<bool> {
        if self.options.lateness_ms.is_none() {
            return Ok(false);
        }
        for requirement in std::mem::take(&mut time.requirements) {
            match requirement {
                Requirement::EventTime {
                    source,
                    time,
                    deadline,
                } => {
                    self.set_event_time(source, &time)?;
                    self.deadlines.push((source, deadline));
                }
                Requirement::Writer {
                    source,
                    scan,
                    deadline,
                } => {
                    let expiry = self.expiry(&deadline, scan)?;
                    if let Operator::Scan(scan) = &mut self.drafts[scan].operator
                        && let Some(latest) = &mut scan.latest
                    {
                        latest.expiry.add(expiry);
                    }
                    self.sources[source].follows_writer = true;
                    self.deadlines
                        .push((source, (unnormalize_col(deadline.0), deadline.1)));
                }
                Requirement::Forget { .. } | Requirement::Close { .. } if !time.closes => {}
                Requirement::Forget {
                    join,
                    side,
                    deadline,
                } => {
                    let expiry = self.expiry(&deadline, self.drafts[join].inputs[side])?;
                    if let Operator::Join(join) = &mut self.drafts[join].operator {
                        join.sides[side].expiry.add(expiry);
                    }
                }
                Requirement::Close { node, deadline } => {
                    let expiry = self.expiry(&deadline, self.drafts[node].inputs[0])?;
                    if let Some(grouping) = self.drafts[node].operator.grouping_mut() {
                        grouping.expiry.add(expiry);
                    }
                }
            }
        }
        Ok(time.closes)
    }

    /// Returns whether the requirements of a time would change no result.
    pub(super) fn is_guaranteed(&self, time: &Time) -> bool {
        time.closes
            && time
                .requirements
                .iter()
                .all(|requirement| match requirement {
                    Requirement::EventTime {
                        source,
                        time,
                        deadline,
                    } => [deadline.clone(), (time.clone(), 1)]
                        .into_iter()
                        .any(|deadline| self.deadlines.contains(&(*source, deadline))),
                    Requirement::Writer { source, .. } => self.sources[*source].follows_writer,
                    Requirement::Forget { .. } => false,
                    Requirement::Close { .. } => true,
                })
    }

    /// Returns whether the requirements of a time would give no source a second event time.
    pub(super) fn is_compatible(&self, time: &Time) -> bool {
        time.closes
            && time
                .requirements
                .iter()
                .all(|requirement| match requirement {
                    Requirement::EventTime { source, time, .. } => {
                        !self.sources[*source].follows_writer
                            && self
                                .event_times
                                .get(source)
                                .is_none_or(|first| first == time)
                    }
                    Requirement::Writer { source, .. } => !self.event_times.contains_key(source),
                    Requirement::Forget { .. } | Requirement::Close { .. } => true,
                })
    }

    pub(super) fn deadline(&self, expr: &Expr, time: &Time) -> Result<Deadline> {
        Ok((self.instant(expr, time)?, time.lag_ms))
    }

    /// Compiles a deadline over the output of a node.
    pub(super) fn expiry(
        &self,
        (instant, lag_ms): &Deadline,
        node: usize,
    ) -> Result<(Expression, i64)> {
        Ok((self.expression(instant, self.schema(node))?, *lag_ms))
    }

    fn set_event_time(&mut self, source: usize, time: &Expr) -> Result<()> {
        let schema = DFSchema::try_from(self.sources[source].layout.schema.clone())?;
        let converted = conversion(time, &schema).map_or(time, |(_, inner)| inner);
        if converted.exists(|inner| Ok(changes_zone(inner)))? {
            let instead = "name one zone, as in date_trunc('day', _timestamp AT TIME ZONE 'Europe/Oslo'), or leave out lateness";
            return Err(self.refuse("this local time as event time", instead));
        }
        let first = self
            .event_times
            .entry(source)
            .or_insert_with(|| time.clone());
        if first == time {
            return Ok(());
        }
        let what = format!(
            "a second event time for {:?} ({time} beside {first})",
            self.sources[source].topic
        );
        Err(self.refuse(
            &what,
            "use one time for all windows and joins of a topic, or leave out lateness",
        ))
    }
}

/// A local time is ahead of the clock or behind it, and goes back when summer time ends.
fn changes_zone(expr: &Expr) -> bool {
    let Expr::ScalarFunction(call) = expr else {
        return false;
    };
    let zone = call
        .args
        .first()
        .and_then(|zone| zone.as_literal()?.try_as_str()?);
    call.name() == "timezone" && !zone.is_some_and(|zone| zone.eq_ignore_ascii_case("utc"))
}
