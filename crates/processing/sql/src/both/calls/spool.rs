//! A worker process that keeps records of an SQL transaction until that transaction ends, so that a
//! large transaction does not fill the node's memory.

use super::columns::{decode_columns, encode_columns};
use super::link::Channel;
use super::message::{Message, malformed};
use crate::node::pool::Worker;
use crate::{Engine, Error};
use bytes::Bytes;
use millstream_record::Columns;
use parking_lot::Mutex;

/// A list of batches outside the node.
pub struct Spool {
    worker: Worker,
}

impl Spool {
    /// Starts a worker that can hold `bytes_max`. Returns `None` if the engine has no workers.
    pub async fn start(engine: &Engine, bytes_max: usize) -> Result<Option<Self>, Error> {
        let Some(workers) = engine.workers() else {
            return Ok(None);
        };
        let worker = workers.spool(engine, bytes_max).await?;
        Ok(Some(Self { worker }))
    }

    /// Adds a batch, and returns its index.
    pub async fn push(&self, records: &Columns) -> Result<usize, Error> {
        let request = Message::default().with([encode_columns(records)]);
        self.worker.link().call("spool", request).await?.head()
    }

    /// Returns a copy of a batch.
    pub async fn get(&self, index: usize) -> Result<Columns, Error> {
        let answer = self.worker.link().call("spool", Message::new(&index));
        decode_columns(answer.await?.into_part()?)
    }
}

/// Keeps the batch of a request, or returns the one with the request's index.
pub(crate) async fn serve(request: Message, channel: &Channel) -> Result<(), Error> {
    // The process ends with its spool.
    static KEPT: Mutex<Vec<Bytes>> = Mutex::new(Vec::new());
    let answer = if let Some(batch) = request.parts.first() {
        let mut kept = KEPT.lock();
        kept.push(batch.clone());
        Message::new(&(kept.len() - 1))
    } else {
        let batch = KEPT.lock().get(request.head::<usize>()?).cloned();
        Message::default().with([batch.ok_or_else(|| malformed("a batch is not in the spool"))?])
    };
    channel.send(answer).await
}
