//! Both ends of a query that follows changes in a worker of its own. The node asks for each chunk.

use super::link::Channel;
use super::message::Message;
use crate::node::pool::Workers;
use crate::{Error, Follower, Session};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;

/// Size of a message with lines.
const CHUNK_BYTES: usize = 1 << 20;
/// Size limit of a message, which has at least one whole line.
const CHUNK_BYTES_MAX: usize = 16 << 20;

impl Workers {
    pub(crate) async fn follow(
        self: &Arc<Self>,
        session: &Session,
        query: &str,
        position: Option<&str>,
    ) -> Result<Follower, Error> {
        let slot = session.context().follower_slot()?;
        let worker = self.follower(session).await?;
        let channel = worker
            .link()
            .open("follow", Message::new(&(query, position)));
        let topic = self
            .within_cpu_time(&worker, channel.next())
            .await?
            .head()?;
        let state = (channel, worker, self.clone(), slot);
        let chunks = stream::try_unfold(state, |state| async move {
            let (channel, worker, workers, _) = &state;
            let answer = workers
                .within_cpu_time(worker, channel.ask(Message::default()))
                .await?;
            Ok::<_, Error>(Some((answer.part(0)?, state)))
        });
        Ok(Follower {
            topic,
            chunks: chunks.boxed(),
        })
    }
}

pub(crate) async fn serve(
    session: &Session,
    request: Message,
    channel: &Channel,
) -> Result<(), Error> {
    let (query, position): (String, Option<String>) = request.head()?;
    let mut follower = session.follow(&query, position.as_deref()).await?;
    channel.send(Message::new(&follower.topic)).await?;
    let mut lines = bytes::Bytes::new();
    while channel.recv().await?.is_some() {
        if lines.is_empty() {
            lines = follower.chunks.try_next().await?.unwrap_or_default();
        }
        let beyond = lines
            .iter()
            .skip(CHUNK_BYTES)
            .position(|byte| *byte == b'\n');
        let end = beyond.map_or(lines.len(), |beyond| CHUNK_BYTES + beyond + 1);
        if end > CHUNK_BYTES_MAX {
            return Err(Error::TooComplex {
                what: "a row with a size in bytes of about",
                value: end,
                limit: CHUNK_BYTES_MAX,
            });
        }
        channel
            .send(Message::default().with([lines.split_to(end)]))
            .await?;
    }
    Ok(())
}
