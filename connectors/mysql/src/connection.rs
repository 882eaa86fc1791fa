//! Opens connections with fixed session settings, and gives the driver's errors a kind and a
//! remedy.

use crate::address::{Address, SslMode};
use millstream_connect::OperatorError;
use millstream_runtime::{Clock, MemorySize, Pause};
use millstream_types::ErrorKind;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error, IoError, ServerError};
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

/// The protocol's limit. A binlog event can be larger than the server's `max_allowed_packet`.
const PACKET_BYTES_MAX: usize = 1 << 30;

/// Makes values independent of the server's defaults. The long network timeouts let a session
/// survive backpressure, and the short lock timeout keeps it from waiting behind DDL for a year.
/// The server's guards against careless statements would refuse the emptying or reading of a whole table.
const SESSION: &str = "SET NAMES utf8mb4, time_zone = '+00:00', autocommit = 1, \
    sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION', \
    sql_select_limit = 18446744073709551615, lock_wait_timeout = 30, \
    net_read_timeout = 600, net_write_timeout = 3600, wait_timeout = 28800, \
    sql_safe_updates = 0, sql_big_selects = 1 \
    /*!50708 , max_execution_time = 0 */ /*M! , max_statement_time = 0 */";

/// The two families of servers, which differ in binlog events, GTIDs and some SQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flavor {
    /// MySQL and servers that are derived from its recent versions.
    MySql,
    /// MariaDB.
    MariaDb,
}

/// An open session.
pub struct Connection {
    /// The driver's connection. Run its calls through [`Server::within`].
    pub conn: Conn,
    /// Family of the server.
    pub flavor: Flavor,
    /// The server's `max_allowed_packet`, which limits the size of a statement.
    pub statement_bytes_max: usize,
}

/// A server to connect to. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    address: Arc<Address>,
    clock: Arc<dyn Clock>,
    packet_bytes_max: usize,
}

impl Server {
    /// Creates the handle without I/O.
    #[must_use]
    pub fn new(address: Address, clock: Arc<dyn Clock>) -> Self {
        Self {
            address: Arc::new(address),
            clock,
            packet_bytes_max: PACKET_BYTES_MAX,
        }
    }

    /// Limits a row or a binlog event to a quarter of the node's memory. The driver holds it twice.
    #[must_use]
    pub fn for_node_of(mut self, size: MemorySize) -> Self {
        self.packet_bytes_max = PACKET_BYTES_MAX.min(size.0 / 4);
        self
    }

    #[must_use]
    pub const fn packet_bytes_max(&self) -> usize {
        self.packet_bytes_max
    }

    /// Returns the reason for a packet above that limit, with the remedy.
    #[must_use]
    pub fn long_packet(&self) -> String {
        format!(
            "a row or a binlog event exceeds the limit of {} bytes, a quarter of node.memory.bytes; raise that, and resume the connector",
            self.packet_bytes_max
        )
    }

    /// Returns the address.
    #[must_use]
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Opens a session in UTF-8, UTC and strict mode.
    ///
    /// # Errors
    /// A retriable kind if the server is down, and `Unauthorized` if it refuses the account.
    pub async fn connect(&self) -> Result<Connection, OperatorError> {
        self.within(CONNECT_TIMEOUT, "connect", self.open()).await
    }

    /// Runs a call of the driver with a time limit. `action` follows "cannot" in the message, as in
    /// "read table shop.orders".
    ///
    /// # Errors
    /// See [`Self::error`]. After a retriable error the connection must be dropped.
    pub async fn within<T>(
        &self,
        limit: Duration,
        action: &str,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, OperatorError> {
        self.limited(limit, call)
            .await
            .map_err(|error| self.error(action, &error))
    }

    /// Like [`Self::within`], for callers that branch on the server's error code.
    ///
    /// # Errors
    /// The error of the call, or an I/O error of the kind `TimedOut`.
    pub async fn limited<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        Pause::Database.sometimes().await;
        tokio::select! {
            biased;
            result = call => result,
            () = self.clock.sleep(limit) => {
                let message = format!("no answer within {} s", limit.as_secs());
                Err(io::Error::new(io::ErrorKind::TimedOut, message).into())
            }
        }
    }

    /// Converts an error of the driver. The message names the server, the action and the remedy.
    #[must_use]
    pub fn error(&self, action: &str, error: &Error) -> OperatorError {
        let (kind, reason) = match error {
            Error::Server(error) => server_error(error),
            Error::Io(IoError::Io(error)) => self.io_error(error),
            Error::Io(IoError::Tls(error)) => (ErrorKind::Invalid, tls_reason(error)),
            Error::Driver(error) => driver_error(error),
            Error::Other(_) | Error::Url(_) => (ErrorKind::Invalid, error.to_string()),
        };
        let address = &self.address;
        OperatorError::new(
            kind,
            format!("MySQL at {address}: cannot {action}: {reason}"),
        )
    }

