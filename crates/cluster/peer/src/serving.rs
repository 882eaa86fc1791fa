//! Server side of one connection that carries calls.

use crate::frames::{self, Frame, QUEUE_MAX};
use crate::{Api, Services, Stream};
use bytes::Buf;
use millstream_runtime::{Pause, Tasks};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, BufReader};
use tokio::sync::{Semaphore, mpsc};

/// Maximum number of calls of one connection that run together. Further ones wait in the socket.
const RUNNING_MAX: usize = 1_024;

/// Answers calls until the connection ends.
pub async fn serve(stream: Stream, services: &Arc<dyn Services>, tasks: &Tasks) {
    let (from, to) = tokio::io::split(stream);
    let (answers, queue) = mpsc::channel(QUEUE_MAX);
    let ended = tokio::select! {
        ended = read(from, answers, services, tasks) => ended,
        ended = frames::write(to, queue) => ended,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "connection of a node ended");
    }
}

async fn read(
    stream: impl AsyncRead + Unpin,
    answers: mpsc::Sender<Frame>,
    services: &Arc<dyn Services>,
    tasks: &Tasks,
) -> io::Result<()> {
    let running = Arc::new(Semaphore::new(RUNNING_MAX));
    let mut stream = BufReader::with_capacity(64 << 10, stream);
    loop {
        let permit = running
            .clone()
            .acquire_owned()
            .await
            .map_err(io::Error::other)?;
        let mut frame = frames::read(&mut stream).await?;
        if frame.len() < frames::HEAD_BYTES_MAX {
            return Err(io::Error::other("a request is shorter than its fields"));
        }
        let id = frame.get_u32();
        let number = frame.get_u16();
        let services = services.clone();
        let answers = answers.clone();
        tasks.spawn_until_stopped("call of a node", async move {
            Pause::NodeCall.sometimes().await;
            let answer = match Api::from_number(number) {
                Some(api) => services.call(api, frame).await,
                None => Err(format!(
                    "call {number} is unknown; the node may have an older version of Millstream"
                )),
            };
            Pause::NodeCall.sometimes().await;
            // If the connection has ended, nobody waits for the answer.
            let _ = answers.send(Frame::response(id, answer)).await;
            drop(permit);
        });
    }
}
