//! A TCP relay that counts the bytes sent by a server.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A TCP relay that runs until the test process ends.
pub struct Meter {
    /// Address for clients, `HOST:PORT`.
    pub address: String,
    sent: Arc<AtomicU64>,
}

impl Meter {
    /// Starts a relay to `server`.
    #[must_use]
    pub fn in_front_of(server: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let sent = Arc::new(AtomicU64::new(0));
        let server = server.to_owned();
        let counter = sent.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // The server is gone. Dropping the client's connection closes it.
                let Ok(upstream) = TcpStream::connect(&server) else {
                    continue;
                };
                relay(client, upstream, counter.clone());
            }
        });
        Self { address, sent }
    }

    /// Returns the number of bytes sent by the server so far, including response headers.
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Acquire)
    }
}

fn relay(client: TcpStream, upstream: TcpStream, sent: Arc<AtomicU64>) {
    // Without this, small messages would be delayed.
    let _ = client.set_nodelay(true);
    let _ = upstream.set_nodelay(true);
    let (Ok(from_client), Ok(to_upstream)) = (client.try_clone(), upstream.try_clone()) else {
        return;
    };
    std::thread::spawn(move || pump(from_client, to_upstream, |_| {}));
    std::thread::spawn(move || {
        pump(upstream, client, |bytes| {
            sent.fetch_add(bytes as u64, Ordering::AcqRel);
        });
    });
}

/// Copies bytes until either side closes its connection, then closes the other one.
fn pump(mut from: TcpStream, mut to: TcpStream, mut count: impl FnMut(usize)) {
    let mut buffer = vec![0; 256 << 10];
    while let Ok(bytes @ 1..) = from.read(&mut buffer) {
        count(bytes);
        if to.write_all(&buffer[..bytes]).is_err() {
            break;
        }
    }
    // The connections may be closed already.
    let _ = from.shutdown(Shutdown::Read);
    let _ = to.shutdown(Shutdown::Write);
}
