//! The programs whose state of 0.3 or 0.2 can be continued.
//!
//! Those releases identified a state by the hash of 0.4, with their own number. It misses changes of
//! operators, so only those count whose entries the archives of the releases show to be ours.

use crate::operator::Operator;
use crate::operator::accumulator::{Accumulator, Function};
use crate::operator::window_function::{Fold, WindowFunction};
use crate::{Emit, Program};

impl Program {
    /// Returns the hash of this program in the state format 3 or 2, if its entries are proved.
    #[must_use]
    pub fn earlier_fingerprint(&self, format: u32) -> Option<u64> {
        let mut operators = self.nodes.iter().map(|node| &node.operator);
        let has_session = (operators.clone()).any(|it| matches!(it, Operator::Session(_)));
        // Format 3 changed the times at which entries expire, except for those of sessions.
        let has_same_times = format == 3
            || self.options.lateness_ms.is_none()
            || (has_session && self.options.emit == Emit::Changes && self.expiry.is_never());
        let is_proved = has_same_times
            && self.options.retention_ms.is_none()
            && operators.all(|operator| is_proved(operator, format));
        is_proved.then(|| self.fingerprint_in(format))
    }
}

fn is_proved(operator: &Operator, format: u32) -> bool {
    let is_last = |function: &WindowFunction| matches!(function, WindowFunction::Running(it) if matches!(it.fold, Fold::Last(_)));
    let is_plain =
        |it: &Accumulator| !matches!(it.function, Function::Resumed(_) | Function::Recomputed(_));
    match operator {
        Operator::Union | Operator::Filter(_) | Operator::Project(_) | Operator::Unnest(_) => true,
        Operator::Session(_) => true,
        Operator::Scan(scan) => scan.latest.iter().all(|it| it.expiry.is_never()),
        Operator::Join(join) => join.sides.iter().all(|side| side.expiry.is_never()),
        Operator::Aggregate(aggregate) => aggregate.accumulators.iter().all(is_plain),
        Operator::TopN(_) | Operator::Hold(_) => format == 3,
        Operator::Over(over) => {
            format == 3 && over.pruning.is_none() && over.functions.iter().all(is_last)
        }
        Operator::Values(..) | Operator::Memoized(_) | Operator::Unique(_) => false,
        Operator::Temporal(_) | Operator::Retention(_) => false,
    }
}
