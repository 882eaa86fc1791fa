//! Commands to the primary of a replica set, with limits of time and memory, and their errors.

use crate::address::Address;
use futures::StreamExt;
use millstream_connect::{OperatorError, Tls};
use millstream_connector_database::source::Settings;
use millstream_runtime::{Lease, MemoryUse, Pause, Runtime};
use millstream_types::ErrorKind;
use mongodb::bson::{RawDocument, RawDocumentBuf};
use mongodb::error::{Error, ErrorKind as DriverError};
use mongodb::options::ClientOptions;
use mongodb::raw_batch_cursor::RawBatch;
use mongodb::{Client, Database};
use std::fmt::Display;
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

/// It must stay below the time limit of a probe, which would hide the reason.
const SELECTION_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Size from which an answer needs a lease. Smaller ones count as the batches of any source do.
const LEASED_BYTES_MIN: usize = 1 << 20;

const UNAUTHORIZED: i32 = 13;

/// The client of one replica set, for one database.
pub(crate) struct Server {
    pub database: Database,
    /// The database with the oplog.
    pub local: Database,
    pub origin: String,
    pub runtime: Runtime,
    connector: String,
}

impl Server {
    /// Resolves the URL. The first command connects.
    pub async fn connect(
        settings: &Settings,
        runtime: &Runtime,
        connector: &str,
    ) -> Result<Self, OperatorError> {
        let address: Address = settings.address()?;
        let origin = address.origin();
        let client = ClientOptions::parse(address.connection).await;
        let client = client.and_then(|mut options| {
            options.server_selection_timeout = Some(SELECTION_TIMEOUT);
            options
                .app_name
                .get_or_insert(format!("millstream {connector:.100}"));
            Client::with_options(options)
        });
        let client = client.map_err(|error| failure("connect", &origin, &error))?;
        Ok(Self {
            database: client.database(&address.database),
            local: client.database("local"),
            origin,
            runtime: runtime.clone(),
            connector: connector.to_owned(),
        })
    }

    /// Runs a call of the driver with a time limit. `action` follows "cannot" in the message.
    pub async fn within<T>(
        &self,
        action: &str,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, OperatorError> {
        Pause::Database.sometimes().await;
        tokio::select! {
            biased;
            result = call => result.map_err(|error| self.error(action, &error)),
            () = self.runtime.clock.sleep(CALL_TIMEOUT) => {
                let message = format!(
                    "cannot {action}: {} gave no answer within {CALL_TIMEOUT:?}",
                    self.origin
                );
                Err(OperatorError::new(ErrorKind::Timeout, message))
            }
        }
    }

    /// Runs a command that returns a cursor, and visits its documents. Returns `Break` if `visit`
    /// has. An empty answer ends the call, so a change stream is only opened.
    pub async fn read(
        &self,
        action: &str,
        database: &Database,
        command: RawDocumentBuf,
        mut visit: impl FnMut(&RawDocument) -> ControlFlow<()> + Send,
    ) -> Result<ControlFlow<()>, OperatorError> {
        let opening = database.run_raw_cursor_command(command).batch();
        let mut cursor = self.within(action, opening).await?;
        loop {
            let next = async { cursor.next().await.transpose() };
            let Some(answer) = self.within(action, next).await? else {
                return Ok(Continue(()));
            };
            let _lease = self.lease(&answer).await?;
            let documents = self.documents(&answer)?;
            if documents.is_empty() {
                return Ok(Continue(()));
            }
            if documents.into_iter().try_for_each(&mut visit).is_break() {
                return Ok(Break(()));
            }
        }
    }

    /// Like [`Self::read`], for the first document.
    pub async fn first(
        &self,
        action: &str,
        database: &Database,
        command: RawDocumentBuf,
    ) -> Result<Option<RawDocumentBuf>, OperatorError> {
        let mut first = None;
        let keep = |document: &RawDocument| {
            first = Some(document.to_owned());
            Break(())
        };
        let _ = self.read(action, database, command, keep).await?;
        Ok(first)
    }

    /// Leases memory for the documents of an answer, their rows and their records. MongoDB cannot be
    /// asked for answers below 16 MiB, and a lease in advance would also be held by idle sources.
    pub async fn lease(&self, answer: &RawBatch) -> Result<Option<Lease>, OperatorError> {
        let bytes = answer.as_raw_document().as_bytes().len();
        if bytes < LEASED_BYTES_MIN {
            return Ok(None);
        }
        let name = format!("the documents of connector {}", self.connector);
        let lease = self.runtime.memory.lease(MemoryUse::Cache, &name);
        let leased = lease.grow(3 * bytes).await;
        leased.map_err(|shortage| OperatorError::new(shortage.kind(), shortage.to_string()))?;
        Ok(Some(lease))
    }

    pub fn documents<'a>(
        &self,
        answer: &'a RawBatch,
    ) -> Result<Vec<&'a RawDocument>, OperatorError> {
        let values = answer.doc_slices().ok();
        let documents =
            values.and_then(|it| it.into_iter().map(|it| it.ok()?.as_document()).collect());
        documents.ok_or_else(|| self.unexpected("a batch that is no list of documents"))
    }

    pub fn error(&self, action: &str, error: &Error) -> OperatorError {
        failure(action, &self.origin, error)
    }

    /// Creates the error for an answer that MongoDB does not give.
    pub fn unexpected(&self, answer: impl Display) -> OperatorError {
        let message = format!(
            "{} has answered with {answer}: expected MongoDB itself, and no server that imitates it",
            self.origin
        );
        OperatorError::new(ErrorKind::Invalid, message)
    }

    /// Creates the error for changes that cannot be read any more.
    pub fn lost(&self, reason: &str) -> OperatorError {
        let message = format!(
            "{reason}. To continue with a new snapshot, run `millstream connector reset {} --to earliest`",
            self.connector
        );
        OperatorError::new(ErrorKind::Conflict, message)
    }
}

