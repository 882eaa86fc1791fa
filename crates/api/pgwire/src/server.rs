//! The sessions of a node: their limit, their loop over messages, and cancel requests.

use crate::Hello;
use crate::error::{Error, code};
use crate::login::{Login, random};
use crate::message::{self, Fields};
use crate::negotiation::CANCEL_REQUEST;
use crate::session::Session;
use crate::settings::Settings;
use crate::wire::{self, Io, LOGIN_TIME_MAX, Reader, Writer};
use millstream_access::{Access, Caller};
use millstream_runtime::{Runtime, Slot, Slots};
use millstream_statements::{Cancel, Statements};
use parking_lot::Mutex;
use pgwire::messages::startup::{BackendKeyData, SecretKey};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// Process id and secret, with which a client cancels the statement of its session.
type Key = (i32, i32);

/// Serves connections until the tasks of its runtime are stopped.
pub struct Server {
    runtime: Runtime,
    access: Arc<Access>,
    statements: Arc<Statements>,
    slots: Slots,
    sessions: Mutex<HashMap<Key, (IpAddr, Weak<Notify>)>>,
}

impl Server {
    #[must_use]
    pub fn new(
        runtime: Runtime,
        access: Arc<Access>,
        statements: Arc<Statements>,
        sessions_max: usize,
    ) -> Self {
        Self {
            runtime,
            access,
            statements,
            slots: Slots::new(sessions_max, "sessions"),
            sessions: Mutex::default(),
        }
    }

    /// Serves a connection from its first packet to its end. `address_max` is the limit of sessions
    /// for its address. `on_login` is called when the client has a session.
    pub async fn serve(
        &self,
        stream: Box<dyn Io>,
        hello: Hello,
        address_max: usize,
        on_login: impl FnOnce(),
    ) {
        let (mut reader, mut writer) = wire::split(stream);
        let shutdown = self.runtime.tasks.shutdown();
        let served = tokio::select! {
            served = self.connection((&mut reader, &mut writer), hello, address_max, on_login) => served,
            () = shutdown.requested() => Err(Error::new(code::SHUTDOWN, "the node stops; connect again")),
        };
        if let Err(error) = served {
            writer.close(error).await;
        }
    }

    #[must_use]
    pub fn statements(&self) -> &Statements {
        &self.statements
    }

    /// Cancels a statement if it runs on this node.
    pub fn cancel_locally(&self, cancel: Cancel) {
        match cancel {
            Cancel::Query(id) => self.statements.cancel_local_query(id),
            Cancel::Session(key) => self.cancel_session(key),
        }
    }

    async fn connection(
        &self,
        (reader, writer): (&mut Reader, &mut Writer),
        hello: Hello,
        address_max: usize,
        on_login: impl FnOnce(),
    ) -> Result<(), Error> {
        let mut packet = Fields(hello.packet.clone().into());
        if packet.uint32()? == CANCEL_REQUEST {
            let cancel = Cancel::Session((packet.int32()?, packet.int32()?));
            self.cancel_locally(cancel);
            // A load balancer can send the request to any node.
            self.statements.other_nodes().cancel(cancel).await;
            return Ok(());
        }
        self.statements.other_nodes().catch_up().await;
        let from = hello.from;
        let login = Login {
            access: &self.access,
            statements: &self.statements,
            reader,
            writer,
        }
        .run(hello);
        let client = tokio::time::timeout(LOGIN_TIME_MAX, login)
            .await
            .map_err(std::io::Error::from)??;
        let caller = client.connection.caller();
        let ((process, secret), cancelled, _slot) = self.register(caller, from, address_max)?;
        on_login();
        let settings = Settings::new(&client, process)?;
        writer.send(&BackendKeyData::new(process, SecretKey::I32(secret)))?;
        let session = Session::start(writer, client.connection.clone(), settings).await?;
        tokio::select! {
            biased;
            _ = caller.revoked() => Err(login_ended()),
            ended = self.messages(reader, session, caller, &cancelled) => ended,
        }
    }

    /// Handles the messages of a session until it ends.
    async fn messages(
        &self,
        reader: &mut Reader,
        mut session: Session<'_>,
        caller: &Caller,
        cancelled: &Notify,
    ) -> Result<(), Error> {
        loop {
            let (tag, body) = reader.request().await?;
            if tag == message::TERMINATE {
                return Ok(());
            }
            caller
                .require_valid_credentials()
                .map_err(|_| login_ended())?;
            session.is_sync_next = reader.next_tag() == Some(message::SYNC);
            let timeout = session.statement_timeout();
            let handle = async {
                if matches!(tag, message::QUERY | message::PARSE) {
                    self.statements.other_nodes().catch_up().await;
                }
                session.handle(tag, body).await
            };
            let handled = tokio::select! {
                biased;
                () = cancelled.notified() => Err(Error::new(code::CANCELLED, "the statement was cancelled by its client")),
                handled = handle => handled,
                error = self.expired(timeout) => Err(error),
                error = reader.closed() => Err(error),
            };
            session.finish_message(tag, handled).await?;
        }
    }

    /// Adds a session, which counts against the limits until its signal and its slot are dropped.
    fn register(
        &self,
        caller: &Caller,
        from: IpAddr,
        address_max: usize,
    ) -> Result<(Key, Arc<Notify>, Slot), Error> {
        let key = (
            i32::from_be_bytes(random()?) & i32::MAX,
            i32::from_be_bytes(random()?),
        );
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, (_, signal)| signal.strong_count() > 0);
        let claimant = caller.claimant();
        let of_address = sessions.values().filter(|(address, _)| *address == from);
        let slot = if of_address.count() >= address_max {
            self.slots.take_reserved(claimant.as_ref()).ok_or_else(|| {
                format!("{address_max} sessions from {from} are open, which is the limit; close one, or raise postgres.max.connections.per.ip")
            })
        } else {
            self.slots.take(claimant.as_ref()).map_err(|refusal| {
                format!("{refusal}; close one, or raise postgres.max.connections")
            })
        };
        let slot = slot.map_err(|message| Error::new(code::TOO_MANY_CONNECTIONS, message))?;
        let signal = Arc::new(Notify::new());
        sessions.insert(key, (from, Arc::downgrade(&signal)));
        Ok((key, signal, slot))
    }

    fn cancel_session(&self, key: Key) {
        if let Some(signal) = self
            .sessions
            .lock()
            .get(&key)
            .and_then(|(_, signal)| signal.upgrade())
        {
            signal.notify_waiters();
        }
    }

    async fn expired(&self, timeout: Option<Duration>) -> Error {
        let Some(timeout) = timeout else {
            return std::future::pending().await;
        };
        self.runtime.clock.sleep(timeout).await;
        Error::new(
            code::CANCELLED,
            format!(
                "the statement was cancelled by the statement_timeout of {} ms",
                timeout.as_millis()
            ),
        )
    }
}

fn login_ended() -> Error {
    Error::new(
        code::INVALID_AUTHORIZATION,
        "the users of the node have changed; log in again",
    )
}
