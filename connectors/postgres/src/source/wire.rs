//! A connection in replication mode, which `tokio-postgres` lacks: TLS, login, and messages.

use super::long_message::LongMessage;
use crate::address::SslMode;
use crate::connection::{CONNECT_LIMIT, Server, set};
use crate::tls;
use bytes::{Buf, Bytes, BytesMut};
use millstream_connect::OperatorError;
use millstream_connector_database::source::RowLimit;
use millstream_types::ErrorKind;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{self, ChannelBinding, ScramSha256};
use postgres_protocol::message::frontend;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;

const READ_BYTES: usize = 256 << 10;
/// Maximum size of a message, which is also PostgreSQL's.
const MESSAGE_BYTES_MAX: usize = 1 << 30;
const HEADER_BYTES: usize = 5;

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for S {}

/// A connection that is logged in and ready for commands.
pub(super) struct Wire {
    pub reader: Reader,
    pub writer: WriteHalf<Box<dyn Socket>>,
}

/// Failure of a connection, before the action is known.
pub(super) enum Failure {
    Io(io::Error),
    /// The body of an `ErrorResponse`.
    Refused(Bytes),
    Other(OperatorError),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl Failure {
    pub fn explain(self, server: &Server, action: &str) -> OperatorError {
        match self {
            Self::Io(error) => server.io_error(action, &error),
            Self::Refused(body) => {
                let field = |tag: u8| {
                    let mut fields = body.split(|byte| *byte == 0);
                    let text = fields.find_map(|field| field.strip_prefix(&[tag]));
                    text.map(String::from_utf8_lossy)
                };
                let texts: Vec<_> = [field(b'M'), field(b'D')].into_iter().flatten().collect();
                server.refusal(action, &field(b'C').unwrap_or_default(), &texts.join(": "))
            }
            Self::Other(error) => error,
        }
    }
}

impl Wire {
    pub async fn connect(server: &Server, version: u32) -> Result<Self, OperatorError> {
        const ACTION: &str = "connect for replication";
        let connect = async {
            let (socket, binding) = open_socket(server).await?;
            let (socket, writer) = tokio::io::split(socket);
            let reader = Reader {
                socket,
                buffer: BytesMut::new(),
                row_limit: RowLimit::of(&server.runtime),
                long: None,
            };
            let mut wire = Self { reader, writer };
            wire.log_in(server, binding).await?;
            let own = ["wal_sender_timeout = '60s'", "idle_session_timeout = 0"];
            wire.query(&set("SESSION", version, &own)).await?;
            Ok(wire)
        };
        let connected: Result<Self, Failure> =
            server.limited(CONNECT_LIMIT, ACTION, connect).await?;
        connected.map_err(|failure| failure.explain(server, ACTION))
    }

    /// Runs a command until it has ended or begins to stream. Returns the values of its rows.
    pub async fn query(&mut self, command: &str) -> Result<Vec<String>, Failure> {
        self.send(|out| frontend::query(command, out)).await?;
        self.finish().await
    }

    async fn finish(&mut self) -> Result<Vec<String>, Failure> {
        let mut values = Vec::new();
        loop {
            match self.reader.message().await? {
                (b'Z' | b'W', _) => return Ok(values),
                (b'D', mut row) => {
                    for _ in 0..row.try_get_u16().map_err(io::Error::from)? {
                        let length = row.try_get_i32().map_err(io::Error::from)?;
                        let length = usize::try_from(length).unwrap_or(0).min(row.len());
                        values.push(String::from_utf8_lossy(&row.split_to(length)).into_owned());
                    }
                }
                _ => {}
            }
        }
    }

    async fn log_in(
        &mut self,
        server: &Server,
        mut binding: Option<Vec<u8>>,
    ) -> Result<(), Failure> {
        let address = &server.address;
        let parameters = [
            ("user", address.user()),
            ("database", address.database()),
            ("replication", "database"),
            ("client_encoding", "UTF8"),
            ("application_name", &address.application_name),
        ];
        let options = address.options.as_deref().map(|text| ("options", text));
        let parameters = parameters.into_iter().chain(options);
        self.send(|out| frontend::startup_message(parameters, out))
            .await?;
        let password = || {
            let password = address.password.as_deref().map(str::as_bytes);
            password.ok_or_else(|| Failure::Other(server.missing_password()))
        };
        let refuse =
            |reason| Failure::Other(server.failure(ErrorKind::Unauthorized, "log in", reason));
        loop {
            match self.authentication().await? {
                (10, _) => self.scram(password()?, binding.take()).await?,
                _ if binding.is_some() => {
                    return Err(refuse("the server offers no channel binding"));
                }
                (0, _) => return self.finish().await.map(drop),
                (3, _) => {
                    let password = password()?;
                    self.send(|out| frontend::password_message(password, out))
                        .await?;
                }
                (5, mut body) => {
                    let salt = body.try_get_u32().map_err(io::Error::from)?.to_be_bytes();
                    let hash = md5_hash(address.user().as_bytes(), password()?, salt);
                    self.send(|out| frontend::password_message(hash.as_bytes(), out))
                        .await?;
                }
                _ => {
                    return Err(refuse(
                        "pg_hba.conf asks for a method other than scram-sha-256, md5, password, cert or trust",
                    ));
                }
            }
        }
    }

