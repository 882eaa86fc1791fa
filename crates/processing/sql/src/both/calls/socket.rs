//! The halves of the socket between a node and a worker. A stream of tokio always watches for room to
//! write, so each read of the other side would wake its thread in vain.

use std::io::{self, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::AsyncWrite;
use tokio::net::unix::pipe::{Receiver, Sender};

pub(super) struct Writer {
    socket: UnixStream,
    /// The same socket with a watch for room, from a full buffer until the next flush.
    watched: Option<Sender>,
}

/// Splits a socket that does not block.
pub(super) fn split(socket: UnixStream) -> io::Result<(Receiver, Writer)> {
    let reader = Receiver::from_owned_fd_unchecked(socket.try_clone()?.into())?;
    let writer = Writer {
        socket,
        watched: None,
    };
    Ok((reader, writer))
}

impl AsyncWrite for Writer {
    fn poll_write(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { socket, watched } = self.get_mut();
        let watched = match watched {
            Some(watched) => watched,
            None => match socket.write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    watched.insert(Sender::from_owned_fd_unchecked(socket.try_clone()?.into())?)
                }
                written => return Poll::Ready(written),
            },
        };
        Pin::new(watched).poll_write(task, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().watched = None;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(task)
    }
}
