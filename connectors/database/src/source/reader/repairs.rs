//! The reader's repairs: snapshots that follow a doubt.
//!
//! Most doubts start one at once. The action of a foreign key only schedules one, as a doubt in the
//! position. Scheduled repairs start together, after a pause or as soon as a user waits for them.

use super::Session;
use crate::source::Database;
use crate::source::capture::Capture;
use crate::source::doubt::{CASCADE, Doubt};
use crate::source::position::{Coverage, Stage};
use std::collections::HashSet;
use std::time::Duration;

/// Ratio of the pause after scheduled repairs to their duration, which limits the database's load.
const REPAIR_PAUSES: u32 = 10;
const REPAIR_PAUSE_MIN: Duration = Duration::from_secs(1);

impl<D: Database> Session<D> {
    /// Handles a change that may have altered the rows of a table without events.
    pub(super) fn doubt(&mut self, index: usize, change: &str) {
        let position = &mut self.captures[index].position;
        let coverage = position.coverage;
        let is_first_read =
            position.stage == Stage::First || position.is_keyless && position.can_copy();
        match Doubt::of(change) {
            Doubt::Partition if position.stage != Stage::First => position.doubt(change),
            Doubt::Cascade if position.stage == Stage::Start => {}
            Doubt::Cascade if !is_first_read => {
                position.doubt(CASCADE);
                position.coverage = coverage;
            }
            Doubt::Values => {
                // The key can have other values too, and its row is still no new event.
                position.is_rekeyed |= coverage == Coverage::Complete && !position.is_first;
                self.reshape(index, change);
            }
            Doubt::Partition | Doubt::Cascade | Doubt::Rows => self.invalidate(index, change),
        }
    }

    /// Starts the scheduled repairs if they are due. A barrier starts them only once, so that it is
    /// passed although new ones are scheduled all the time.
    pub(super) fn start_repairs(&mut self) {
        if self.changes > 0 || self.captures.iter().any(Capture::is_copying) {
            return;
        }
        let now = self.elapsed();
        if let Some(began) = self.repairs_began.take() {
            self.next_repairs = now + REPAIR_PAUSE_MIN.max((now - began) * REPAIR_PAUSES);
        }
        let is_awaited = (self.barrier.as_mut())
            .is_some_and(|marked| marked.is_reached && std::mem::take(&mut marked.is_urgent));
        if now < self.next_repairs && !is_awaited {
            return;
        }
        for index in 0..self.captures.len() {
            let position = &self.captures[index].position;
            let due = position.doubts.iter().filter(|it| position.repairs(it));
            let due = Vec::from_iter(due.cloned());
            if due == [CASCADE] {
                self.repair_differences(index);
                self.repairs_began = Some(now);
            } else {
                // Earlier releases have stored doubts of all kinds.
                due.iter().for_each(|change| self.doubt(index, change));
            }
        }
    }

    /// Starts a snapshot that does not write the rows that the topic has already.
    fn repair_differences(&mut self, index: usize) {
        let coverage = self.captures[index].position.coverage;
        self.restart_snapshot(index);
        let capture = &mut self.captures[index];
        if coverage == Coverage::Complete {
            capture.position.coverage = coverage;
        }
        capture.unchanged = (!self.context.is_transformed).then(HashSet::new);
    }
}
