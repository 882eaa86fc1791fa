//! Channels over the socket between a node and a worker. Each has its own flow control, so a slow
//! reader of one holds up no other.
//!
//! ```text
//! frame   kind:u8 channel:u64 count:u32 (length:u32 part)* length:u32 JSON
//! ```

use super::message::{Message, malformed};
use crate::Error;
use bytes::{BufMut, Bytes};
use millstream_runtime::Publish;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter};
use tokio::sync::{Mutex as AsyncMutex, Notify, Semaphore, mpsc, watch};

/// Bytes of a channel that may be sent and not yet read. A larger message travels alone.
const WINDOW_BYTES: usize = 2 << 20;
/// A reader returns credit in amounts of at least this size.
const CREDIT_BYTES_MIN: usize = WINDOW_BYTES / 4;
/// Least cost of a message, which limits the number of messages in a window.
const COST_BYTES_MIN: usize = 4 << 10;
/// Size limit of a message to the node.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Size limit of the text of an error, which can quote a huge value.
const ERROR_BYTES_MAX: usize = 32 << 10;
const BUFFER_BYTES: usize = 64 << 10;

/// Opens a channel. The last part is the name of the call.
const OPEN: u8 = 0;
const DATA: u8 = 1;
const CREDIT: u8 = 2;
/// Closes a channel in both directions, with an optional error.
const CLOSE: u8 = 3;

/// An end of a link. Its value is the parity of the channels that it opens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Node = 0,
    Worker = 1,
}

/// One end of the connection between a node and a worker.
#[derive(Clone)]
pub(crate) struct Link(Arc<Shared>);

struct Shared {
    side: Side,
    state: Mutex<State>,
    has_frames: Notify,
    has_written: Notify,
}

#[derive(Default)]
struct State {
    opened: u64,
    channels: HashMap<u64, Inlet>,
    /// Frames to write. The windows of the channels limit them.
    frames: Vec<(u8, u64, Message)>,
    failure: Option<Error>,
}

/// The link's handle to a channel. Dropping it closes the channel.
struct Inlet {
    messages: mpsc::Sender<Message>,
    credit: Arc<Semaphore>,
    failure: watch::Sender<Option<Error>>,
}

/// Messages of one call in both directions. Dropping it cancels the other side's handler.
pub(crate) struct Channel {
    link: Link,
    id: u64,
    /// Received messages, and the credit that was not yet returned.
    messages: AsyncMutex<(mpsc::Receiver<Message>, usize)>,
    credit: Arc<Semaphore>,
    failure: watch::Receiver<Option<Error>>,
}

impl Link {
    pub(crate) fn new(side: Side) -> Self {
        Self(Arc::new(Shared {
            side,
            state: Mutex::default(),
            has_frames: Notify::new(),
            has_written: Notify::new(),
        }))
    }

    /// Starts the other side's handler of the call `name`.
    pub(crate) fn open(&self, name: &'static str, request: Message) -> Channel {
        let id = {
            let mut state = self.0.state.lock();
            state.opened += 1;
            state.opened * 2 + self.0.side as u64
        };
        let channel = self.add(id);
        match self.check_size(&request) {
            Ok(()) => self.push(OPEN, id, request.with([Bytes::from(name)])),
            Err(error) => drop(self.remove(id, Some(error))),
        }
        channel
    }

    /// Makes a call that has one answer.
    pub(crate) async fn call(
        &self,
        name: &'static str,
        request: Message,
    ) -> Result<Message, Error> {
        self.open(name, request).next().await
    }

    /// Returns the number of calls that this side has made.
    pub(crate) fn calls(&self) -> u64 {
        self.0.state.lock().opened
    }

    /// Waits until this side has written a frame since the last such wait.
    pub(crate) async fn written(&self) {
        self.0.has_written.notified().await;
    }

    pub(crate) fn failure(&self) -> Option<Error> {
        self.0.state.lock().failure.clone()
    }

