//! Moves of the partition's replicas.

use super::{Event, NODES, Simulation, commit, id, partition};
use millstream_metadata::balancer::{MoveLeaders, leader_moves};
use millstream_metadata::reassignment::{Origin, cancel, start};
use millstream_types::Offset;
use std::rc::Rc;

impl Simulation {
    pub(super) fn move_events(&self) -> Vec<Event> {
        let state = self.state();
        let mut events = Vec::from_iter(state.awaits_handover().then_some(Event::HandOver));
        if self.left.moves > 0 {
            events.extend((0..NODES).map(Event::MoveFrom));
            events.push(Event::MoveToAll);
            events.extend(state.reassignment.as_ref().map(|_| Event::CancelMove));
        }
        events
    }

    /// Returns whether the event changed something.
    pub(super) fn perform_move(&mut self, event: Event) -> bool {
        let mut target: Vec<_> = (0..NODES).map(id).collect();
        let records = match event {
            Event::MoveFrom(node) => {
                target.remove(node);
                start(&self.image, partition(), target, Origin::Manual).unwrap()
            }
            Event::MoveToAll => start(&self.image, partition(), target, Origin::Balancer).unwrap(),
            Event::CancelMove => cancel(&self.image, partition()),
            _ => {
                let moves = MoveLeaders(leader_moves(&self.image, self.state().leader));
                commit(&mut self.image, &moves);
                assert_eq!(self.state().reassignment, None, "the handover ends a move");
                return true;
            }
        };
        self.left.moves -= u8::from(!records.is_empty());
        Rc::make_mut(&mut self.image).replay_all(&records).unwrap();
        !records.is_empty()
    }

    /// Deletes the log of a node that has learned of the removal of its replica.
    pub(super) fn delete_if_removed(&mut self, node: usize) {
        let replica = &mut self.nodes[node].process.as_mut().unwrap().replica;
        if !replica.assignment().replicas.contains(&id(node)) {
            replica.truncated(Offset::ZERO);
            self.nodes[node].log.0.clear();
        }
    }
}
