//! Sockets of the operating system, or those of the current [`crate::SimProcess`].

use crate::current_process;
use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};

pub trait ByteStream: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> ByteStream for T {}

/// A connected socket. A simulated one has no options, `sendfile` or TLS.
#[derive(Debug)]
pub enum Socket {
    Tcp(TcpStream),
    Simulated(Box<dyn ByteStream>),
}

impl Socket {
    /// Connects to `address` (`HOST:PORT`).
    ///
    /// # Errors
    /// Returns the operating system's error.
    pub async fn connect(address: &str) -> io::Result<Self> {
        match current_process() {
            Some(process) => process.connect(address).await,
            None => TcpStream::connect(address).await.map(Self::Tcp),
        }
    }

    fn stream(self: Pin<&mut Self>) -> Pin<&mut dyn ByteStream> {
        let stream: &mut dyn ByteStream = match self.get_mut() {
            Self::Tcp(stream) => stream,
            Self::Simulated(stream) => &mut **stream,
        };
        Pin::new(stream)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream().poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(context)
    }
}

/// A socket that accepts connections.
#[derive(Debug)]
pub enum ListenSocket {
    Tcp(TcpListener),
    Simulated {
        address: SocketAddr,
        backlog: Mutex<mpsc::Receiver<(Socket, SocketAddr)>>,
    },
}

impl ListenSocket {
    /// Binds `address` (`HOST:PORT`).
    ///
    /// # Errors
    /// Returns the operating system's error.
    pub async fn bind(address: &str) -> io::Result<Self> {
        match current_process() {
            Some(process) => process.listen(address),
            None => TcpListener::bind(address).await.map(Self::Tcp),
        }
    }

    /// # Errors
    /// Returns the operating system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(socket) => socket.local_addr(),
            Self::Simulated { address, .. } => Ok(*address),
        }
    }

    /// Returns the next connection and the address of its client. Cancel-safe.
    ///
    /// # Errors
    /// Returns the operating system's error.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Self::Tcp(socket) => {
                let (stream, from) = socket.accept().await?;
                Ok((Socket::Tcp(stream), from))
            }
            Self::Simulated { backlog, .. } => {
                let accepted = backlog.lock().await.recv().await;
                accepted.ok_or_else(|| io::ErrorKind::NotConnected.into())
            }
        }
    }
}