    /// Fails all present and future channels. The first error stays.
    pub(crate) fn fail(&self, error: Error) {
        let mut state = self.0.state.lock();
        state.frames.clear();
        for (_, inlet) in state.channels.drain() {
            inlet.failure.publish(Some(error.clone()));
        }
        state.failure.get_or_insert(error);
    }

    /// Moves frames until the socket closes or fails. `accept` gets the calls of the other side.
    pub(crate) async fn run(&self, socket: UnixStream, accept: impl Fn(String, Message, Channel)) {
        let Ok((reader, writer)) = super::socket::split(socket) else {
            return;
        };
        tokio::select! {
            _ = self.read(BufReader::with_capacity(BUFFER_BYTES, reader), accept) => {}
            _ = self.write(BufWriter::with_capacity(BUFFER_BYTES, writer)) => {}
        }
    }

    async fn read(
        &self,
        mut socket: impl AsyncRead + Unpin,
        accept: impl Fn(String, Message, Channel),
    ) -> io::Result<()> {
        loop {
            let kind = socket.read_u8().await?;
            let id = socket.read_u64().await?;
            let mut message = Message::default();
            for _ in 0..socket.read_u32().await? {
                message.parts.push(read_part(&mut socket).await?);
            }
            message.json = read_part(&mut socket).await?;
            if kind == OPEN {
                let name = message.parts.pop().unwrap_or_default();
                accept(String::from_utf8_lossy(&name).into(), message, self.add(id));
            } else {
                self.deliver(kind, id, message).map_err(io::Error::other)?;
            }
        }
    }

    fn deliver(&self, kind: u8, id: u64, message: Message) -> Result<(), Error> {
        if kind == CLOSE {
            self.remove(id, message.head()?);
        } else if let Some(inlet) = self.0.state.lock().channels.get(&id) {
            match kind {
                CREDIT => inlet.credit.add_permits(message.head()?),
                _ => inlet.messages.try_send(message).map_err(malformed)?,
            }
        }
        Ok(())
    }

    async fn write(&self, mut socket: impl AsyncWrite + Unpin) -> io::Result<()> {
        loop {
            self.0.has_frames.notified().await;
            let frames = std::mem::take(&mut self.0.state.lock().frames);
            for (kind, id, message) in frames {
                socket.write_u8(kind).await?;
                socket.write_u64(id).await?;
                socket.write_u32(message.parts.len() as u32).await?;
                for part in message.parts.into_iter().chain([message.json]) {
                    let length = u32::try_from(part.len()).map_err(io::Error::other)?;
                    socket.write_u32(length).await?;
                    socket.write_all(&part).await?;
                }
            }
            socket.flush().await?;
            self.0.has_written.notify_one();
        }
    }

    fn push(&self, kind: u8, id: u64, message: Message) {
        let mut state = self.0.state.lock();
        if state.failure.is_none() {
            state.frames.push((kind, id, message));
        }
        drop(state);
        self.0.has_frames.notify_one();
    }

    fn add(&self, id: u64) -> Channel {
        let (sender, receiver) = mpsc::channel(WINDOW_BYTES / COST_BYTES_MIN);
        let mut state = self.0.state.lock();
        let inlet = Inlet {
            messages: sender,
            credit: Arc::new(Semaphore::new(WINDOW_BYTES)),
            failure: watch::Sender::new(state.failure.clone()),
        };
        let channel = Channel {
            link: self.clone(),
            id,
            messages: AsyncMutex::new((receiver, 0)),
            credit: inlet.credit.clone(),
            failure: inlet.failure.subscribe(),
        };
        if state.failure.is_none() {
            state.channels.insert(id, inlet);
        }
        channel
    }

    /// Closes this side of a channel. Returns `None` if it was closed before.
    fn remove(&self, id: u64, failure: Option<Error>) -> Option<Inlet> {
        let inlet = self.0.state.lock().channels.remove(&id)?;
        inlet.failure.publish(failure);
        Some(inlet)
    }

