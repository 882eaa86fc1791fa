//! Statements of one caller over a long-lived connection, such as one of PostgreSQL's protocol.

use crate::permissions::Client;
use crate::{Load, Statements, Transaction};
use millstream_access::Caller;
use millstream_sql::{Error, Insert, Outcome, PendingTables, Request, Right, Session};
use std::sync::Arc;
use std::sync::atomic::Ordering;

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

    /// Returns whether a topic or view exists for the caller.
    #[must_use]
    pub fn has_table(&self, name: &str, pending: &PendingTables) -> bool {
        let topics = self.statements.streams.topics.as_ref();
        let exists =
            pending.topic(name, topics).is_some() || self.session().views.query(name).is_some();
        exists && self.may_describe(name)
    }

    /// Returns whether a stream or materialized view exists for the caller.
    #[must_use]
    pub fn has_stream(&self, name: &str) -> bool {
        self.statements.stored_stream(name).is_some() && self.may_describe(name)
    }

    /// Returns whether an index exists for the caller.
    #[must_use]
    pub fn has_index(&self, name: &str) -> bool {
        self.statements.stored_index(self.caller(), name).is_some()
    }

    /// Returns whether a schema has a topic or view for the caller.
    #[must_use]
    pub fn has_schema(&self, schema: &str) -> bool {
        let prefix = format!("{schema}.");
        let topics = self.statements.streams.topics.topics().into_iter();
        let mut names = topics
            .map(|topic| topic.name)
            .chain(self.session().views.names());
        names.any(|name| name.starts_with(&prefix) && self.may_describe(&name))
    }

    /// Waits until this node knows the objects that other nodes have created.
    pub async fn catch_up(&self) {
        self.statements.other_nodes().catch_up().await;
    }

    /// Starts to collect rows for these columns of a topic, or for all its fields.
    pub fn load(
        &self,
        topic: &str,
        columns: &[String],
        transaction: &Transaction,
    ) -> Result<Load, Error> {
        let insert = Insert {
            topic: topic.to_owned(),
            columns: columns.to_vec(),
            query: String::new(),
        };
        Load::start(
            &self.statements,
            self.caller().clone(),
            &insert,
            transaction,
        )
    }

    /// Adds the rows of a load to the transaction with which it has started, or commits them by
    /// themselves. Returns their number.
    pub async fn finish_load(
        &self,
        load: Load,
        transaction: Option<&mut Transaction>,
    ) -> Result<usize, Error> {
        Box::pin(load.finish(&self.statements, &self.client, transaction)).await
    }

    /// Returns the new warnings about the views that statements have read.
    #[must_use]
    pub fn take_warnings(&self) -> Vec<String> {
        self.client.take_warnings()
    }

    /// Runs one statement in a transaction, or commits it by itself. The next one sees its effect.
    /// After an error, the transaction must be dropped or rolled back to a savepoint.
    pub async fn execute(
        &self,
        request: Request,
        transaction: Option<&mut Transaction>,
    ) -> Result<Outcome, Error> {
        match transaction {
            Some(transaction) => {
                self.statements
                    .run_in(&self.client, request, transaction)
                    .await
            }
            None => self.statements.run(&self.client, request, false).await,
        }
    }

    /// Writes the changes of a transaction, all or none.
    pub async fn commit(&self, transaction: Transaction) -> Result<(), Error> {
        self.statements.commit(&self.client, transaction).await
    }

    /// Returns whether a commit has begun to write since the last call. After a timeout or a cancel,
    /// its outcome is unknown.
    pub fn take_begun_commit(&self) -> bool {
        self.client.has_begun_commit.swap(false, Ordering::Relaxed)
    }

    fn may_describe(&self, name: &str) -> bool {
        self.session().access.may(Right::Describe, name)
    }
}
