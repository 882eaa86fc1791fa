//! Connections that the tasks of one connector share.

use super::identity::Identity;
use super::{Session, TableName};
use millstream_connect::OperatorError;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Opens connections on demand up to a limit, and serves tasks in the order of their requests.
pub(super) struct Pool<S: Session> {
    server: S::Server,
    permits: Arc<Semaphore>,
    idle: Mutex<Vec<S>>,
    /// The topic that has last written to each table.
    writers: Mutex<HashMap<String, String>>,
    /// The identities of tables before and after each `ALTER` of these tasks, oldest first.
    alterations: Mutex<Vec<(TableName, Identity, Identity)>>,
    /// Held while a table is created or altered, because several tasks may write to it.
    pub definitions: tokio::sync::Mutex<()>,
}

/// A borrowed connection. Dropping it closes the connection, which rolls its transaction back.
pub(super) struct Lease<S> {
    session: S,
    _permit: OwnedSemaphorePermit,
}

impl<S: Session> Pool<S> {
    pub fn new(server: S::Server, connections: usize) -> Self {
        Self {
            server,
            permits: Arc::new(Semaphore::new(connections)),
            idle: Mutex::default(),
            writers: Mutex::default(),
            alterations: Mutex::default(),
            definitions: tokio::sync::Mutex::default(),
        }
    }

    /// Waits for a connection.
    pub async fn lease(&self) -> Result<Lease<S>, OperatorError> {
        let closed = |_| OperatorError::new(ErrorKind::Internal, "the connection pool is closed");
        let permit = self.permits.clone().acquire_owned().await.map_err(closed)?;
        let idle = self.idle.lock().pop();
        let session = match idle {
            Some(session) => session,
            None => S::open(&self.server).await?,
        };
        Ok(Lease {
            session,
            _permit: permit,
        })
    }

    /// Takes back a connection that has no open transaction.
    pub fn release(&self, lease: Lease<S>) {
        self.idle.lock().push(lease.session);
    }

    /// Records that a topic writes to a table. Returns the previous writer if it is another topic.
    pub fn other_writer(&self, table: &TableName, topic: &str) -> Option<String> {
        let previous = self
            .writers
            .lock()
            .insert(table.to_string(), topic.to_owned());
        previous.filter(|previous| previous != topic)
    }

    /// Records an `ALTER` of a task, for the other topics of its table.
    pub fn note_alteration(&self, table: &TableName, (before, after): (Identity, Identity)) {
        self.alterations.lock().push((table.clone(), before, after));
    }

    /// Returns the identity that a table has got by the recorded alterations.
    pub fn after_alterations(&self, table: &TableName, mut identity: Identity) -> Identity {
        for (name, before, after) in self.alterations.lock().iter() {
            if name == table && *before == identity {
                identity.clone_from(after);
            }
        }
        identity
    }

    /// Closes the idle connections. If one connection is broken, the others usually are too.
    pub fn close_idle(&self) {
        self.idle.lock().clear();
    }
}

impl<S> Deref for Lease<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.session
    }
}

impl<S> DerefMut for Lease<S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.session
    }
}
