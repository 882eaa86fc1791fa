//! A sink of one partition that commits its rows together with its offset, as those for databases
//! do. Its target outlives the nodes, refuses a writer with an old offset, and loses requests and
//! responses.

use super::numbers;
use crate::node::simulation::world::{self, HOST, one_in};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::{Operator, OperatorError, Outcome};
use millstream_types::{ErrorKind, LeaderEpoch, Offset};
use parking_lot::Mutex;

pub static TARGET: Mutex<Target> = Mutex::new(Target {
    offset: Offset::ZERO,
    rows: Vec::new(),
});

#[derive(Clone, Default)]
pub struct Target {
    offset: Offset,
    pub rows: Vec<i64>,
}

/// Holds the offset that it expects in the target, and the rows of its open transaction.
#[derive(Default)]
pub struct Sink(Target);

#[async_trait]
impl Operator for Sink {
    async fn start_at(&mut self, _: Offset) -> Result<Option<Offset>, OperatorError> {
        transmit().await?;
        self.0.rows.clear();
        self.0.offset = TARGET.lock().offset;
        Ok(Some(self.0.offset))
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        self.0.rows.extend(numbers(input));
        Ok(Outcome::default())
    }

    async fn commit(&mut self, next: Offset, _: LeaderEpoch) -> Result<(), OperatorError> {
        world::announce("commit of a sink", HOST.get());
        transmit().await?;
        {
            let mut target = TARGET.lock();
            if target.offset != self.0.offset {
                let message = "another task has moved the offset";
                return Err(OperatorError::new(ErrorKind::Fenced, message));
            }
            target.rows.append(&mut self.0.rows);
            target.offset = next;
        }
        self.0.offset = next;
        let response = transmit().await;
        response.inspect_err(|_| world::count("unknown commit of a sink"))
    }
}

async fn transmit() -> Result<(), OperatorError> {
    world::pause(20).await;
    if one_in(12) {
        let message = "the connection to the target broke";
        return Err(OperatorError::new(ErrorKind::Unavailable, message));
    }
    Ok(())
}
