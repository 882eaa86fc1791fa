//! Notices `TRUNCATE` in a database whose tables have no ids, where it may leave no trace in the
//! catalog. A fact says whether the last commit has left rows in the table.

use super::target::{IDENTITY_DELAY, Target, WRITTEN};
use super::{Session, offsets};
use millstream_connect::OperatorError;
use millstream_types::ErrorKind;

pub(super) const FILLED: &str = "table has rows";

impl<S: Session> Target<S> {
    /// Stops if the table is empty although the last commit has left rows. It only warns if the
    /// deletes of another topic can be the cause.
    pub async fn check_truncation(&mut self, session: &mut S) -> Result<(), OperatorError> {
        if !self.has_lost_rows(session).await? {
            return Ok(());
        }
        // Two tasks that delete the last rows together see that only after their commits.
        self.context.runtime.clock.sleep(IDENTITY_DELAY).await;
        let pool = self.pool.clone();
        let _guard = pool.definitions.lock().await;
        if !self.has_lost_rows(session).await? {
            return Ok(());
        }
        let table = session.describe(&self.name).await?;
        let is_child = table.is_some_and(|table| !table.foreign_keys.is_empty());
        let difference = format!(
            "table {} has lost the earlier rows of topic {}, because it was replaced or truncated",
            self.name, self.context.topic
        );
        let writers = offsets::writers(session, &self.settings, &self.name).await?;
        if is_child || writers.len() > 1 {
            let difference = format!("{difference}, or emptied by the deletes of another topic");
            self.drift.warn(difference).await?;
        } else {
            self.stop_at_emptied_table(difference).await?;
        }
        self.store_filled(false).await
    }

    /// Takes an empty table for correct. Call it before a commit, which a crash may follow.
    pub async fn allow_empty(&mut self, session: &mut S) -> Result<(), OperatorError> {
        if self.is_empty(session).await? == Some(true) {
            self.store_filled(false).await?;
        }
        Ok(())
    }

    /// Stores whether a commit has left rows.
    pub async fn note_commit(&mut self, session: &mut S) -> Result<(), OperatorError> {
        if self
            .is_empty(session)
            .await?
            .is_none_or(|is_empty| !is_empty && self.is_filled)
        {
            return Ok(());
        }
        // With the lock, the task that looks last also stores last.
        let pool = self.pool.clone();
        let _guard = pool.definitions.lock().await;
        let is_filled = self.is_empty(session).await? == Some(false);
        self.store_filled(is_filled).await
    }

    /// Returns whether the table is empty although the last commit has left rows.
    pub async fn has_lost_rows(&mut self, session: &mut S) -> Result<bool, OperatorError> {
        if self.is_empty(session).await? != Some(true) {
            return Ok(false);
        }
        self.is_filled = false;
        Ok(self.remembers(WRITTEN).await? && self.remembers(FILLED).await?)
    }

    /// Returns `None` if the table is missing, or needs no such check.
    async fn is_empty(&self, session: &mut S) -> Result<Option<bool>, OperatorError> {
        if !self.lacks_id() || !self.drift.has_key {
            return Ok(None);
        }
        let sql = format!("SELECT 1 FROM {} LIMIT 1", self.name.quoted::<S>());
        match session.run("look for a row", &sql).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            lines => Ok(Some(lines?.is_empty())),
        }
    }

    pub async fn store_filled(&mut self, is_filled: bool) -> Result<(), OperatorError> {
        if let Some(report) = &self.drift.report
            && self.remembers(FILLED).await? != is_filled
        {
            let fact = self.drift.fact(FILLED);
            report.store_fact(&fact, is_filled.then_some(true)).await?;
        }
        self.is_filled = is_filled;
        Ok(())
    }
}