    async fn scram(&mut self, password: &[u8], binding: Option<Vec<u8>>) -> Result<(), Failure> {
        let (mechanism, binding) = match binding {
            Some(hash) => (
                sasl::SCRAM_SHA_256_PLUS,
                ChannelBinding::tls_server_end_point(hash),
            ),
            None => (sasl::SCRAM_SHA_256, ChannelBinding::unsupported()),
        };
        let mut scram = ScramSha256::new(password, binding);
        self.send(|out| frontend::sasl_initial_response(mechanism, scram.message(), out))
            .await?;
        scram.update(&self.authentication().await?.1)?;
        self.send(|out| frontend::sasl_response(scram.message(), out))
            .await?;
        Ok(scram.finish(&self.authentication().await?.1)?)
    }

    /// Returns the code and the content of the next authentication message.
    async fn authentication(&mut self) -> Result<(u32, Bytes), Failure> {
        loop {
            if let (b'R', mut body) = self.reader.message().await? {
                return Ok((body.try_get_u32().map_err(io::Error::from)?, body));
            }
        }
    }

    async fn send(
        &mut self,
        write: impl FnOnce(&mut BytesMut) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut message = BytesMut::new();
        write(&mut message)?;
        self.writer.write_all(&message).await?;
        self.writer.flush().await
    }
}

/// The receiving side of a connection.
pub(super) struct Reader {
    socket: ReadHalf<Box<dyn Socket>>,
    buffer: BytesMut,
    row_limit: RowLimit,
    /// The message that is arriving, if it is longer than that limit.
    long: Option<LongMessage>,
}

impl Reader {
    /// Returns the tag and body of the next message, if it has arrived.
    pub fn buffered(&mut self) -> Result<Option<(u8, Bytes)>, Failure> {
        if let Some(long) = &mut self.long {
            let content = long.read(&mut self.buffer)?;
            self.long.take_if(|_| content.is_some());
            return Ok(content.map(|content| (b'd', content)));
        }
        let Some([tag, length @ ..]) = self.buffer.first_chunk::<HEADER_BYTES>().copied() else {
            return Ok(None);
        };
        let bytes = u32::from_be_bytes(length) as usize + 1;
        if !(HEADER_BYTES..=MESSAGE_BYTES_MAX).contains(&bytes) {
            return Err(io::Error::other("the answer is not PostgreSQL's protocol").into());
        }
        if tag == b'd' && bytes > self.row_limit.0 {
            self.buffer.advance(HEADER_BYTES);
            self.long = Some(LongMessage::new(bytes - HEADER_BYTES, self.row_limit));
            return self.buffered();
        }
        if self.buffer.len() < bytes {
            self.buffer.reserve(bytes - self.buffer.len());
            return Ok(None);
        }
        let mut body = self.buffer.split_to(bytes).freeze();
        body.advance(HEADER_BYTES);
        if bytes > READ_BYTES {
            // The memory of a large message is released with it.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        match tag {
            b'E' => Err(Failure::Refused(body)),
            _ => Ok(Some((tag, body))),
        }
    }

    /// Waits for more bytes. Cancel-safe.
    pub async fn fill(&mut self) -> io::Result<()> {
        if self.buffer.capacity() == self.buffer.len() {
            self.buffer.reserve(READ_BYTES);
        }
        match self.socket.read_buf(&mut self.buffer).await? {
            0 => Err(io::Error::other("the server closed the connection")),
            _ => Ok(()),
        }
    }

    async fn message(&mut self) -> Result<(u8, Bytes), Failure> {
        loop {
            if let Some(message) = self.buffered()? {
                return Ok(message);
            }
            self.fill().await?;
        }
    }
}

/// Returns the socket, and the data of the channel binding if the address requires one.
async fn open_socket(server: &Server) -> Result<(Box<dyn Socket>, Option<Vec<u8>>), Failure> {
    let address = &server.address;
    let mut socket = TcpStream::connect((address.host.as_str(), address.port)).await?;
    socket.set_nodelay(true)?;
    let mut has_tls = false;
    if address.ssl_mode != SslMode::Disable {
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        socket.write_all(&request).await?;
        has_tls = socket.read_u8().await? == b'S';
    }
    if !has_tls {
        if address.ssl_mode >= SslMode::Require || address.needs_channel_binding {
            let reason = "the connection has no TLS, which `url` requires";
            return Err(Failure::Other(server.failure(
                ErrorKind::Invalid,
                "connect",
                reason,
            )));
        }
        return Ok((Box::new(socket), None));
    }
    let config = Arc::new(server.tls_config().map_err(Failure::Other)?);
    let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
    let socket = tokio_rustls::TlsConnector::from(config)
        .connect(name, socket)
        .await?;
    let certificate = socket
        .get_ref()
        .1
        .peer_certificates()
        .and_then(<[_]>::first);
    let binding = address
        .needs_channel_binding
        .then(|| tls::end_point(certificate.map_or(&[], |certificate| certificate)));
    Ok((Box::new(socket), binding))
}
