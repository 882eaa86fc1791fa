//! Implements the PostgreSQL server's ports for users and statements.

use super::Statements;
use super::access::Client;
use async_trait::async_trait;
use millstream_access::{Access, Caller};
use millstream_postgres::{Logins, Statements as Port};
use millstream_sasl::{Credential, Scram};
use millstream_sql::{Error, Outcome, Request, Session};
use std::net::IpAddr;
use std::sync::Arc;

pub struct NodeLogins {
    pub access: Arc<Access>,
    pub statements: Arc<Statements>,
}

impl NodeLogins {
    fn connection(&self, caller: Caller) -> Arc<dyn Port> {
        Arc::new(Connection { client: self.statements.client(caller), statements: self.statements.clone() })
    }
}

impl Logins for NodeLogins {
    fn needs_login(&self) -> bool {
        self.access.needs_login()
    }

    fn anonymous(&self, from: IpAddr) -> Arc<dyn Port> {
        self.connection(self.access.anonymous(from))
    }

    fn certified(&self, principal: &str, from: IpAddr) -> Arc<dyn Port> {
        self.connection(self.access.certified(principal, from))
    }

    fn begin(&self, user: &str, from: IpAddr) -> Result<Credential, Error> {
        self.access.begin_login(user, from)?;
        Ok(self.access.credential(Scram::Sha256, user))
    }

    fn end(&self, user: &str, from: IpAddr, is_proven: bool) -> Result<Arc<dyn Port>, Error> {
        Ok(self.connection(self.access.end_login(user, from, is_proven)?))
    }
}

struct Connection {
    statements: Arc<Statements>,
    client: Client,
}

#[async_trait]
impl Port for Connection {
    fn user(&self) -> &str {
        self.client.caller.name()
    }

    fn check_login(&self) -> Result<(), Error> {
        Ok(self.client.caller.require_current()?)
    }

    fn session(&self) -> &Session {
        &self.client.session
    }

    async fn execute(&self, request: Request) -> Result<Outcome, Error> {
        self.statements.run(&self.client, request, false).await
    }
}