/// Returns the code of an error that the server has sent.
pub(crate) fn error_code(error: &Error) -> Option<i32> {
    match &*error.kind {
        DriverError::Command(refusal) => Some(refusal.code),
        _ => None,
    }
}

/// An election or a restart can end a command with dozens of codes, so unknown ones are retriable.
fn failure(action: &str, origin: &str, error: &Error) -> OperatorError {
    let reason = error.kind.to_string();
    // A refusal quotes the whole command.
    let reason = reason
        .split(" to execute command {")
        .next()
        .unwrap_or_default();
    let (kind, remedy) = match &*error.kind {
        DriverError::Authentication { .. } => (
            ErrorKind::Unauthorized,
            Some("check the user, the password, and authSource in the URL, which names the database of the user".to_owned()),
        ),
        DriverError::Command(refusal) if refusal.code == UNAUTHORIZED => (
            ErrorKind::Unauthorized,
            Some("the user needs the role `read` on this database and on the database `local`".to_owned()),
        ),
        DriverError::InvalidArgument { .. } | DriverError::InvalidTlsConfig { .. } => {
            (ErrorKind::Invalid, None)
        }
        _ => (ErrorKind::Unavailable, Tls::remedy(reason).or_else(|| topology_remedy(reason))),
    };
    let remedy = remedy.map(|it| format!("; {it}")).unwrap_or_default();
    OperatorError::new(
        kind,
        format!("cannot {action} ({origin}): {reason:.600}{remedy}"),
    )
}

/// Explains the driver's description of a replica set in which it has found no primary.
fn topology_remedy(reason: &str) -> Option<String> {
    let remedy = if reason.contains("RsGhost") {
        "the server is no member of a replica set yet: if it is new, run `rs.initiate()`"
    } else if reason.contains("ReplicaSetNoPrimary") {
        "the node must reach the primary at its address in `rs.conf()`; for a single member with another address, as in a container, add directConnection=true to the URL"
    } else {
        return None;
    };
    Some(remedy.to_owned())
}
