//! A TCP relay, which causes an outage without a restart of the server behind it.

use super::wait_for;
use millstream_testing::own_port;
use parking_lot::Mutex;
use std::thread::JoinHandle;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// Forwards connections to a port of this machine, on a thread of its own.
pub struct Relay {
    server_port: u16,
    port: u16,
    /// The thread ends when the sender is dropped.
    running: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

impl Relay {
    /// Opens a relay to this port.
    #[must_use]
    pub fn to(port: u16) -> Self {
        let relay = Self {
            server_port: port,
            port: own_port(),
            running: Mutex::new(None),
        };
        relay.set_open(true);
        relay
    }

    /// Returns the port for clients.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Cuts all connections. A relay that is not open also refuses new ones.
    pub fn set_open(&self, is_open: bool) {
        let mut running = self.running.lock();
        if let Some((stop, thread)) = running.take() {
            drop(stop);
            thread.join().unwrap();
            // A process that another thread starts has a copy of the listener until `exec`.
            let refuses = || std::net::TcpStream::connect(("127.0.0.1", self.port())).is_err();
            assert!(wait_for(refuses), "the relay's port stays open");
        }
        if !is_open {
            return;
        }
        let listener = std::net::TcpListener::bind(("127.0.0.1", self.port())).unwrap();
        listener.set_nonblocking(true).unwrap();
        let (stop, stopped) = oneshot::channel();
        let server_port = self.server_port;
        let thread = std::thread::spawn(move || {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder.enable_all().build().unwrap().block_on(async {
                tokio::select! {
                    _ = stopped => {}
                    () = accept(TcpListener::from_std(listener).unwrap(), server_port) => {}
                }
            });
        });
        *running = Some((stop, thread));
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.set_open(false);
    }
}

async fn accept(listener: TcpListener, server_port: u16) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        connections.spawn(forward(client, server_port));
    }
}

async fn forward(mut client: TcpStream, server_port: u16) -> std::io::Result<(u64, u64)> {
    let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await
}
