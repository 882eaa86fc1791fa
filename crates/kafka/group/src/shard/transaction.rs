//! Offsets committed in transactions. They take effect when the transaction's marker is in the log.

use super::Shard;
use crate::context::{Continuation, PendingWrite};
use crate::effects::{Effects, Producer, Reply, Write, WriteError};
use crate::layout::Change;
use millstream_types::{Now, ProducerId, Ticket, Waiter};

impl Shard {
    /// Applies a record of an open transaction during loading.
    pub fn replay_in_transaction(&mut self, producer: ProducerId, change: Change) {
        if let Change::Offset {
            group,
            topic,
            partition,
            committed: committed @ Some(_),
        } = change
        {
            let found = self.group_or_new(&group, None);
            found.offset_stored(Some(producer), &topic, partition, committed);
            let id = found.id.clone();
            self.held
                .entry(producer)
                .or_default()
                .insert((id, topic, partition));
        }
    }

    /// Ends the producer's transaction after its marker was read or written.
    pub fn replay_end(&mut self, producer: ProducerId, commits: bool) {
        for (id, topic, partition) in self.held.remove(&producer).unwrap_or_default() {
            if let Some(group) = self.groups.get_mut(&id) {
                group
                    .offsets
                    .end_transaction(producer, &topic, partition, commits);
            }
            self.forget_if_unused(&id);
        }
    }

    /// Requests the write of a marker after all earlier offset writes. [`Shard::ended`] takes the
    /// outcome.
    pub fn end_transaction(&mut self, producer: Producer, waiter: Waiter) -> Effects {
        let ticket = Ticket(self.pending.next_ticket());
        let held = vec![(waiter, Reply::Ended(Ok(())))];
        self.pending.queue.push_back(PendingWrite {
            ticket,
            changes: Vec::new(),
            then: Continuation::Nothing,
            held,
        });
        Effects {
            writes: vec![Write {
                ticket,
                records: Vec::new(),
                transaction: Some(producer),
            }],
            ..Effects::default()
        }
    }

    /// Handles the outcome of writing a marker.
    pub fn ended(
        &mut self,
        ticket: Ticket,
        (producer, commits): (ProducerId, bool),
        outcome: Result<(), WriteError>,
        now: Now,
    ) -> Effects {
        if outcome.is_ok() {
            self.replay_end(producer, commits);
        }
        self.written(ticket, outcome, now)
    }
}
