//! Runs the queries of alerts.

use async_trait::async_trait;
use millstream_access::Access;
use millstream_events::{AlertQueries, AlertRows, AlertSpec};
use millstream_sql::{Command, split_statements};
use millstream_statements::Statements;
use millstream_task::{DeploymentKey, Error, Host};
use millstream_types::ErrorKind;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// SQL with the rights of an alert's author.
pub struct AuthorQueries {
    pub statements: Arc<Statements>,
    pub access: Arc<Access>,
    pub host: Host,
}

#[async_trait]
impl AlertQueries for AuthorQueries {
    fn check(&self, sql: &str) -> Result<(), Error> {
        match split_statements(sql)?.as_slice() {
            [statement] if Command::parse(statement)? == Command::Query => Ok(()),
            _ => Err(Error::new(
                ErrorKind::Invalid,
                "the sql of an alert must be one query, such as SELECT sku FROM stock WHERE n < 5",
            )),
        }
    }

    async fn run(&self, alert: &DeploymentKey, spec: &AlertSpec) -> Result<AlertRows, Error> {
        let caller = match self.host.deployment(alert).and_then(|stored| stored.author) {
            Some(author) => self.access.on_behalf_of(&author)?,
            None => self.access.anonymous(Ipv4Addr::LOCALHOST.into()),
        };
        if caller.lacks_login() {
            let message = format!(
                "the cluster has users now, and the alert has no author: run `millstream alert take-over {}`",
                alert.name
            );
            return Err(Error::new(ErrorKind::Unauthorized, message));
        }
        let mut result = self
            .statements
            .query_unattended(caller, spec.query(), spec.meaning)
            .await?;
        // The other warnings are lasting advice, such as about a faster way to read a topic.
        result
            .warnings
            .retain(|one| one.contains(millstream_sql::OUT_OF_DATE));
        Ok(AlertRows {
            lines: result.body,
            warnings: result.warnings,
        })
    }
}
