//! Client for other nodes: calls over shared connections, and streams.

use crate::api::LinkKind;
use crate::connection::Connection;
use crate::frames::{FRAME_BYTES_MAX, HEAD_BYTES_MAX};
use crate::greeting::{self, Response};
use crate::{Api, Channel, Error, Identity, Stream, socket, tls};
use bytes::Bytes;
use millstream_runtime::{Runtime, Socket, Tasks};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Maximum duration of connecting, with TLS and greeting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of remembered connections above which closed ones are forgotten.
const CONNECTIONS_KEPT: usize = 64;

/// The open connection of one address and kind of call. The lock is held while connecting, so that
/// calls share one attempt.
type Slot = Arc<tokio::sync::Mutex<Option<Arc<Connection>>>>;

/// Client for other nodes. Clones share their connections.
#[derive(Clone)]
pub struct Client {
    identity: Identity,
    tasks: Tasks,
    slots: Arc<Mutex<HashMap<(String, LinkKind), Slot>>>,
}

impl Client {
    #[must_use]
    pub fn new(runtime: &Runtime, identity: Identity) -> Self {
        Self {
            identity,
            tasks: runtime.tasks.clone(),
            slots: Arc::default(),
        }
    }

    /// Returns a client with connections of its own, for calls that must not wait for others. Its
    /// connections belong to the tokio runtime that makes its calls.
    #[must_use]
    pub fn separate(&self) -> Self {
        Self {
            identity: self.identity.clone(),
            tasks: self.tasks.clone(),
            slots: Arc::default(),
        }
    }

    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Calls `api` of the node whose cluster listener has this address. Calls do not wait for each
    /// other, except while connecting.
    ///
    /// # Errors
    /// Returns the other node's error, or the reason why no response came within `limit`.
    pub async fn call(
        &self,
        address: &str,
        api: Api,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, Error> {
        if body.len() > FRAME_BYTES_MAX - HEAD_BYTES_MAX {
            let reason = format!(
                "the request has {} bytes, more than the {FRAME_BYTES_MAX} of a frame",
                body.len()
            );
            return Err(Error::Unreachable {
                address: address.to_owned(),
                reason,
            });
        }
        let late = |is_connected: bool| {
            let address = address.to_owned();
            let reason = format!("{} ms went by", limit.as_millis());
            if is_connected {
                Error::Lost { address, reason }
            } else {
                Error::Unreachable { address, reason }
            }
        };
        let mut is_connected = false;
        let called = tokio::time::timeout(limit, async {
            let calls = self.connection(address, api.link()).await?;
            is_connected = true;
            calls.call(api, body).await
        });
        match called.await {
            Ok(answer) => answer,
            Err(_) => Err(late(is_connected)),
        }
    }

    async fn connection(&self, address: &str, kind: LinkKind) -> Result<Arc<Connection>, Error> {
        let slot = self.slot(address, kind);
        let mut open = slot.lock().await;
        if let Some(calls) = open.as_ref().filter(|calls| calls.is_open()) {
            return Ok(calls.clone());
        }
        let calls = Connection::start(
            self.open(address, Channel::Rpc).await?,
            address,
            &self.tasks,
        );
        *open = Some(calls.clone());
        Ok(calls)
    }

    fn slot(&self, address: &str, kind: LinkKind) -> Slot {
        let key = (address.to_owned(), kind);
        let mut slots = self.slots.lock();
        if slots.len() >= CONNECTIONS_KEPT && !slots.contains_key(&key) {
            let is_used = |slot: &Slot| {
                slot.try_lock().map_or(true, |open| {
                    open.as_ref().is_some_and(|calls| calls.is_open())
                })
            };
            slots.retain(|_, slot| is_used(slot));
        }
        slots.entry(key).or_default().clone()
    }

    /// Opens a byte stream to the node whose cluster listener has this address.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] or [`Error::Refused`].
    pub async fn open(&self, address: &str, channel: Channel) -> Result<Stream, Error> {
        let unreachable = |reason: String| Error::Unreachable {
            address: address.to_owned(),
            reason,
        };
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, async {
            match self.connect(address, channel, false).await? {
                (_, Response::TlsRequired) => self.connect(address, channel, true).await,
                connected => Ok(connected),
            }
        });
        let connected = connected
            .await
            .map_err(|_| unreachable(format!("{} ms went by", CONNECT_TIMEOUT.as_millis())))?;
        match connected.map_err(|error| unreachable(describe_error(&error)))? {
            (stream, Response::Accepted) => Ok(stream),
            (_, Response::Refused(reason)) => Err(Error::Refused {
                address: address.to_owned(),
                reason,
            }),
            (_, Response::Itself) => Err(Error::Itself {
                address: address.to_owned(),
            }),
            (_, Response::Joining) => Err(Error::Joining {
                address: address.to_owned(),
            }),
            (_, Response::TlsRequired) => Err(unreachable("it requires TLS within TLS".to_owned())),
        }
    }

    /// Connects once. TLS is optional on loopback only, so that nobody in between can switch it
    /// off.
    async fn connect(
        &self,
        address: &str,
        channel: Channel,
        with_tls: bool,
    ) -> io::Result<(Stream, Response)> {
        let stream = Socket::connect(address).await?;
        socket::configure(&stream);
        let mut stream = match stream {
            Socket::Tcp(stream)
                if with_tls || !stream.peer_addr()?.ip().to_canonical().is_loopback() =>
            {
                Stream::Tls(Box::new(tls::connect(stream).await?))
            }
            stream => Stream::Plain(stream),
        };
        let response = greeting::greet(&mut stream, channel, &self.identity).await?;
        Ok((stream, response))
    }
}

fn describe_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            "it closed the connection without a response; is this the address of a node's cluster.listener?".to_owned()
        }
        io::ErrorKind::ConnectionRefused => "nothing listens there; is the node running?".to_owned(),
        _ => error.to_string(),
    }
}
