//! Sends responses to a socket: bytes with vectored writes, file ranges with `sendfile`.
//!
//! ```text
//! bytes             one sendmsg for up to 64 parts; MSG_MORE if a file follows, so header and records share packets
//! file, cached      sendfile, page cache -> socket
//! file, not cached  read by the disk pool, then sent as bytes: sendfile would block this thread on the disk
//! file, <= 8 KiB    read from the page cache, then sent as bytes: one copy is cheaper than two more system calls
//! ```

use crate::idle::Idle;
use crate::metrics::ListenerMetrics;
use crate::{Error, Part};
use bytes::Bytes;
use millstream_runtime::FileRange;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{SendAncillaryBuffer, SendFlags};
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Maximum number of parts in one vectored write.
const IOVECS_MAX: usize = 64;
/// Number of file bytes sent before the page cache is checked again.
const FILE_CHUNK_BYTES: usize = 1 << 20;
/// Size up to which reading a file range is cheaper than `sendfile`.
const SMALL_FILE_BYTES: usize = 8 << 10;

/// Writes responses to one socket.
pub struct Sender<'a> {
    pub stream: &'a TcpStream,
    pub idle: &'a mut Idle,
    pub counts: &'a ListenerMetrics,
}

impl Sender<'_> {
    /// Sends all parts in order. After an error, or when this future was dropped early, the stream
    /// is out of sync.
    pub async fn send(&mut self, parts: &mut Vec<Part>) -> Result<(), Error> {
        self.read_small_files(parts).await?;
        let mut rest = parts.as_slice();
        while let Some(first) = rest.first() {
            match first {
                Part::File(range) => {
                    self.file(range).await?;
                    rest = &rest[1..];
                }
                Part::Bytes(_) => {
                    let run = rest.iter().position(|part| matches!(part, Part::File(_)));
                    let (bytes, others) = rest.split_at(run.unwrap_or(rest.len()));
                    self.bytes(bytes, !others.is_empty()).await?;
                    rest = others;
                }
            }
        }
        Ok(())
    }

    async fn read_small_files(&self, parts: &mut [Part]) -> Result<(), Error> {
        for part in parts {
            if let Part::File(range) = part
                && range.len <= SMALL_FILE_BYTES
            {
                let content = read_chunk(range, range.position, range.len).await?;
                self.counts.file_read.add(content.len() as u64);
                *part = Part::Bytes(content);
            }
        }
        Ok(())
    }

    /// Sends parts that are all bytes.
    async fn bytes(&mut self, parts: &[Part], more_follows: bool) -> Result<(), Error> {
        let flags = millstream_os::send_flags(more_follows);
        // Index of the first part that is not fully sent, and the number of its bytes already sent.
        let mut index = 0;
        let mut sent_of_first = 0;
        while index < parts.len() {
            let stream = self.stream;
            let len = unsent(&parts[index..], sent_of_first);
            let mut sent = self
                .when_writable(len, || {
                    send_vectored(stream, &parts[index..], sent_of_first, flags)
                })
                .await?;
            self.counts.bytes_out.add(sent as u64);
            while index < parts.len() && sent >= parts[index].len() - sent_of_first {
                sent -= parts[index].len() - sent_of_first;
                (index, sent_of_first) = (index + 1, 0);
            }
            sent_of_first += sent;
        }
        Ok(())
    }

    async fn file(&mut self, range: &FileRange) -> Result<(), Error> {
        let mut position = range.position;
        let end = range.position + range.len as u64;
        while position < end {
            let chunk = usize::try_from(end - position)
                .unwrap_or(usize::MAX)
                .min(FILE_CHUNK_BYTES);
            if range
                .file
                .fd()
                .is_some_and(|file| is_cached(file, position, chunk))
            {
                self.file_cached(range, position, chunk).await?;
                self.counts.file_sent.add(chunk as u64);
            } else {
                let content = read_chunk(range, position, chunk).await?;
                self.bytes(&[Part::Bytes(content)], position + (chunk as u64) < end)
                    .await?;
                self.counts.file_read.add(chunk as u64);
            }
            position += chunk as u64;
            // Yields now and then: with a fast peer, a large response would otherwise occupy this
            // thread until its end.
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    async fn file_cached(
        &mut self,
        range: &FileRange,
        position: u64,
        len: usize,
    ) -> Result<(), Error> {
        let mut done = 0;
        let stream = self.stream;
        while done < len {
            let at = position + done as u64;
            let sent = self.when_writable(len - done, || {
                let file = range.file.fd().ok_or(io::ErrorKind::Unsupported)?;
                millstream_os::send_file(stream, file, at, len - done)
            });
            let sent = sent.await?;
            if sent == 0 {
                return Err(Error::Truncated {
                    position: position + done as u64,
                });
            }
            self.counts.bytes_out.add(sent as u64);
            done += sent;
        }
        Ok(())
    }

    /// Runs `write`, which sends up to `len` bytes, as soon as the socket is writable, and returns
    /// the number of bytes sent. Fails after the idle timeout.
    ///
    /// A short write has usually filled the socket. Polling the socket then is cheaper than another
    /// attempt: a refused `sendfile` has already looked up 64 KiB of pages, and with little free
    /// space it sends little.
    async fn when_writable(
        &mut self,
        len: usize,
        mut write: impl FnMut() -> io::Result<usize>,
    ) -> Result<usize, Error> {
        loop {
            let mut sent = 0;
            let stream = self.stream;
            let tried = stream.try_io(Interest::WRITABLE, || {
                sent = write()?;
                // WouldBlock makes tokio clear the readiness, so that the next write waits.
                if (1..len).contains(&sent) && !has_room(stream) {
                    Err(io::ErrorKind::WouldBlock.into())
                } else {
                    Ok(())
                }
            });
            match tried {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && sent == 0 => {
                    self.idle.limit(stream.writable()).await??;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error.into()),
                _ => return Ok(sent),
            }
        }
    }
}

/// Returns whether the socket is writable.
fn has_room(stream: &TcpStream) -> bool {
    let mut socket = [PollFd::new(stream, PollFlags::OUT)];
    // If polling fails, the next write reports the error.
    poll(&mut socket, Some(&Timespec::default())).map_or(true, |ready| ready > 0)
}

/// Returns the number of bytes in one vectored write.
fn unsent(parts: &[Part], sent_of_first: usize) -> usize {
    parts.iter().take(IOVECS_MAX).map(Part::len).sum::<usize>() - sent_of_first
}

fn send_vectored(
    stream: &TcpStream,
    parts: &[Part],
    sent_of_first: usize,
    flags: SendFlags,
) -> io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); IOVECS_MAX];
    let mut used = 0;
    for (slice, part) in slices.iter_mut().zip(parts) {
        if let Part::Bytes(bytes) = part {
            *slice = IoSlice::new(if used == 0 {
                &bytes[sent_of_first..]
            } else {
                bytes
            });
            used += 1;
        }
    }
    Ok(rustix::net::sendmsg(
        stream,
        &slices[..used],
        &mut SendAncillaryBuffer::default(),
        flags,
    )?)
}

async fn read_chunk(range: &FileRange, position: u64, len: usize) -> Result<Bytes, Error> {
    let content = range.file.read_at(position, len).await?;
    if content.len() < len {
        return Err(Error::Truncated {
            position: position + content.len() as u64,
        });
    }
    Ok(content)
}

/// Returns whether the first and last byte are in the page cache. Read-ahead fills it in order, so
/// this guess is cheap and usually right. If the file system cannot tell (mostly tmpfs), the range
/// counts as cached.
fn is_cached(file: BorrowedFd<'_>, position: u64, len: usize) -> bool {
    let probe = |at: u64| {
        let read = millstream_os::read_cached(file, at, &mut [0]);
        !read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    };
    probe(position) && probe(position + len as u64 - 1)
}
