//! Client side of one connection that carries calls. Requests do not wait for each other, and
//! responses come in any order.

use crate::frames::{self, Frame, QUEUE_MAX};
use crate::{Api, Error, Stream};
use bytes::{Buf, Bytes};
use millstream_runtime::Tasks;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::io::{AsyncRead, BufReader};
use tokio::sync::{mpsc, oneshot};

type Answer = oneshot::Sender<Result<Bytes, Error>>;

/// A connection for calls. It closes when the last handle is dropped.
pub struct Connection {
    address: String,
    next_id: AtomicU32,
    requests: mpsc::Sender<Frame>,
    pending: Arc<PendingCalls>,
}

/// Calls without a response, or `None` after the connection has ended.
struct PendingCalls(Mutex<Option<HashMap<u32, Answer>>>);

impl Connection {
    pub fn start(stream: Stream, address: &str, tasks: &Tasks) -> Arc<Self> {
        let (requests, queue) = mpsc::channel(QUEUE_MAX);
        let pending = Arc::new(PendingCalls(Mutex::new(Some(HashMap::new()))));
        let ends = ConnectionGuard {
            pending: pending.clone(),
            address: address.to_owned(),
        };
        tasks.spawn_until_stopped("calls to a node", async move {
            let (from, to) = tokio::io::split(stream);
            let ended = tokio::select! {
                ended = ends.pending.read(from) => ended,
                ended = frames::write(to, queue) => ended,
            };
            if let Err(error) = ended {
                tracing::debug!(address = ends.address, %error, "connection to a node ended");
            }
        });
        Arc::new(Self {
            address: address.to_owned(),
            next_id: AtomicU32::new(0),
            requests,
            pending,
        })
    }

    pub fn is_open(&self) -> bool {
        self.pending.0.lock().is_some()
    }

    pub async fn call(&self, api: Api, body: Bytes) -> Result<Bytes, Error> {
        let ended = || Error::Unreachable {
            address: self.address.clone(),
            reason: "the connection has ended".to_owned(),
        };
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        self.pending
            .0
            .lock()
            .as_mut()
            .ok_or_else(ended)?
            .insert(id, answer);
        let _forget = PendingCallGuard {
            id,
            pending: &self.pending,
        };
        self.requests
            .send(Frame::request(id, api as u16, body))
            .await
            .map_err(|_| ended())?;
        answered.await.unwrap_or_else(|_| Err(lost(&self.address)))
    }
}

fn lost(address: &str) -> Error {
    Error::Lost {
        address: address.to_owned(),
        reason: "the connection ended before the response".to_owned(),
    }
}

/// Removes a call that its caller no longer waits for.
struct PendingCallGuard<'a> {
    id: u32,
    pending: &'a PendingCalls,
}

impl Drop for PendingCallGuard<'_> {
    fn drop(&mut self) {
        if let Some(pending) = self.pending.0.lock().as_mut() {
            pending.remove(&self.id);
        }
    }
}

/// Fails the open calls when the task of the connection ends for any reason.
struct ConnectionGuard {
    pending: Arc<PendingCalls>,
    address: String,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let pending = self.pending.0.lock().take();
        for answer in pending.into_iter().flatten().map(|(_, answer)| answer) {
            let _ = answer.send(Err(lost(&self.address)));
        }
    }
}

impl PendingCalls {
    async fn read(&self, stream: impl AsyncRead + Unpin) -> io::Result<()> {
        let mut stream = BufReader::with_capacity(64 << 10, stream);
        loop {
            let mut frame = frames::read(&mut stream).await?;
            if frame.len() < 5 {
                return Err(io::Error::other("a response is shorter than its fields"));
            }
            let id = frame.get_u32();
            let status = frame.get_u8();
            let answer = self
                .0
                .lock()
                .as_mut()
                .and_then(|pending| pending.remove(&id));
            // Without an entry, the caller has given up.
            if let Some(answer) = answer {
                let _ = answer.send(match status {
                    0 => Ok(frame),
                    _ => Err(Error::Failed(String::from_utf8_lossy(&frame).into_owned())),
                });
            }
        }
    }
}
