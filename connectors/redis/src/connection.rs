//! One connection to the server, and the meaning of its errors.

use crate::settings::Address;
use millstream_connect::OperatorError;
use millstream_runtime::Clock;
use millstream_types::ErrorKind;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Pipeline, RedisConnectionInfo, ServerError, Value};
use rustls::pki_types::ServerName;
use std::convert::Infallible;
use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) const NO_CLUSTERS: &str =
    "this sink does not support Redis Cluster: use a server with `cluster-enabled no`";

/// A connection that opens when it is needed, and again after each error.
pub(crate) struct Connection {
    address: Address,
    clock: Arc<dyn Clock>,
    open: Option<Open>,
}

struct Open {
    client: MultiplexedConnection,
    /// Does the I/O of `client` while a request polls it.
    driver: Pin<Box<dyn Future<Output = Infallible> + Send>>,
}

/// Kind and reason of an error, without the server's address.
type Trouble = (ErrorKind, String);

impl Connection {
    pub fn new(address: Address, clock: Arc<dyn Clock>) -> Self {
        Self {
            address,
            clock,
            open: None,
        }
    }

    /// Sends at least one command, and returns the replies. Any reply that is an error fails the call.
    pub async fn send(&mut self, commands: &Pipeline) -> Result<Vec<Value>, OperatorError> {
        let clock = self.clock.as_ref();
        let sent = async {
            let mut open = match self.open.take() {
                Some(open) => open,
                None => within(clock, CONNECT_TIMEOUT, connect(&self.address)).await?,
            };
            let replies = within(clock, REPLY_TIMEOUT, open.send(commands)).await?;
            self.open = Some(open);
            Ok::<_, Trouble>(replies)
        };
        let sent = sent.await;
        let Address { host, port, .. } = &self.address;
        sent.map_err(|(kind, reason)| {
            OperatorError::new(kind, format!("Redis at {host}:{port}: {reason}"))
        })
    }
}

impl Open {
    async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Self, Trouble> {
        let info = RedisConnectionInfo::default().set_skip_set_lib_name();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let opened = MultiplexedConnection::new_with_config(&info, stream, config).await;
        let (client, driver) = opened.map_err(|error| broken(&error))?;
        let driver = Box::pin(async {
            driver.await;
            std::future::pending::<Infallible>().await
        });
        Ok(Self { client, driver })
    }

    async fn send(&mut self, commands: &Pipeline) -> Result<Vec<Value>, Trouble> {
        let replies = tokio::select! {
            replies = self.client.send_packed_commands(commands, 0, commands.len()) => replies,
            never = &mut self.driver => match never {},
        };
        let replies = replies.map_err(|error| broken(&error))?;
        match first_error(&replies) {
            Some(error) => Err(refusal(error)),
            None => Ok(replies),
        }
    }
}

/// Returns the text of a reply that is a string.
pub(crate) fn text(reply: &Value) -> Option<&str> {
    match reply {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        Value::SimpleString(text) => Some(text),
        _ => None,
    }
}

async fn connect(address: &Address) -> Result<Open, Trouble> {
    let stream = TcpStream::connect((address.host.as_str(), address.port)).await;
    let stream = stream.map_err(|error| broken(&error))?;
    stream.set_nodelay(true).map_err(|error| broken(&error))?;
    let mut open = match &address.tls {
        None => Open::over(stream).await?,
        Some(tls) => {
            let config = tls
                .client_config()
                .map_err(|error| (error.kind, error.message))?;
            let name =
                ServerName::try_from(address.host.clone()).map_err(|error| broken(&error))?;
            let stream = TlsConnector::from(Arc::new(config))
                .connect(name, stream)
                .await;
            Open::over(stream.map_err(|error| broken(&error))?).await?
        }
    };
    let mut login = redis::pipe();
    if let Some(password) = &address.password {
        login.cmd("AUTH").arg(address.user.as_deref()).arg(password);
    }
    if address.database != 0 {
        login.cmd("SELECT").arg(address.database);
    }
    if !login.is_empty() {
        open.send(&login).await?;
    }
    Ok(open)
}

async fn within<T>(
    clock: &dyn Clock,
    limit: Duration,
    call: impl Future<Output = Result<T, Trouble>>,
) -> Result<T, Trouble> {
    tokio::select! {
        result = call => result,
        () = clock.sleep(limit) => {
            let reason = format!("no answer within {limit:?}; check the server, the network, and the scheme in `url`");
            Err((ErrorKind::Timeout, reason))
        }
    }
}

fn first_error(replies: &[Value]) -> Option<&ServerError> {
    replies.iter().find_map(|reply| match reply {
        Value::ServerError(error) => Some(error),
        Value::Array(inner) => first_error(inner),
        _ => None,
    })
}

/// Describes an error of the network or of TLS.
fn broken(error: &dyn Error) -> Trouble {
    let reason = error.to_string();
    if let Some(remedy) = millstream_connect::Tls::remedy(&reason) {
        return (ErrorKind::Invalid, format!("{reason}; {remedy}"));
    }
    let remedy = if reason.contains("Connection refused") {
        "check that the server runs, and host and port in `url`"
    } else {
        "check that the server runs, and host, port and scheme in `url`: TLS needs rediss://, and tls.certificate_file if the server asks its clients for a certificate"
    };
    (ErrorKind::Unavailable, format!("{reason}; {remedy}"))
}

fn refusal(error: &ServerError) -> Trouble {
    let code = error.code();
    let details = error.details().unwrap_or_default();
    let (kind, remedy) = match code {
        "NOAUTH" | "WRONGPASS" => (
            ErrorKind::Unauthorized,
            "check the setting `password`, and the user in `url`",
        ),
        "NOPERM" => (
            ErrorKind::Unauthorized,
            "run ACL SETUSER USER ~PREFIX* ~millstream:offset:* +@read +@write +@transaction +select +info",
        ),
        "OOM" => (
            ErrorKind::Exhausted,
            "raise its maxmemory, or set `ttl_ms`; the sink goes on by itself",
        ),
        "READONLY" => (ErrorKind::Unavailable, "`url` must lead to the primary"),
        "MOVED" | "ASK" | "CROSSSLOT" | "CLUSTERDOWN" => (ErrorKind::Invalid, NO_CLUSTERS),
        "ERR" if !details.contains("max number of clients") => {
            (ErrorKind::Invalid, "check `url` and `password`")
        }
        // LOADING, BUSY, MISCONF, NOREPLICAS and MASTERDOWN pass.
        _ => (
            ErrorKind::Unavailable,
            "the sink goes on when the server accepts writes again",
        ),
    };
    (
        kind,
        format!("{code} {}; {remedy}", details.trim_end_matches('.')),
    )
}
