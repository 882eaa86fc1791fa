//! A proxy between clients and a node. It forwards whole frames and records the produce requests
//! that a killed node has not answered.

use crate::eventually;
use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Timeout for noticing that the connections of a killed node are closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);
/// API key of Produce.
const PRODUCE: i16 = 0;
/// API key of Metadata, and its last version without topic ids.
const METADATA: i16 = 3;
const METADATA_WITHOUT_IDS: i16 = 9;

/// A proxy for a node. The node must advertise the address of the proxy.
pub struct Tap {
    /// Address for clients.
    pub address: String,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Address of the node, once it is known.
    node: Mutex<Option<String>>,
    open: AtomicUsize,
    hides_topic_ids: AtomicBool,
    /// Set until the response to a produce request is dropped.
    loses_next: AtomicBool,
    /// Requests for which the node closed the connection before it responded.
    lost: Mutex<Vec<Vec<u8>>>,
}

/// Unanswered produce requests of one connection by correlation id.
type Unanswered = Arc<Mutex<HashMap<i32, Vec<u8>>>>;

impl Tap {
    /// Creates a proxy whose node is not known yet.
    #[must_use]
    pub fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let shared = Arc::new(Shared::default());
        let serving = shared.clone();
        // The thread runs until the test process ends.
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                serving.clone().serve(client);
            }
        });
        Self { address, shared }
    }

    /// Sets the address of the node.
    pub fn forward_to(&self, node: &str) {
        *self.shared.node.lock().expect("the lock is not poisoned") = Some(node.to_owned());
    }

    /// Offers only the versions of Metadata that Kafka 2.7 has. Clients must begin with version 0 of
    /// ApiVersions, as links do.
    pub fn hide_topic_ids(&self) {
        self.shared.hides_topic_ids.store(true, Ordering::SeqCst);
    }

    /// Closes the connection instead of forwarding the next response to a produce request.
    pub fn lose_next_acknowledgment(&self) {
        self.shared.loses_next.store(true, Ordering::SeqCst);
    }

    /// Returns the produce requests that were completely sent to the node and never answered. Call
    /// it after the node was killed.
    #[must_use]
    pub fn unanswered(&self) -> Vec<Vec<u8>> {
        eventually(
            "a dead node's connections are closed",
            CLOSE_TIMEOUT,
            || (self.shared.open.load(Ordering::SeqCst) == 0).then_some(()),
        );
        std::mem::take(&mut *self.shared.lost.lock().expect("the lock is not poisoned"))
    }
}

impl Default for Tap {
    fn default() -> Self {
        Self::new()
    }
}

impl Shared {
    fn serve(self: Arc<Self>, client: TcpStream) {
        let address = self.node.lock().expect("the lock is not poisoned").clone();
        // Without a node, the client's connection is closed, and the client retries.
        let Some(Ok(node)) = address.map(TcpStream::connect) else {
            return;
        };
        let (Ok(to_client), Ok(to_node)) = (client.try_clone(), node.try_clone()) else {
            return;
        };
        let _ = (client.set_nodelay(true), node.set_nodelay(true));
        self.open.fetch_add(1, Ordering::SeqCst);
        let waiting = Unanswered::default();
        let sent = waiting.clone();
        std::thread::spawn(move || {
            forward_requests(client, &to_node, &sent);
            let _ = to_node.shutdown(Shutdown::Both);
        });
        std::thread::spawn(move || {
            forward_responses(node, &to_client, &waiting, &self);
            let _ = to_client.shutdown(Shutdown::Both);
            let left = std::mem::take(&mut *waiting.lock().expect("the lock is not poisoned"));
            self.lost
                .lock()
                .expect("the lock is not poisoned")
                .extend(left.into_values());
            self.open.fetch_sub(1, Ordering::SeqCst);
        });
    }
}

/// Reads a frame with its length prefix, or returns `None` at the end of the connection.
fn frame(from: &mut TcpStream) -> Option<Vec<u8>> {
    let mut len = [0; 4];
    from.read_exact(&mut len).ok()?;
    let mut frame = len.to_vec();
    frame.resize(4 + usize::try_from(i32::from_be_bytes(len)).ok()?, 0);
    from.read_exact(&mut frame[4..]).ok()?;
    Some(frame)
}

fn correlation(bytes: &[u8]) -> i32 {
    bytes.get(..4).map_or(-1, |bytes| {
        i32::from_be_bytes(bytes.try_into().expect("four bytes"))
    })
}

fn forward_requests(mut client: TcpStream, mut node: &TcpStream, waiting: &Unanswered) {
    while let Some(frame) = frame(&mut client) {
        let is_produce = frame
            .get(4..6)
            .is_some_and(|key| key == PRODUCE.to_be_bytes());
        let id = correlation(frame.get(8..).unwrap_or_default());
        if is_produce {
            // The request is recorded before it is sent, because the response may arrive before
            // this thread continues.
            waiting
                .lock()
                .expect("the lock is not poisoned")
                .insert(id, frame.clone());
        }
        if node.write_all(&frame).is_err() {
            waiting
                .lock()
                .expect("the lock is not poisoned")
                .remove(&id);
            return;
        }
    }
}

fn forward_responses(
    mut node: TcpStream,
    mut client: &TcpStream,
    waiting: &Unanswered,
    shared: &Shared,
) {
    let mut limits_versions = shared.hides_topic_ids.load(Ordering::SeqCst);
    while let Some(mut frame) = frame(&mut node) {
        if std::mem::take(&mut limits_versions) {
            // Length, correlation id, error and count precede the keys with their ranges.
            let mut apis = frame[14..].chunks_mut(6);
            let api = apis.find(|api| api.starts_with(&METADATA.to_be_bytes()));
            api.expect("the node serves Metadata")[4..]
                .copy_from_slice(&METADATA_WITHOUT_IDS.to_be_bytes());
        }
        let id = correlation(&frame[4..]);
        let is_produce = waiting
            .lock()
            .expect("the lock is not poisoned")
            .contains_key(&id);
        if is_produce && shared.loses_next.swap(false, Ordering::SeqCst) {
            return;
        }
        waiting
            .lock()
            .expect("the lock is not poisoned")
            .remove(&id);
        if client.write_all(&frame).is_err() {
            return;
        }
    }
}
