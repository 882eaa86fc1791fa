//! Both ends of the call that decodes a view's next batch. It has its own channel, so a second
//! thread of the worker serves it while the operator computes. The worker keeps the batch until the
//! operator takes it, or the node closes that channel.

use crate::Error;
use crate::both::calls::columns::{decode_columns, encode_columns};
use crate::both::calls::link::{Channel, Link};
use crate::both::calls::message::{Message, malformed};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::{BatchDecoder, Decoded, InputPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// In a worker, the decoder of its only operator.
pub(super) static DECODER: Mutex<Option<Arc<dyn BatchDecoder>>> = Mutex::new(None);
/// In a worker, the decoded batches by the ids of their channels.
static BATCHES: Mutex<BTreeMap<u64, (Columns, Decoded)>> = Mutex::new(BTreeMap::new());

/// Its [`Decoded`] is the [`Channel`] of the call.
pub(super) struct RemoteDecoder(pub Link);

/// Removes the batch of a channel when its call ends.
struct Discard(u64);

#[async_trait]
impl BatchDecoder for RemoteDecoder {
    async fn decode(&self, from: InputPartition, records: &Columns) -> Option<Decoded> {
        let request = Message::new(&from).with([encode_columns(records)]);
        let channel = self.0.open("decode", request);
        channel.next().await.ok()?;
        Some(Box::new(channel))
    }
}

impl Drop for Discard {
    fn drop(&mut self) {
        BATCHES.lock().remove(&self.0);
    }
}

pub(crate) async fn serve(request: Message, channel: &Channel) -> Result<(), Error> {
    let from = request.head()?;
    let records = decode_columns(request.into_part()?)?;
    let decoder = DECODER.lock().clone();
    let decoder = decoder.ok_or_else(|| malformed("the worker has no decoder"))?;
    let Some(decoded) = decoder.decode(from, &records).await else {
        return Ok(());
    };
    BATCHES.lock().insert(channel.id(), (records, decoded));
    let _discard = Discard(channel.id());
    channel.ask(Message::default()).await.map(drop)
}

/// Removes and returns the batch of an open channel.
pub(super) fn take(channel: u64) -> Result<(Columns, Decoded), Error> {
    let batch = BATCHES.lock().remove(&channel);
    batch.ok_or_else(|| malformed("the worker lacks a decoded batch"))
}
