//! Keeps rows back until the watermark has passed their time. The next operator then gets only
//! final rows, in the order of time, and all rows with one time together.

use super::Step;
use crate::codec::Codec;
use crate::delta::Delta;
use crate::expiry::Expiry;
use crate::store::{Slot, number};
use datafusion::common::Result;

pub struct Hold {
    /// Count of each row. A pane has a single bucket, so that it expires at once.
    pub table: usize,
    pub codec: Codec,
    pub expiry: Expiry,
}

impl Hold {
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let rows = self.codec.encode(input.columns())?;
        for (row, expiry) in self.expiry.of(input)?.into_iter().enumerate() {
            let slot = Slot {
                table: self.table,
                expiry,
                key: &[],
            };
            step.store.add(slot, rows.get(row), input.weights[row])?;
        }
        Ok(())
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        let panes = step.expire(self.table, watermark_ms)?;
        let entries = panes.iter().flat_map(|pane| pane.entries());
        let (rows, weights): (Vec<_>, _) =
            entries.map(|(_, row, count)| (row, number(count))).unzip();
        step.emit(self.codec.decode(rows)?, weights)
    }
}
