//! Reads of Parquet files, with both ends of the call. A worker has no credentials and no sockets.

use super::link::Channel;
use super::message::Message;
use crate::both::files::{FileId, Files, OpenTable, OpenUrl};
use crate::worker::proxy::Proxy;
use crate::{Engine, Error, Session};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_types::TopicId;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Bytes of one query that the node reads or has not yet delivered.
const IN_FLIGHT_BYTES_MAX: u64 = 32 << 20;
/// Least cost of a read, which limits their number.
const READ_BYTES_MIN: u64 = 512 << 10;

#[derive(Serialize, Deserialize)]
enum Call {
    OpenTable(String, TopicId),
    OpenUrl(String),
    Read(FileId, Range<u64>),
}

/// The files of one lease of a worker.
pub(crate) struct QueryFiles {
    files: Arc<dyn Files>,
    in_flight: Semaphore,
}

impl QueryFiles {
    pub(crate) fn new(engine: &Engine, session: Option<&Session>) -> Self {
        Self {
            files: engine.files(session.map(|session| session.access.clone())),
            in_flight: Semaphore::new(IN_FLIGHT_BYTES_MAX as usize),
        }
    }

    pub(crate) async fn serve(&self, request: Message, channel: &Channel) -> Result<(), Error> {
        let call: Call = request.head()?;
        let answer = match call {
            Call::OpenTable(topic, id) => Message::new(&self.files.open_table(&topic, id).await?),
            Call::OpenUrl(url) => Message::new(&self.files.open_url(&url).await?),
            Call::Read(file, range) => {
                let bytes = range.end.saturating_sub(range.start);
                let cost = bytes.clamp(READ_BYTES_MIN, IN_FLIGHT_BYTES_MAX) as u32;
                let _permit = self.in_flight.acquire_many(cost).await;
                let bytes = self.files.read(file, range).await?;
                channel.send(Message::default().with([bytes])).await?;
                // The worker closes the channel when it has the bytes.
                return channel.recv().await.map(drop);
            }
        };
        channel.send(answer).await
    }
}

impl Proxy {
    async fn call_files(&self, call: Call) -> Result<Message, Error> {
        self.link.call("files", Message::new(&call)).await
    }
}

#[async_trait]
impl Files for Proxy {
    async fn open_table(&self, topic: &str, id: TopicId) -> Result<Option<OpenTable>, Error> {
        let call = Call::OpenTable(topic.to_owned(), id);
        self.call_files(call).await?.head()
    }

    async fn open_url(&self, url: &str) -> Result<OpenUrl, Error> {
        self.call_files(Call::OpenUrl(url.to_owned())).await?.head()
    }

    async fn read(&self, file: FileId, range: Range<u64>) -> Result<Bytes, Error> {
        self.call_files(Call::Read(file, range)).await?.into_part()
    }
}
