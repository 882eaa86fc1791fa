//! Deletes old windows from a result.

use super::Step;
use crate::codec::Codec;
use crate::delta::Delta;
use crate::expiry::Expiry;
use crate::store::{Slot, number};
use datafusion::common::Result;

pub struct Retention {
    /// Count of each row of the result.
    pub table: usize,
    pub codec: Codec,
    pub expiry: Expiry,
}

impl Retention {
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let rows = self.codec.encode(input.columns())?;
        for (row, expiry) in self.expiry.of(input)?.into_iter().enumerate() {
            step.store.add(
                Slot {
                    table: self.table,
                    expiry,
                    key: rows.get(row),
                },
                &[],
                input.weights[row],
            )?;
        }
        step.emit_for(input, input.columns().to_vec())
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        for pane in step.expire(self.table, watermark_ms)? {
            let (rows, weights): (Vec<_>, _) = pane
                .entries()
                .map(|(row, _, count)| (row, -number(count)))
                .unzip();
            step.emit(self.codec.decode(rows)?, weights)?;
        }
        Ok(())
    }
}
