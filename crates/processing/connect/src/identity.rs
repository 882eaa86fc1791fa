//! Notices that the index or table of a sink was replaced by one that lacks its earlier rows.

use crate::{OperatorError, Report, SinkContext};

const FACT: &str = "id of the target";

/// The id that a store has given to the target of a task.
pub struct TargetIdentity {
    /// Handle of the task, from `report_to`.
    pub report: Option<Report>,
    connector: String,
    known: Option<String>,
}

impl TargetIdentity {
    /// Creates the identity of a target that the task has yet to look at.
    #[must_use]
    pub fn new(context: &SinkContext) -> Self {
        Self {
            report: None,
            connector: context.connector.clone(),
            known: None,
        }
    }

    /// Returns whether earlier rows went to a target. A task that starts then checks the id at
    /// once, because its topic may stay quiet.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn is_stored(&self) -> Result<bool, OperatorError> {
        match &self.report {
            Some(report) => Ok(report.load_fact::<String>(FACT).await?.is_some()),
            None => Ok(false),
        }
    }

    /// Stores the id, with a lasting warning if earlier rows went to another one. `target` is a
    /// name such as "index orders". A missing target has an empty id.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn check(&mut self, target: &str, id: &str) -> Result<(), OperatorError> {
        let is_new = self.known.as_deref() != Some(id);
        let Some(report) = self.report.as_ref().filter(|_| is_new) else {
            return Ok(());
        };
        let stored: Option<String> = report.load_fact(FACT).await?;
        if stored
            .as_deref()
            .is_some_and(|stored| !stored.is_empty() && stored != id)
        {
            let warning = format!(
                "{target} is not the one that got the earlier records, so it may lack them; `millstream connector reset {} --to earliest` writes them again",
                self.connector
            );
            report.warn(warning).await?;
        }
        if stored.as_deref() != Some(id) {
            report.store_fact(FACT, id.to_owned()).await?;
        }
        self.known = Some(id.to_owned());
        Ok(())
    }
}