    async fn open(&self) -> Result<Connection, Error> {
        let plain = self
            .address
            .options()
            .prefer_socket(false)
            .tcp_keepalive(Some(TCP_KEEPALIVE))
            .max_allowed_packet(Some(self.packet_bytes_max))
            .wait_timeout(Some(0));
        let opened = Conn::new(plain.clone().ssl_opts(self.address.tls_options())).await;
        let mut conn = match opened {
            Err(Error::Driver(DriverError::NoClientSslFlagFromServer))
                if self.address.ssl_mode() == SslMode::Preferred =>
            {
                Conn::new(plain).await?
            }
            opened => opened?,
        };
        conn.query_drop(SESSION).await?;
        let facts = "SELECT @@version LIKE '%MariaDB%', @@max_allowed_packet";
        let (is_mariadb, statement_bytes_max) =
            conn.query_first(facts).await?.unwrap_or((false, 0));
        let flavor = if is_mariadb {
            Flavor::MariaDb
        } else {
            Flavor::MySql
        };
        Ok(Connection {
            conn,
            flavor,
            statement_bytes_max,
        })
    }

    fn io_error(&self, error: &io::Error) -> (ErrorKind, String) {
        let is_tls = error
            .get_ref()
            .is_some_and(|inner| inner.is::<rustls::Error>());
        match (error.kind(), self.address.uses_files()) {
            _ if is_tls => (ErrorKind::Invalid, tls_reason(error)),
            // The driver does not export the type of this error.
            _ if error.to_string().contains("max_allowed_packet") => {
                (ErrorKind::Invalid, self.long_packet())
            }
            (io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied, true) => (
                ErrorKind::Invalid,
                format!("{error}; check that the node can read the files of ssl-ca or `tls`"),
            ),
            (io::ErrorKind::TimedOut, _) => (ErrorKind::Timeout, error.to_string()),
            _ => (
                ErrorKind::Unavailable,
                format!("{error}; check that the server runs, and the host and port in `url`"),
            ),
        }
    }
}

/// Returns the code of an error that the server sent, such as 1213 for a deadlock.
#[must_use]
pub fn error_code(error: &Error) -> Option<u16> {
    match error {
        Error::Server(error) => Some(error.code),
        _ => None,
    }
}

/// Quotes the name of a database, table or column.
#[must_use]
pub fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Explains that an account has no privilege on a database. Such an account cannot connect, so only
/// the server's message tells its host.
fn denied_database(error: &ServerError) -> Option<String> {
    let message = (error.code == 1044).then_some(&error.message)?;
    let (account, database) = message
        .split_once("for user ")?
        .1
        .split_once(" to database ")?;
    let database = quote(database.trim_matches('\''));
    Some(format!(
        "{message} (error 1044); check the name of the database. A source needs SELECT on it, and a sink: GRANT CREATE, ALTER, SELECT, INSERT, UPDATE, DELETE ON {database}.* TO {account}"
    ))
}

fn server_error(error: &ServerError) -> (ErrorKind, String) {
    if let Some(reason) = denied_database(error) {
        return (ErrorKind::Unauthorized, reason);
    }
    let (kind, remedy) = match error.code {
        1045 | 1698 => (ErrorKind::Unauthorized, "check the user and the password"),
        1044 | 1142 | 1143 | 1227 => (
            ErrorKind::Unauthorized,
            "grant the privilege; `millstream connector validate` prints the statement",
        ),
        1130 => (
            ErrorKind::Unauthorized,
            "create the user for the address of this node",
        ),
        1820 | 1862 | 3118 | 4151 => (ErrorKind::Unauthorized, "renew the account with ALTER USER"),
        3159 => (ErrorKind::Invalid, "add ?ssl-mode=required to `url`"),
        1049 => (
            ErrorKind::NotFound,
            "create the database, or correct its name in `url`",
        ),
        1146 => (ErrorKind::NotFound, ""),
        1129 => (ErrorKind::Unavailable, "run FLUSH HOSTS on the server"),
        // The server lacks connections, memory or disk space.
        1021 | 1037 | 1038 | 1040 | 1041 | 1114 | 1135 | 1203 | 1206 | 1226 => {
            (ErrorKind::Exhausted, "")
        }
        // A lock wait or a statement took too long.
        1205 | 1969 | 3024 => (ErrorKind::Timeout, ""),
        // Shutdown, killed session, deadlock, concurrent DDL, or read-only during a failover.
        1047 | 1053 | 1180 | 1213 | 1290 | 1317 | 1412 | 1615 | 1792 | 1836 | 1927 | 3032
        | 4031 => (ErrorKind::Unavailable, ""),
        1152 | 1154..=1161 | 1184 => (ErrorKind::Unavailable, ""),
        _ => (ErrorKind::Invalid, ""),
    };
    let separator = if remedy.is_empty() { "" } else { "; " };
    let ServerError { code, message, .. } = error;
    (kind, format!("{message} (error {code}){separator}{remedy}"))
}

fn driver_error(error: &DriverError) -> (ErrorKind, String) {
    match error {
        DriverError::ConnectionClosed
        | DriverError::PacketOutOfOrder
        | DriverError::UnexpectedPacket { .. } => (ErrorKind::Unavailable, error.to_string()),
        DriverError::NoClientSslFlagFromServer => (
            ErrorKind::Invalid,
            "the server has no TLS; give it a certificate, or change ssl-mode in `url`".into(),
        ),
        DriverError::UnknownAuthPlugin { .. }
        | DriverError::CleartextPluginDisabled
        | DriverError::MysqlOldPasswordDisabled => (
            ErrorKind::Unauthorized,
            "the account's authentication plugin is not supported; use caching_sha2_password or \
             mysql_native_password"
                .into(),
        ),
        _ => (ErrorKind::Invalid, error.to_string()),
    }
}

fn tls_reason(error: &dyn std::fmt::Display) -> String {
    format!("TLS failed: {error}; check ssl-mode and ssl-ca in `url`")
}
