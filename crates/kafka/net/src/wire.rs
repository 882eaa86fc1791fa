//! Streams for frames and responses: a TCP socket, or TLS over one.

use crate::idle::Idle;
use crate::low_water;
use crate::metrics::ListenerMetrics;
use crate::send::Sender;
use crate::{Error, Part};
use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use millstream_runtime::{ByteStream, FileRange};
use parking_lot::Mutex;
use std::io::IoSlice;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::net::TcpStream;

/// Stream that frames are read from.
pub trait Source: AsyncRead + Unpin {
    /// Makes the stream readable only when `bytes` bytes have arrived or its receive buffer is
    /// full. Returns whether the stream supports this.
    fn set_low_water(&self, _bytes: usize) -> bool {
        false
    }

    /// Reads available bytes below the low-water mark into the free space of the buffer. Returns
    /// the number of bytes read. The result is also 0 at the end of the stream and after an error,
    /// which the next read reports.
    fn read_available(&self, _buffer: &mut BytesMut) -> usize {
        0
    }
}

/// A connected stream.
pub trait Wire: Source + Send {
    /// Sends all parts in order. After an error, or when this future was dropped early, the stream
    /// is out of sync.
    fn send(
        &mut self,
        parts: &mut Vec<Part>,
        idle: &mut Idle,
        counts: &ListenerMetrics,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Tells the peer that no more responses follow, if the socket accepts that immediately.
    fn close(&mut self);
}

impl Source for TcpStream {
    fn set_low_water(&self, bytes: usize) -> bool {
        millstream_os::set_low_water(self, bytes)
    }

    fn read_available(&self, buffer: &mut BytesMut) -> usize {
        low_water::read(self, buffer)
    }
}

impl Wire for TcpStream {
    fn close(&mut self) {
        let _ = self.shutdown().now_or_never();
    }

    async fn send(
        &mut self,
        parts: &mut Vec<Part>,
        idle: &mut Idle,
        counts: &ListenerMetrics,
    ) -> Result<(), Error> {
        Sender {
            stream: self,
            idle,
            counts,
        }
        .send(parts)
        .await
    }
}

/// Number of file bytes that are read, encrypted and sent at a time. This is the buffer limit of
/// the TLS library.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of slices in one write.
const SLICES_MAX: usize = 64;

/// Number of pooled buffers per listener. A connection uses one while it sends a file.
const CHUNKS_MAX: usize = 8;

/// Pool of buffers of [`CHUNK_BYTES`].
#[derive(Debug, Default)]
pub struct Chunks(Mutex<Vec<Vec<u8>>>);

impl Chunks {
    fn take(&self) -> Vec<u8> {
        self.0.lock().pop().unwrap_or_else(|| vec![0; CHUNK_BYTES])
    }

    fn recycle(&self, buffer: Vec<u8>) {
        let mut buffers = self.0.lock();
        if buffers.len() < CHUNKS_MAX {
            buffers.push(buffer);
        }
    }
}

/// TLS or a simulated socket. File ranges are sent through a pooled buffer.
pub struct Buffered {
    pub stream: Box<dyn ByteStream>,
    pub chunks: Arc<Chunks>,
}

impl AsyncRead for Buffered {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<std::io::Result<()>> {
        std::pin::Pin::new(&mut *self.stream).poll_read(context, buffer)
    }
}

impl Buffered {
    /// Sends `before` and then the file range in chunks. The response header shares a TLS record
    /// with the first bytes of the file.
    async fn file(
        &mut self,
        before: &mut Vec<Bytes>,
        range: &FileRange,
        ways: Accounting<'_>,
    ) -> Result<(), Error> {
        let Accounting { idle, counts } = ways;
        let mut buffer = self.chunks.take();
        let mut position = range.position;
        let end = range.position + range.len as u64;
        while position < end {
            let len = usize::try_from(end - position)
                .unwrap_or(usize::MAX)
                .min(CHUNK_BYTES);
            let read;
            let chunk = match read_cached(range, position, &mut buffer[..len]) {
                Some(chunk) => chunk,
                None => {
                    read = range.file.read_at(position, len).await?;
                    &read[..]
                }
            };
            if chunk.is_empty() {
                return Err(Error::Truncated { position });
            }
            self.bytes(
                before.iter().map(|bytes| &bytes[..]).chain([chunk]),
                Accounting {
                    idle: &mut *idle,
                    counts,
                },
            )
            .await?;
            before.clear();
            counts.file_read.add(chunk.len() as u64);
            position += chunk.len() as u64;
            // Yields now and then: with a fast peer, a large response would otherwise occupy this
            // thread until its end.
            tokio::task::consume_budget().await;
        }
        self.chunks.recycle(buffer);
        Ok(())
    }

    async fn bytes<'a>(
        &mut self,
        parts: impl Iterator<Item = &'a [u8]>,
        ways: Accounting<'_>,
    ) -> Result<(), Error> {
        let mut slices: Vec<IoSlice<'_>> = parts.map(IoSlice::new).collect();
        let mut rest = &mut slices[..];
        // Removes leading empty slices.
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let some = rest.len().min(SLICES_MAX);
            let sent = ways
                .idle
                .limit(self.stream.write_vectored(&rest[..some]))
                .await??;
            if sent == 0 {
                return Err(Error::PeerClosed);
            }
            ways.counts.bytes_out.add(sent as u64);
            IoSlice::advance_slices(&mut rest, sent);
        }
        Ok(())
    }
}

struct Accounting<'a> {
    idle: &'a mut Idle,
    counts: &'a ListenerMetrics,
}

/// The low-water mark does not apply to TLS, which delivers bytes record by record.
impl Source for Buffered {}

impl Wire for Buffered {
    fn close(&mut self) {
        let _ = self.stream.shutdown().now_or_never();
    }

    async fn send(
        &mut self,
        parts: &mut Vec<Part>,
        idle: &mut Idle,
        counts: &ListenerMetrics,
    ) -> Result<(), Error> {
        let mut bytes = Vec::new();
        for part in parts.iter() {
            match part {
                Part::Bytes(part) => bytes.push(part.clone()),
                Part::File(range) => {
                    self.file(
                        &mut bytes,
                        range,
                        Accounting {
                            idle: &mut *idle,
                            counts,
                        },
                    )
                    .await?
                }
            }
        }
        self.bytes(
            bytes.iter().map(|bytes| &bytes[..]),
            Accounting {
                idle: &mut *idle,
                counts,
            },
        )
        .await?;
        // The TLS library buffers what the socket did not accept.
        idle.limit(self.stream.flush()).await??;
        Ok(())
    }
}

/// Returns the bytes of the file range from `position` that are in the page cache, up to the size
/// of the buffer. Returns `None` if they must be read from disk, which would block this thread.
fn read_cached<'a>(range: &FileRange, position: u64, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
    let file = range.file.fd()?;
    match millstream_os::read_cached(file, position, buffer) {
        Ok(0) | Err(_) => None,
        Ok(len) => Some(&buffer[..len]),
    }
}
