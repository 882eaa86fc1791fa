//! The user of an HTTP connection: its share of the connections, and the end of its login.

use super::admission::Ticket;
use millstream_access::Caller;
use millstream_admin::ClientConnection;
use millstream_runtime::{Slot, Slots};
use millstream_task::Error;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

pub struct HttpClient {
    ticket: Arc<Ticket>,
    slots: Slots,
    /// Name and slot of the user.
    slot: Mutex<Option<(String, Slot)>>,
    /// Caller of the last request. A proxy sends the requests of many users over one connection.
    caller: watch::Sender<Option<Caller>>,
}

impl HttpClient {
    pub fn new(ticket: Arc<Ticket>, slots: Slots) -> Self {
        Self {
            ticket,
            slots,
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
            let taken = self.slots.take(Some(&claimant)).map_err(|refusal| {
                Error::new(
                    ErrorKind::Throttled,
                    format!("{refusal}; close some, or use them for several requests"),
                )
            })?;
            *slot = Some((claimant.user, taken));
        }
        self.ticket.logged_in();
        self.caller.send_replace(Some(caller.clone()));
        Ok(())
    }
}
