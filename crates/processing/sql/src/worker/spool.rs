//! Records that wait in a worker's memory for the end of their statement.

use super::{Channel, Message, Worker, decode_columns, encode_columns};
use crate::{Engine, Error};
use millstream_record::Columns;

/// A queue of batches outside the node. All are pushed before the first is taken.
pub struct Spool {
    channel: Channel,
    _worker: Worker,
}

impl Spool {
    /// Starts a worker that can hold `bytes_max`. Returns `None` if the engine has no workers.
    pub fn start(engine: &Engine, bytes_max: usize) -> Result<Option<Self>, Error> {
        let Some(workers) = engine.workers() else {
            return Ok(None);
        };
        let worker = workers.dedicated(engine, bytes_max)?;
        let channel = worker.link().open("spool", Message::default());
        Ok(Some(Self {
            channel,
            _worker: worker,
        }))
    }

    /// Adds a batch for a partition.
    pub async fn push(&self, partition: i32, records: &Columns) -> Result<(), Error> {
        self.channel
            .send(Message::new(&partition).with([encode_columns(records)]))
            .await
    }

    /// Takes the oldest batch with its partition.
    pub async fn pop(&self) -> Result<Option<(i32, Columns)>, Error> {
        let answer = self.channel.ask(Message::default()).await?;
        let Some(part) = answer.parts.first() else {
            return Ok(None);
        };
        Ok(Some((answer.head()?, decode_columns(part.clone())?)))
    }
}

/// Keeps the messages with a batch, and answers each other one with the oldest of them.
pub(super) async fn serve(channel: &Channel) -> Result<(), Error> {
    let mut kept = std::collections::VecDeque::new();
    while let Some(message) = channel.recv().await? {
        if message.parts.is_empty() {
            channel.send(kept.pop_front().unwrap_or_default()).await?;
        } else {
            kept.push_back(message);
        }
    }
    Ok(())
}
