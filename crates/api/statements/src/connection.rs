//! Statements of one caller over a long-lived connection, such as one of PostgreSQL's protocol.

use crate::Statements;
use crate::permissions::Client;
use millstream_access::Caller;
use millstream_sql::{Error, Outcome, Request, Session};
use std::sync::Arc;

/// Runs the statements of one caller.
pub struct Connection {
    statements: Arc<Statements>,
    client: Client,
}

impl Connection {
    #[must_use]
    pub fn new(statements: Arc<Statements>, caller: Caller) -> Self {
        Self {
            client: statements.client(caller),
            statements,
        }
    }

    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.client.caller
    }

    /// Describes a statement with the engine and the caller's permissions. `plan` runs again if it
    /// lacks a table that another node has just created.
    pub async fn describe<'a, T, F: Future<Output = Result<T, Error>>>(
        &'a self,
        plan: impl Fn(&'a Session) -> F,
    ) -> Result<T, Error> {
        self.statements
            .with_current_tables(|| plan(&self.client.session))
            .await
    }

    /// Runs one statement. The next one sees its effect.
    pub async fn execute(&self, request: Request) -> Result<Outcome, Error> {
        self.statements.run(&self.client, request, false).await
    }
}
