//! Ports to the users of the node and to the dispatch of statements.

use async_trait::async_trait;
use millstream_sasl::Credential;
use millstream_sql::{Error, Outcome, Request, Session};
use std::net::IpAddr;
use std::sync::Arc;

/// Users of the node.
pub trait Logins: Send + Sync + 'static {
    /// Returns whether clients must log in. It can change while the node runs.
    fn needs_login(&self) -> bool;

    fn anonymous(&self, from: IpAddr) -> Arc<dyn Statements>;

    /// Accepts the principal of a verified client certificate.
    fn certified(&self, principal: &str, from: IpAddr) -> Arc<dyn Statements>;

    /// Returns the SCRAM-SHA-256 credential of a user, or a dummy credential that no password matches.
    ///
    /// # Errors
    /// Too many logins have failed.
    fn begin(&self, user: &str, from: IpAddr) -> Result<Credential, Error>;

    /// Records the result of a login.
    ///
    /// # Errors
    /// The client has not proven its password.
    fn end(&self, user: &str, from: IpAddr, is_proven: bool) -> Result<Arc<dyn Statements>, Error>;
}

/// Runs the statements of one caller.
#[async_trait]
pub trait Statements: Send + Sync + 'static {
    fn user(&self) -> &str;

    /// Checks that the login is still valid.
    ///
    /// # Errors
    /// The user was deleted, or the caller is anonymous and the node now has users.
    fn check_login(&self) -> Result<(), Error>;

    /// Returns the engine with the caller's permissions, to describe statements.
    fn session(&self) -> &Session;

    /// Runs one statement. The next one sees its effect.
    async fn execute(&self, request: Request) -> Result<Outcome, Error>;
}
