//! The user of an HTTP connection: its share of the connections, and the end of its login.

use super::admission::Ticket;
use millstream_access::Caller;
use millstream_http::ClientConnection;
use millstream_runtime::{Publish, Shutdown, Slot, Slots};
use millstream_task::Error;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

/// The limits of a listener that its users share.
#[derive(Clone)]
pub struct Shares {
    connections: Slots,
    long_polls: Slots,
}

impl Shares {
    pub fn new(connections_max: usize) -> Self {
        Self {
            // The last quarter is for the reserve of administrators, logins and health checks.
            connections: Slots::new(
                connections_max - connections_max / 4,
                "HTTP connections of users",
            ),
            long_polls: Slots::new(connections_max / 2, "long polls"),
        }
    }
}

pub struct HttpClient {
    ticket: Arc<Ticket>,
    shares: Shares,
    shutdown: Shutdown,
    /// Name and slot of the user.
    slot: Mutex<Option<(String, Slot)>>,
    /// Caller of the last request. A proxy sends the requests of many users over one connection.
    caller: watch::Sender<Option<Caller>>,
}

impl HttpClient {
    pub fn new(ticket: Arc<Ticket>, shares: Shares, shutdown: Shutdown) -> Self {
        Self {
            ticket,
            shares,
            shutdown,
            slot: Mutex::default(),
            caller: watch::Sender::new(None),
        }
    }

    /// Returns when the login of the last request was revoked.
    pub async fn revoked(&self) {
        let mut callers = self.caller.subscribe();
        loop {
            let caller = callers.borrow_and_update().clone();
            tokio::select! {
                biased;
                _ = callers.changed() => {}
                Some(_) = async { Some(caller?.revoked().await) } => return,
            }
        }
    }
}

impl ClientConnection for HttpClient {
    fn assign(&self, caller: &Caller) -> Result<(), Error> {
        let mut slot = self.slot.lock();
        slot.take_if(|(user, _)| user != caller.name());
        if slot.is_none()
            && let Some(claimant) = caller.claimant()
        {
            let taken = self
                .shares
                .connections
                .take(Some(&claimant))
                .map_err(|refusal| {
                    Error::new(
                        ErrorKind::Throttled,
                        format!("{refusal}; close some, or use them for several requests"),
                    )
                })?;
            *slot = Some((claimant.user, taken));
        }
        self.ticket.logged_in();
        self.caller.publish(Some(caller.clone()));
        Ok(())
    }

    fn long_poll(&self, caller: &Caller) -> Option<Slot> {
        self.shares.long_polls.take(caller.claimant().as_ref()).ok()
    }

    fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }
}
