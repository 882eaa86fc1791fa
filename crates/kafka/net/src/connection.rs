//! One connection: reads frames and sends their responses in order. Frames that may overlap are
//! handled together.

use crate::frames::{FrameReader, Timeouts};
use crate::idle::Idle;
use crate::memory::{Memory, SHARED_BYTES};
use crate::metrics::ListenerMetrics;
use crate::pipeline::Pipeline;
use crate::tls;
use crate::wire::{Buffered, Chunks, Wire};
use crate::{Answer, ConnectionContext, Error, Frame, Handler, ListenerConfig, Tls};
use bytes::Bytes;
use millstream_runtime::{ByteStream, Shutdown, Socket};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// Maximum number of frames of one connection that are handled together.
const PIPELINED_MAX: usize = 64;
/// Maximum duration of a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(30);
/// Longest wait for the next request on a connection that the node will not serve.
const DISMISSAL_WAIT_MAX: Duration = Duration::from_secs(1);

/// Stream of a new connection.
pub enum Incoming {
    /// Socket as accepted. A TLS handshake follows if the configuration has TLS.
    Socket(Socket),
    /// Stream after its TLS handshake.
    Encrypted(Box<TlsStream<TcpStream>>),
}

/// A connection with its context. Dropping it updates the metrics and notifies the handler, even
/// after a panic.
pub struct Connection {
    pub context: ConnectionContext,
    pub config: Arc<ListenerConfig>,
    pub handler: Arc<dyn Handler>,
    pub counts: Arc<ListenerMetrics>,
    pub memory: Arc<Memory>,
    pub chunks: Arc<Chunks>,
    pub shutdown: Shutdown,
}

impl Connection {
    /// Serves the connection until it ends.
    pub async fn run(mut self, incoming: Incoming) {
        // Responses are written as a whole, so Nagle's algorithm only adds delay. A failure costs
        // latency, nothing more.
        let ended = match (incoming, self.config.tls.clone()) {
            (Incoming::Socket(Socket::Tcp(mut stream)), None) => {
                let _ = stream.set_nodelay(true);
                let ended = self.serve(&mut stream).await;
                if matches!(ended, Err(Error::Dismissed)) {
                    // A socket with an unread request is reset, and clients then try again. franz-go
                    // takes an orderly end of a new connection for missing TLS, and fails its records.
                    let mut wait = Idle::new(Some(DISMISSAL_WAIT_MAX));
                    let _ = Box::pin(wait.limit(stream.peek(&mut [0]))).await;
                }
                ended
            }
            // The futures are boxed so that connections without TLS do not reserve memory for them.
            (Incoming::Socket(Socket::Tcp(stream)), Some(tls)) => {
                let _ = stream.set_nodelay(true);
                Box::pin(self.handshake_and_serve(stream, &tls)).await
            }
            (Incoming::Socket(Socket::Simulated(stream)), _) => {
                Box::pin(self.serve_buffered(stream)).await
            }
            (Incoming::Encrypted(stream), _) => Box::pin(self.serve_buffered(stream)).await,
        };
        let error = match ended {
            Ok(never) => match never {},
            Err(error) => error,
        };
        self.counts.closed(error.reason());
        let ConnectionContext {
            listener, peer, id, ..
        } = &self.context;
        match &error {
            Error::PeerClosed
            | Error::Idle { .. }
            | Error::Dismissed
            | Error::Stopping
            | Error::Io(_) => {
                tracing::debug!(%listener, %peer, id, %error, "connection closed");
            }
            Error::Address { .. }
            | Error::Bind { .. }
            | Error::FrameLength { .. }
            | Error::SlowFrame { .. }
            | Error::TlsToPlaintext
            | Error::Handshake(_)
            | Error::Certificate { .. }
            | Error::Truncated { .. }
            | Error::Refused(_) => {
                tracing::warn!(%listener, %peer, id, %error, "connection closed");
            }
        }
    }

    async fn handshake_and_serve(
        &mut self,
        stream: TcpStream,
        tls: &Tls,
    ) -> Result<Infallible, Error> {
        let stream = self.handshake(stream, tls).await?;
        if let Some(principal) = tls::principal(stream.get_ref().1.peer_certificates()) {
            self.context.principal = principal.into();
        }
        self.serve_buffered(Box::new(stream)).await
    }

    async fn serve_buffered(&mut self, stream: Box<dyn ByteStream>) -> Result<Infallible, Error> {
        let mut stream = Buffered {
            stream,
            chunks: self.chunks.clone(),
        };
        let ended = self.serve(&mut stream).await;
        stream.close();
        ended
    }

