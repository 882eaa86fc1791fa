//! Frames of calls.
//!
//! ```text
//! request   length:u32 id:u32 api:u16 body        length counts the bytes after it
//! response  length:u32 id:u32 status:u8 body      status 0: the answer, 1: an error text
//! ```

use bytes::{BufMut, Bytes, BytesMut};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::mpsc;

/// Maximum length of a frame. A body this large is an error of the caller, which must send it in
/// parts.
pub const FRAME_BYTES_MAX: usize = 64 << 20;
/// Maximum length of the fields before a body.
pub const HEAD_BYTES_MAX: usize = 6;
/// Number of frames that wait for the socket.
pub const QUEUE_MAX: usize = 1_024;

/// A frame to send: its fields before the body, and the body.
pub struct Frame {
    head: BytesMut,
    body: Bytes,
}

impl Frame {
    pub fn request(id: u32, api: u16, body: Bytes) -> Self {
        let mut head = BytesMut::with_capacity(10);
        head.put_u32(length(6, &body));
        head.put_u32(id);
        head.put_u16(api);
        Self { head, body }
    }

    pub fn response(id: u32, answer: Result<Bytes, String>) -> Self {
        let (status, body) = match answer {
            Ok(body) if body.len() <= FRAME_BYTES_MAX - HEAD_BYTES_MAX => (0, body),
            Ok(body) => (
                1,
                format!(
                    "the answer has {} bytes, more than the {FRAME_BYTES_MAX} of a frame",
                    body.len()
                )
                .into(),
            ),
            Err(error) => (1, error.into()),
        };
        let mut head = BytesMut::with_capacity(9);
        head.put_u32(length(5, &body));
        head.put_u32(id);
        head.put_u8(status);
        Self { head, body }
    }
}

fn length(fields: usize, body: &Bytes) -> u32 {
    u32::try_from(fields + body.len()).unwrap_or(u32::MAX)
}

/// Sends the frames of the queue until it is closed. Frames that wait together share a write.
pub async fn write(
    stream: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Frame>,
) -> io::Result<()> {
    let mut stream = BufWriter::with_capacity(64 << 10, stream);
    while let Some(frame) = queue.recv().await {
        send(&mut stream, &frame).await?;
        while let Ok(frame) = queue.try_recv() {
            send(&mut stream, &frame).await?;
        }
        stream.flush().await?;
    }
    stream.shutdown().await
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> io::Result<()> {
    stream.write_all(&frame.head).await?;
    stream.write_all(&frame.body).await
}

/// Reads one frame without its length.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let len = usize::try_from(stream.read_u32().await?).map_err(io::Error::other)?;
    if len > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!(
            "a frame of {len} bytes was announced; at most {FRAME_BYTES_MAX} are allowed"
        )));
    }
    let mut frame = BytesMut::with_capacity(len);
    while frame.len() < len {
        let rest = len - frame.len();
        if (&mut *stream)
            .take(rest as u64)
            .read_buf(&mut frame)
            .await?
            == 0
        {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(frame.freeze())
}
