//! Transactions and savepoints. As in PostgreSQL, statements outside of `BEGIN` form an implicit
//! transaction that ends with their simple query, or at `Sync`.

use super::Session;
use crate::error::{Error, code};
use millstream_sql::{Command, Outcome, Request};
use millstream_statements::{Isolation, Load, Transaction};
use pgwire::messages::response::{CommandComplete, TransactionStatus};

const SAVEPOINTS_MAX: usize = 10_000;
/// PostgreSQL ignores the rest of a name.
const NAME_BYTES_MAX: usize = 63;

impl Session<'_> {
    /// Runs a statement of the engine in the current transaction.
    pub(super) async fn execute_request(&mut self, request: Request) -> Result<Outcome, Error> {
        // A script expects that a new view has the rows that it has just inserted.
        if !self.changes.is_empty() && Command::parse(&request.sql)? == Command::CreateStream {
            self.commit_implicit().await?;
        }
        self.changes.isolation = self.settings.isolation();
        let transaction = (!self.is_alone()).then_some(&mut self.changes);
        Ok(self.connection.execute(request, transaction).await?)
    }

    /// Adds the rows of `COPY` to the current transaction, and returns their number.
    pub(super) async fn finish_load(&mut self, load: Load) -> Result<usize, Error> {
        self.changes.isolation = self.settings.isolation();
        let transaction = (!self.is_alone()).then_some(&mut self.changes);
        Ok(self.connection.finish_load(load, transaction).await?)
    }

    /// Returns whether the engine may run the statement by itself, and repeat it after a conflict.
    fn is_alone(&self) -> bool {
        self.transaction == TransactionStatus::Idle
            && self.changes.is_empty()
            && self.changes.isolation == Isolation::ReadCommitted
            && self.is_last()
    }

    /// Sends the tag of a statement. The last one of an implicit transaction commits first, so that
    /// the client gets either the tag or an error.
    pub(super) async fn complete(&mut self, tag: String) -> Result<(), Error> {
        if self.is_last() {
            self.commit_implicit().await?;
        }
        // The tag reports the outcome, so a later cancel concerns only the next statement.
        self.connection.take_begun_commit();
        self.writer.send(&CommandComplete::new(tag))
    }

    /// Replaces the code of a cancel or a timeout if a commit had begun to write. Clients take that
    /// code for a rollback.
    pub(super) fn with_commit_outcome(&self, handled: Result<(), Error>) -> Result<(), Error> {
        let has_begun = self.connection.take_begun_commit();
        match handled {
            Err(error) if has_begun && error.code == code::CANCELLED => {
                let message = format!("the commit may still complete: {error}");
                Err(Error::new(code::UNKNOWN_OUTCOME, message))
            }
            handled => handled,
        }
    }

    pub(super) async fn commit_implicit(&mut self) -> Result<(), Error> {
        if self.transaction != TransactionStatus::Idle {
            return Ok(());
        }
        let changes = std::mem::take(&mut self.changes);
        self.connection.commit(changes).await?;
        self.settings.commit();
        Ok(())
    }

    /// Ends the transaction, even if the commit fails or is cancelled.
    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        let settings = self.settings.savepoint();
        let changes = self.end_transaction();
        self.connection.commit(changes).await?;
        // The settings last only if the commit has succeeded.
        self.settings.roll_back_to(&settings);
        self.settings.commit();
        self.settings.end_transaction();
        Ok(())
    }

    pub(super) fn roll_back(&mut self) -> Result<(), Error> {
        self.warn_of_lasting_effects()?;
        self.end_transaction();
        Ok(())
    }

    /// Returns the changes that are not committed.
    pub(super) fn end_transaction(&mut self) -> Transaction {
        self.transaction = TransactionStatus::Idle;
        self.savepoints.clear();
        self.portals.clear();
        self.cursors.retain(|declared| declared.is_held);
        self.settings.end_transaction();
        std::mem::take(&mut self.changes)
    }

    pub(super) fn add_savepoint(&mut self, name: &str) -> Result<(), Error> {
        if self.transaction == TransactionStatus::Idle {
            return Err(Error::new(
                code::NO_TRANSACTION,
                "SAVEPOINT needs a transaction; send BEGIN first",
            ));
        }
        if self.savepoints.len() >= SAVEPOINTS_MAX {
            let message = format!(
                "the transaction has {SAVEPOINTS_MAX} savepoints, which is the limit; RELEASE some"
            );
            return Err(Error::new(code::LIMIT_EXCEEDED, message));
        }
        self.savepoints.push((
            shortened(name).to_owned(),
            self.changes.savepoint(),
            self.settings.savepoint(),
        ));
        Ok(())
    }

    pub(super) fn release(&mut self, name: &str) -> Result<(), Error> {
        let index = self.find_savepoint(name)?;
        self.savepoints.truncate(index);
        Ok(())
    }

    pub(super) fn roll_back_to(&mut self, name: &str) -> Result<(), Error> {
        let index = self.find_savepoint(name)?;
        self.savepoints.truncate(index + 1);
        let (_, changes, settings) = &self.savepoints[index];
        self.changes.roll_back_to(*changes);
        self.settings.roll_back_to(settings);
        self.transaction = TransactionStatus::Transaction;
        self.warn_of_lasting_effects()
    }

    fn find_savepoint(&self, name: &str) -> Result<usize, Error> {
        let found = self
            .savepoints
            .iter()
            .rposition(|(known, ..)| known == shortened(name));
        found.ok_or_else(|| {
            let message = format!("savepoint {name:?} does not exist; SAVEPOINT creates one");
            Error::new(code::UNKNOWN_SAVEPOINT, message)
        })
    }

    fn warn_of_lasting_effects(&mut self) -> Result<(), Error> {
        if self.changes.has_lasting_effects() {
            self.writer
                .warn("CREATE, ALTER and the DROP of a view, stream, function or index stay, because each commits by itself")?;
        }
        Ok(())
    }

    /// Returns whether no statement can follow the current one in an implicit transaction.
    fn is_last(&self) -> bool {
        let rest = self.script.as_ref();
        rest.map_or(self.is_sync_next, |rest| rest.as_slice().is_empty())
    }
}

fn shortened(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}