    async fn handshake(&self, stream: TcpStream, tls: &Tls) -> Result<TlsStream<TcpStream>, Error> {
        let limit = self
            .config
            .idle
            .map_or(HANDSHAKE_MAX, |idle| idle.min(HANDSHAKE_MAX));
        let mut idle = Idle::new(Some(limit));
        tokio::select! {
            biased;
            () = self.shutdown.requested() => Err(Error::Stopping),
            agreed = idle.limit(tls.acceptor().accept(stream)) => {
                agreed?.map_err(|error| tls::failed(&error))
            }
        }
    }

    async fn serve<W: Wire>(&self, stream: &mut W) -> Result<Infallible, Error> {
        let mut reader = FrameReader::new(
            self.config.frame_bytes_max,
            self.timeouts(),
            self.memory.clone(),
        );
        let mut sending = Idle::new(self.config.idle);
        let mut stop = pin!(self.shutdown.requested());
        let mut dismissed = self.handler.until_dismissed(&self.context);
        loop {
            reader.limit(self.frame_bytes_max());
            // A shutdown lets the current request finish, but starts no other.
            let frame = tokio::select! {
                biased;
                () = &mut stop => return Err(Error::Stopping),
                () = &mut dismissed => return Err(Error::Dismissed),
                frame = reader.next(stream) => frame?,
            };
            let mut pipeline = self.start_pipeline(frame, &mut reader);
            loop {
                let answers = tokio::select! {
                    biased;
                    answers = pipeline.answers() => answers,
                    () = &mut dismissed => {
                        stream.close();
                        while pipeline.answers().await.is_some() {}
                        return Err(Error::Dismissed);
                    }
                };
                let Some(answers) = answers else { break };
                self.send(stream, &mut sending, answers).await?;
            }
            if let Some(since) = pipeline
                .stalled_since
                .filter(|_| self.handler.may_overlap(&pipeline.frames[0]))
            {
                reader.record_stall(since.elapsed());
            }
            pipeline
                .frames
                .into_iter()
                .for_each(|frame| self.memory.recycle(frame));
        }
    }

    fn timeouts(&self) -> Timeouts {
        Timeouts {
            idle: self.config.idle,
            frame: self.config.frame_wait,
        }
    }

    fn frame_bytes_max(&self) -> usize {
        let unknown = self
            .config
            .unauthenticated_frame_bytes_max
            .filter(|_| !self.context.authentication.is_done());
        unknown
            .unwrap_or(usize::MAX)
            .min(self.config.frame_bytes_max)
    }

    /// Starts handling a frame and the complete buffered frames after it that may overlap with it.
    fn start_pipeline<'a>(&'a self, mut first: Bytes, reader: &mut FrameReader) -> Pipeline<'a> {
        if first.len() <= SHARED_BYTES && self.handler.may_wait(&first) {
            // Many connections spend most of their time in such a request. Copying the frame frees
            // the read buffer for other connections.
            first = Bytes::copy_from_slice(&first);
            reader.release_buffer();
        }
        let mut frames = vec![first];
        if self.handler.may_overlap(&frames[0]) {
            while frames.len() < PIPELINED_MAX
                && let Some(frame) = reader.next_buffered(|frame| self.handler.may_overlap(frame))
            {
                frames.push(frame);
            }
        }
        let last = frames.len() - 1;
        let futures = frames.iter().enumerate().map(|(at, bytes)| {
            self.counts.frames.inc();
            self.counts.bytes_in.add(bytes.len() as u64 + 4);
            self.handler.handle(
                &self.context,
                Frame {
                    bytes: bytes.clone(),
                    more: at < last,
                },
            )
        });
        Pipeline::new(futures.collect(), frames)
    }

    async fn send<W: Wire>(
        &self,
        stream: &mut W,
        idle: &mut Idle,
        answers: Vec<Answer>,
    ) -> Result<(), Error> {
        let mut parts = Vec::new();
        for answer in answers {
            match answer {
                Answer::Reply(mut reply) if parts.is_empty() => {
                    std::mem::swap(&mut parts, &mut reply)
                }
                Answer::Reply(reply) => parts.extend(reply),
                Answer::NoReply => {}
                Answer::Last(reply, reason) => {
                    parts.extend(reply);
                    stream.send(&mut parts, idle, &self.counts).await?;
                    return Err(Error::Refused(reason));
                }
                Answer::Close(reason) => {
                    stream.send(&mut parts, idle, &self.counts).await?;
                    return Err(Error::Refused(reason));
                }
            }
        }
        stream.send(&mut parts, idle, &self.counts).await
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.counts.open.add(-1);
        self.handler.closed(&self.context);
    }
}
