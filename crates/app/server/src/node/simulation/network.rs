//! TCP between the machines. A connection never loses or reorders bytes: a cut holds them back,
//! and breaks the connection if it lasts. The port of a dead process refuses connections, that of a
//! paused one accepts them, and a machine that is cut off is silent.

use super::world::{self, Host};
use bytes::Bytes;
use millstream_runtime::{ListenSocket, Socket};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};

pub const KAFKA_PORT: u16 = 9092;
pub const CLUSTER_PORT: u16 = 9093;
pub const HTTP_PORT: u16 = 9080;
/// The `TCP_USER_TIMEOUT` that the crate `peer` sets.
const UNREACHABLE: Duration = Duration::from_secs(3);
const SYN_RETRY: Duration = Duration::from_secs(1);
const BACKLOG: usize = 1_024;

static NETWORK: LazyLock<Mutex<Network>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Network {
    rules: Rules,
    listeners: BTreeMap<SocketAddr, mpsc::Sender<(Socket, SocketAddr)>>,
    connections: Vec<Weak<Mutex<Connection>>>,
}

/// The faults of the network.
#[derive(Debug, Default)]
pub struct Rules {
    /// All packets from the first machine to the second are dropped.
    pub dropped: BTreeSet<(Host, Host)>,
    /// The same, but only on connections that the first machine has opened.
    pub firewalled: BTreeSet<(Host, Host)>,
    pub slow: BTreeSet<Host>,
}

impl Rules {
    pub fn cut(&mut self, one: Host, other: Host) {
        self.dropped.extend([(one, other), (other, one)]);
    }

    /// Returns whether the packets of the client, and those of the server, are dropped.
    fn blocks(&self, [client, server]: [Host; 2]) -> [bool; 2] {
        let forward = (client, server);
        [
            self.dropped.contains(&forward) || self.firewalled.contains(&forward),
            self.dropped.contains(&(server, client)),
        ]
    }

    fn latency(&self, hosts: [Host; 2]) -> Duration {
        let is_slow = hosts.iter().any(|host| self.slow.contains(host));
        world::up_to(if is_slow { 200 } else { 2 })
    }
}

/// Returns an address on loopback, where nodes need no TLS.
pub fn address(host: Host, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 1, host], port))
}

pub fn change(edit: impl FnOnce(&mut Rules)) {
    let mut network = NETWORK.lock();
    edit(&mut network.rules);
    network.connections.retain(|one| one.strong_count() > 0);
    for connection in network.connections.iter().filter_map(Weak::upgrade) {
        let mut connection = connection.lock();
        connection.is_blocked = network.rules.blocks(connection.hosts);
        if connection.is_blocked.contains(&true) {
            connection
                .breaks_at
                .get_or_insert(Instant::now() + UNREACHABLE);
        } else if !connection.is_broken() {
            connection.breaks_at = None;
        }
        connection.pipes.iter_mut().for_each(Pipe::wake);
    }
}

/// Breaks all connections of a machine, which loses the bytes in flight.
pub fn reset(host: Host) {
    for connection in NETWORK.lock().connections.iter().filter_map(Weak::upgrade) {
        let mut connection = connection.lock();
        if connection.hosts.contains(&host) {
            connection.breaks_at = Some(Instant::now());
            connection.pipes.iter_mut().for_each(Pipe::wake);
        }
    }
}

pub fn listen(address: SocketAddr) -> ListenSocket {
    let (sender, backlog) = mpsc::channel(BACKLOG);
    NETWORK.lock().listeners.insert(address, sender);
    let backlog = backlog.into();
    ListenSocket::Simulated { address, backlog }
}

pub async fn connect(client: Host, to: SocketAddr) -> io::Result<Socket> {
    let IpAddr::V4(server) = to.ip() else {
        return Err(io::ErrorKind::HostUnreachable.into());
    };
    let hosts = [client, server.octets()[3]];
    let latency = NETWORK.lock().rules.latency(hosts);
    sleep(latency).await;
    while NETWORK.lock().rules.blocks(hosts).contains(&true) {
        sleep(SYN_RETRY).await;
    }
    let listener = NETWORK.lock().listeners.get(&to).cloned();
    let permit = listener.and_then(|listener| listener.try_reserve_owned().ok());
    let permit = permit.ok_or(io::ErrorKind::ConnectionRefused)?;
    let connection = Arc::new(Mutex::new(Connection {
        hosts,
        ..Connection::default()
    }));
    NETWORK.lock().connections.push(Arc::downgrade(&connection));
    let [near, far] = [0, 1].map(|side| {
        Socket::Simulated(Box::new(End {
            connection: connection.clone(),
            side,
            timer: Box::pin(sleep(Duration::ZERO)),
        }))
    });
    permit.send((far, address(client, 0)));
    Ok(near)
}

/// The arrays have the client's entry first, and then the server's.
#[derive(Debug, Default)]
struct Connection {
    hosts: [Host; 2],
    /// The bytes that each side has sent.
    pipes: [Pipe; 2],
    is_blocked: [bool; 2],
    breaks_at: Option<Instant>,
}

impl Connection {
    fn is_broken(&self) -> bool {
        self.breaks_at.is_some_and(|time| time <= Instant::now())
    }
}

#[derive(Debug, Default)]
struct Pipe {
    /// Packets with their earliest arrival. An empty one is the end of the stream.
    packets: VecDeque<(Instant, Bytes)>,
    reader: Option<Waker>,
}

impl Pipe {
    fn wake(&mut self) {
        self.reader.take().into_iter().for_each(Waker::wake);
    }

    fn read_first(&mut self, buffer: &mut ReadBuf<'_>) {
        let (_, packet) = &mut self.packets[0];
        let len = packet.len().min(buffer.remaining());
        buffer.put_slice(&packet.split_to(len));
        if len > 0 && packet.is_empty() {
            self.packets.pop_front();
        }
    }
}

#[derive(Debug)]
struct End {
    connection: Arc<Mutex<Connection>>,
    side: usize,
    timer: Pin<Box<Sleep>>,
}

impl End {
    fn send(&self, packet: Bytes) {
        world::trace("packet", packet.len());
        let mut connection = self.connection.lock();
        let arrival = Instant::now() + NETWORK.lock().rules.latency(connection.hosts);
        let pipe = &mut connection.pipes[self.side];
        pipe.packets.push_back((arrival, packet));
        pipe.wake();
    }
}

impl AsyncRead for End {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let end = self.get_mut();
        let connection = &mut *end.connection.lock();
        let sender = 1 - end.side;
        while !connection.is_broken() {
            let pipe = &mut connection.pipes[sender];
            let first = pipe.packets.front().map(|(arrival, _)| *arrival);
            let arrival = first.filter(|_| !connection.is_blocked[sender]);
            if arrival.is_some_and(|time| time <= Instant::now()) {
                pipe.read_first(buffer);
                return Poll::Ready(Ok(()));
            }
            pipe.reader = Some(context.waker().clone());
            let Some(next) = arrival.or(connection.breaks_at) else {
                return Poll::Pending;
            };
            end.timer.as_mut().reset(next);
            ready!(end.timer.as_mut().poll(context));
        }
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncWrite for End {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.connection.lock().is_broken() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let mut packet = Vec::new();
        for slice in slices {
            packet.extend_from_slice(slice);
        }
        let len = packet.len();
        if len > 0 {
            self.send(packet.into());
        }
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(Bytes::new());
        Poll::Ready(Ok(()))
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.send(Bytes::new());
    }
}
