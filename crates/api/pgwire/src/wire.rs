//! Buffered messages in both directions. Reads and flushes are cancel safe.

use crate::error::{Error, code};
use bytes::{Buf, BytesMut};
use pgwire::messages::Message;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

/// Size limit of a message before the login.
pub(crate) const LOGIN_BYTES_MAX: usize = 10_000;
/// Size limit of a message after the login.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Size limit of a message in PostgreSQL. A larger length means that the client has lost its place.
const PROTOCOL_BYTES_MAX: usize = 1 << 30;
/// Time limit of the TLS handshake, and of the login.
pub(crate) const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);
/// Size at which responses are sent without waiting for `Sync`, and up to which requests are read
/// ahead.
const BUFFER_BYTES: usize = 64 << 10;
/// Longest wait for a client to read the final error message.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
/// Length limit of the text of an error, which can repeat a large value.
const TEXT_CHARS_MAX: usize = 4_000;

/// A connection with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

pub(crate) fn split(stream: Box<dyn Io>) -> (Reader, Writer) {
    let (read, write) = tokio::io::split(stream);
    (
        Reader {
            stream: read,
            buffer: BytesMut::new(),
        },
        Writer {
            stream: write,
            buffer: BytesMut::new(),
        },
    )
}

pub(crate) struct Reader {
    stream: ReadHalf<Box<dyn Io>>,
    buffer: BytesMut,
}

impl Reader {
    /// Returns the type and the body of the next message.
    pub(crate) async fn next(&mut self, bytes_max: usize) -> Result<(u8, BytesMut), Error> {
        loop {
            if let [tag, a, b, c, d, ref rest @ ..] = self.buffer[..] {
                let length = body_length(u32::from_be_bytes([a, b, c, d]), bytes_max)?;
                if rest.len() >= length {
                    self.buffer.advance(5);
                    return Ok((tag, self.buffer.split_to(length)));
                }
            }
            self.fill().await?;
        }
    }

    /// Like [`Self::next`], after the login. It discards a body that is too large, so that the session
    /// can go on, and is therefore not cancel safe.
    pub(crate) async fn request(&mut self) -> Result<(u8, Result<BytesMut, Error>), Error> {
        while self.buffer.len() < 5 {
            self.fill().await?;
        }
        let length = body_length((&self.buffer[1..]).get_u32(), PROTOCOL_BYTES_MAX)?;
        if length <= MESSAGE_BYTES_MAX {
            let (tag, body) = self.next(length).await?;
            return Ok((tag, Ok(body)));
        }
        let tag = self.buffer[0];
        let mut rest = length + 5;
        while rest > self.buffer.len() {
            rest -= self.buffer.len();
            self.buffer.clear();
            self.fill().await?;
        }
        self.buffer.advance(rest);
        let what = match tag {
            b'B' => "the parameters of the statement have",
            crate::message::COPY_DATA => "a part of the data of COPY has",
            _ => "the statement has",
        };
        let message = format!(
            "{what} {length} bytes, and the limit of a message is {MESSAGE_BYTES_MAX}; send the data in smaller parts"
        );
        Ok((tag, Err(Error::new(code::LIMIT_EXCEEDED, message))))
    }

    /// Returns the type of the next message if it has begun to arrive.
    pub(crate) fn next_tag(&self) -> Option<u8> {
        self.buffer.first().copied()
    }

    /// Returns when the client has closed the connection.
    pub(crate) async fn closed(&mut self) -> Error {
        while self.buffer.len() < BUFFER_BYTES {
            if let Err(error) = self.fill().await {
                return error.into();
            }
        }
        std::future::pending().await
    }

    async fn fill(&mut self) -> io::Result<()> {
        self.buffer.reserve(BUFFER_BYTES / 8);
        match self.stream.read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

/// Checks the length field of a message, which counts itself.
pub(crate) fn body_length(field: u32, bytes_max: usize) -> Result<usize, Error> {
    let length = (field as usize)
        .checked_sub(4)
        .filter(|length| *length <= bytes_max);
    length.ok_or_else(|| {
        Error::protocol(&format!(
            "a message has {field} bytes, expected 4 to {bytes_max}"
        ))
    })
}

pub(crate) struct Writer {
    stream: WriteHalf<Box<dyn Io>>,
    buffer: BytesMut,
}

impl Writer {
    pub(crate) fn send(&mut self, message: &impl Message) -> Result<(), Error> {
        let start = self.buffer.len();
        message.encode(&mut self.buffer).map_err(|error| {
            self.buffer.truncate(start);
            Error::new(
                code::LIMIT_EXCEEDED,
                format!("a response can't be encoded: {error}"),
            )
        })
    }

    pub(crate) fn error(&mut self, error: &Error) -> Result<(), Error> {
        self.send(&ErrorResponse::new(fields(
            if error.is_fatal { "FATAL" } else { "ERROR" },
            error.code,
            &error.message,
        )))
    }

    pub(crate) fn warn(&mut self, message: &str) -> Result<(), Error> {
        self.send(&NoticeResponse::new(fields(
            "WARNING",
            code::WARNING,
            message,
        )))
    }

    pub(crate) async fn flush_if_full(&mut self) -> Result<(), Error> {
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush().await
        } else {
            Ok(())
        }
    }

    pub(crate) async fn flush(&mut self) -> Result<(), Error> {
        let was_large = self.buffer.len() > 2 * BUFFER_BYTES;
        self.stream.write_all_buf(&mut self.buffer).await?;
        if was_large {
            self.buffer = BytesMut::new();
        }
        Ok(self.stream.flush().await?)
    }

    /// Ends the connection with an error.
    pub(crate) async fn close(mut self, error: Error) {
        tracing::debug!(%error, "a PostgreSQL connection ends");
        let closing = async {
            self.error(&Error {
                is_fatal: true,
                ..error
            })?;
            self.flush().await?;
            self.stream.shutdown().await.map_err(Error::from)
        };
        // The client may have gone already.
        let _ = tokio::time::timeout(CLOSE_TIME_MAX, closing).await;
    }
}

/// Replaces the zero bytes of a text, because they end a string of the protocol.
pub(crate) fn replace_nul_bytes(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

fn fields(severity: &str, code: &str, message: &str) -> Vec<(u8, String)> {
    let message: String = message.chars().take(TEXT_CHARS_MAX).collect();
    [
        (b'S', severity),
        (b'V', severity),
        (b'C', code),
        (b'M', &message),
    ]
    .map(|(tag, text)| (tag, replace_nul_bytes(text)))
    .into()
}
