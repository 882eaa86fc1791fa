//! Statements of one caller over a long-lived connection, such as one of PostgreSQL's protocol.

use crate::permissions::Client;
use crate::{Load, Statements};
use millstream_access::Caller;
use millstream_sql::{Error, Insert, Outcome, Request, Session};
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

    /// Returns the engine with the caller's permissions, to describe statements.
    #[must_use]
    pub fn session(&self) -> &Session {
        &self.client.session
    }

    /// Starts to collect rows for these columns of a topic, or for all its fields.
    pub fn load(&self, topic: &str, columns: &[String]) -> Result<Load, Error> {
        let insert = Insert {
            topic: topic.to_owned(),
            columns: columns.to_vec(),
            query: String::new(),
        };
        Load::start(self.statements.clone(), self.caller().clone(), &insert)
    }

    /// Returns the new warnings about the views that statements have read.
    #[must_use]
    pub fn take_warnings(&self) -> Vec<String> {
        self.client.take_warnings()
    }

    /// Runs one statement. The next one sees its effect.
    pub async fn execute(&self, request: Request) -> Result<Outcome, Error> {
        self.statements.run(&self.client, request, false).await
    }
}