    fn check_size(&self, message: &Message) -> Result<(), Error> {
        if self.0.side == Side::Node || message.bytes() <= MESSAGE_BYTES_MAX {
            return Ok(());
        }
        Err(Error::TooComplex {
            what: "a batch with a size in bytes of",
            value: message.bytes(),
            limit: MESSAGE_BYTES_MAX,
        })
    }
}

impl Channel {
    /// Returns the number by which both sides know the channel.
    pub(crate) const fn id(&self) -> u64 {
        self.id
    }

    /// Sends a message once the other side has read enough of the earlier ones.
    pub(crate) async fn send(&self, message: Message) -> Result<(), Error> {
        self.link.check_size(&message)?;
        let credit = self.credit.acquire_many(cost(&message) as u32).await;
        credit.map_err(|_| self.closed_error())?.forget();
        self.link.push(DATA, self.id, message);
        Ok(())
    }

    /// Returns the next message, or `None` after the other side has finished. Cancel-safe.
    pub(crate) async fn recv(&self) -> Result<Option<Message>, Error> {
        let mut guard = self.messages.lock().await;
        let (messages, owed) = &mut *guard;
        let Some(message) = messages.recv().await else {
            return self.failure.borrow().clone().map_or(Ok(None), Err);
        };
        *owed += cost(&message);
        if *owed >= CREDIT_BYTES_MIN && !self.credit.is_closed() {
            self.link
                .push(CREDIT, self.id, Message::new(&std::mem::take(owed)));
        }
        Ok(Some(message))
    }

    /// Returns the next message, which must exist.
    pub(crate) async fn next(&self) -> Result<Message, Error> {
        self.recv().await?.ok_or_else(|| self.closed_error())
    }

    /// Sends a message and returns the answer.
    pub(crate) async fn ask(&self, message: Message) -> Result<Message, Error> {
        self.send(message).await?;
        self.next().await
    }

    /// Returns a function that tells whether either side has closed the channel.
    pub(crate) fn watch_closed(&self) -> impl Fn() -> bool + Send + use<> {
        let credit = self.credit.clone();
        move || credit.is_closed()
    }

    /// Runs the handler of a call until the caller goes away, and reports its error.
    pub(crate) async fn serve(&self, handler: impl Future<Output = Result<(), Error>>) {
        let mut failure = self.failure.clone();
        tokio::select! {
            biased;
            result = handler => self.close(result.err().map(shorten)),
            _ = failure.changed() => {}
        }
    }

    fn close(&self, failure: Option<Error>) {
        if self.link.remove(self.id, None).is_some() {
            self.link.push(CLOSE, self.id, Message::new(&failure));
        }
    }

    /// Returns a future that ends when the other end has failed or is gone.
    pub(crate) fn failed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut failure = self.failure.clone();
        async move { drop(failure.wait_for(Option::is_some).await) }
    }

    /// Returns when either side has closed the channel.
    pub(crate) async fn closed(&self) {
        drop(self.failure.clone().changed().await);
    }

    pub(crate) fn closed_error(&self) -> Error {
        let failure = self.failure.borrow().clone();
        failure.unwrap_or_else(|| Error::Aborted {
            reason: "a call between the node and its SQL worker ended early".to_owned(),
        })
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.close(std::thread::panicking().then(|| Error::Internal {
            reason: "the computation panicked".to_owned(),
        }));
    }
}

impl Drop for Inlet {
    fn drop(&mut self) {
        self.credit.close();
    }
}

fn cost(message: &Message) -> usize {
    message
        .bytes()
        .clamp(COST_BYTES_MIN, WINDOW_BYTES - CREDIT_BYTES_MIN)
}

fn shorten(error: Error) -> Error {
    let text = error.to_string();
    if text.len() <= ERROR_BYTES_MAX {
        return error;
    }
    Error::Service {
        kind: error.kind(),
        message: format!("{}...", &text[..text.floor_char_boundary(ERROR_BYTES_MAX)]),
    }
}

async fn read_part(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let length = socket.read_u32().await? as usize;
    let mut part = Vec::<u8>::with_capacity(length).limit(length);
    while part.has_remaining_mut() {
        if socket.read_buf(&mut part).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(part.into_inner().into())
}
