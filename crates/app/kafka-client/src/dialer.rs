//! Opens connections to brokers: TCP, TLS and the SASL login.

use crate::connection::{Connection, Stream};
use crate::iam::Iam;
use crate::scram::Exchange;
use crate::tls::Tls;
use crate::{Error, codes, wire_string};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use millstream_sasl::{Mechanism, Scram};
use millstream_tls::ClientTls;
use millstream_types::ErrorKind;
use ring::rand::{SecureRandom, SystemRandom};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::net::TcpStream;

/// Longest wait for the TCP and TLS handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Encryption and login. Without both, the client uses plain text and is anonymous.
pub struct Security {
    pub tls: Option<ClientTls>,
    pub login: Option<Login>,
    pub wording: Wording,
}

/// Place in which the user has configured the client, which messages name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wording {
    Flags,
    Settings,
}

impl Wording {
    #[must_use]
    pub const fn pick<'a>(self, flags: &'a str, settings: &'a str) -> &'a str {
        match self {
            Self::Flags => flags,
            Self::Settings => settings,
        }
    }
}

pub enum Login {
    Password {
        user: String,
        password: String,
        /// Without a mechanism the client tries both kinds of SCRAM, and then PLAIN if the
        /// connection has TLS.
        mechanism: Option<Mechanism>,
    },
    /// Amazon MSK, with the AWS credentials of this process. It needs TLS.
    MskIam {
        /// Without a region, the broker's host name or the AWS settings have it.
        region: Option<String>,
    },
}

struct Password {
    user: String,
    password: String,
    mechanism: Option<Mechanism>,
}

enum Credentials {
    Password(Password),
    Iam(Iam),
}

pub struct Dialer {
    tls: Option<Tls>,
    credentials: Option<Credentials>,
    wording: Wording,
    /// Mechanism of the first successful login.
    accepted: OnceLock<Mechanism>,
}

impl Dialer {
    pub fn new(security: Security) -> Result<Self, Error> {
        let wording = security.wording;
        let tls = security.tls.map(|files| Tls::new(&files, wording));
        let tls = tls.transpose()?;
        let credentials = match security.login {
            None => None,
            Some(Login::Password {
                user,
                password,
                mechanism,
            }) => Some(Credentials::Password(Password {
                user,
                password,
                mechanism,
            })),
            Some(Login::MskIam { .. }) if tls.is_none() => {
                let message = "the login with IAM needs TLS, because its token works like a password: set `tls`";
                return Err(Error::new(ErrorKind::Invalid, message));
            }
            Some(Login::MskIam { region }) => Some(Credentials::Iam(Iam::new(region, &[])?)),
        };
        Ok(Self {
            tls,
            credentials,
            wording,
            accepted: OnceLock::new(),
        })
    }

    pub fn has_login(&self) -> bool {
        self.credentials.is_some()
    }

    pub const fn wording(&self) -> Wording {
        self.wording
    }

    pub async fn connect(&self, address: &str) -> Result<Connection, Error> {
        match &self.credentials {
            None => self.open(address).await,
            Some(Credentials::Password(login)) => self.with_password(address, login).await,
            Some(Credentials::Iam(iam)) => self.with_iam(address, iam).await,
        }
    }

    async fn with_password(&self, address: &str, login: &Password) -> Result<Connection, Error> {
        let mut offered = Vec::<String>::new();
        let mut is_refused = false;
        for mechanism in self.mechanisms(login) {
            if !offered.is_empty() && !offered.iter().any(|name| name == mechanism.name()) {
                continue;
            }
            // A broker closes the connection after it has refused a mechanism or a password.
            let Some(mut connection) = self.handshake(address, mechanism, &mut offered).await?
            else {
                continue;
            };
            match authenticate(&mut connection, mechanism, login).await {
                Ok(()) => {
                    self.accepted.get_or_init(|| mechanism);
                    return Ok(connection);
                }
                Err(error) if error.kind == ErrorKind::Unauthorized => is_refused = true,
                Err(error) => return Err(error),
            }
        }
        Err(self.login_failed(address, login, &offered, is_refused))
    }

    async fn with_iam(&self, address: &str, iam: &Iam) -> Result<Connection, Error> {
        let token = iam.token(address).await?;
        let mut offered = Vec::new();
        let opened = self.handshake(address, Mechanism::OAuthBearer, &mut offered);
        let reason = match opened.await? {
            None => format!("the listener offers only {}", offered.join(", ")),
            Some(mut connection) => {
                let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
                match sasl_step(&mut connection, message).await {
                    Ok(challenge) if challenge.is_empty() => return Ok(connection),
                    // The answer to a refused token is a challenge with the reason (RFC 7628).
                    Ok(challenge) => challenge,
                    Err(error) if error.kind == ErrorKind::Unauthorized => error.message,
                    Err(error) => return Err(error),
                }
            }
        };
        let message = format!(
            "can't log in to {address} with IAM in the region {}: {reason}; check that this is the port for IAM, that the node's AWS identity may do kafka-cluster:Connect, and `aws_region`",
            iam.region(address)
        );
        Err(Error::new(ErrorKind::Unauthorized, message))
    }

    /// Opens a connection for a login, unless the listener lacks the mechanism. Sets `offered` to
    /// the listener's mechanisms.
    async fn handshake(
        &self,
        address: &str,
        mechanism: Mechanism,
        offered: &mut Vec<String>,
    ) -> Result<Option<Connection>, Error> {
        let mut connection = self.open(address).await?;
        let request = SaslHandshakeRequest::default().with_mechanism(wire_string(mechanism.name()));
        let response = connection.call(&request).await?;
        let names = response.mechanisms.iter();
        *offered = names.map(|name| name.as_str().to_owned()).collect();
        match Code::try_from_code(response.error_code) {
            Some(Code::UnsupportedSaslMechanism) => return Ok(None),
            Some(Code::IllegalSaslState) => {
                let login = self.wording.pick(
                    "--user and MILLSTREAM_USER",
                    "`user`, `password` and `sasl_mechanism`",
                );
                let message = format!("the listener at {address} has no logins; remove {login}");
                return Err(Error::new(ErrorKind::Unauthorized, message));
            }
            _ => codes::check(response.error_code, None, &format!("log in to {address}"))?,
        }
        Ok(Some(connection))
    }

    fn mechanisms(&self, login: &Password) -> Vec<Mechanism> {
        if let Some(mechanism) = login.mechanism.or(self.accepted.get().copied()) {
            return vec![mechanism];
        }
        let plain = self.tls.as_ref().map(|_| Mechanism::Plain);
        Scram::ALL
            .into_iter()
            .map(Mechanism::Scram)
            .chain(plain)
            .collect()
    }

    fn login_failed(
        &self,
        address: &str,
        login: &Password,
        offered: &[String],
        is_refused: bool,
    ) -> Error {
        let mut reason = if is_refused {
            let names = self
                .wording
                .pick("--user and MILLSTREAM_PASSWORD", "`user` and `password`");
            format!("the user or the password is wrong; check {names}")
        } else {
            format!("the listener offers only {}", offered.join(", "))
        };
        let withholds_plain = self.tls.is_none()
            && login.mechanism.is_none()
            && offered.iter().any(|name| name == "PLAIN");
        if withholds_plain {
            let option = self.wording.pick("--sasl-mechanism", "`sasl_mechanism`");
            reason = format!(
                "{reason}; PLAIN was not tried, because it sends the password unencrypted without TLS: {option} PLAIN allows that"
            );
        }
        Error::new(
            ErrorKind::Unauthorized,
            format!("can't log in to {address} as {:?}: {reason}", login.user),
        )
    }

    async fn open(&self, address: &str) -> Result<Connection, Error> {
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, self.stream(address)).await;
        let stream = stream.map_err(|_| unreachable(address, "timed out"))??;
        Connection::open(address, stream, self.tls.is_some(), self.wording).await
    }

    async fn stream(&self, address: &str) -> Result<Box<dyn Stream>, Error> {
        let socket = TcpStream::connect(address)
            .await
            .and_then(|socket| socket.set_nodelay(true).map(|()| socket));
        let socket = socket.map_err(|error| unreachable(address, &error.to_string()))?;
        match &self.tls {
            Some(tls) => tls.connect(address, socket).await,
            None => Ok(Box::new(socket)),
        }
    }
}

fn unreachable(address: &str, reason: &str) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("no broker answers at {address} ({reason})"),
    )
}

async fn authenticate(
    connection: &mut Connection,
    mechanism: Mechanism,
    login: &Password,
) -> Result<(), Error> {
    let scram = match mechanism {
        Mechanism::Scram(scram) => scram,
        Mechanism::Plain => {
            return sasl_step(connection, format!("\0{}\0{}", login.user, login.password))
                .await
                .map(drop);
        }
        Mechanism::OAuthBearer => {
            return Err(Error::new(
                ErrorKind::Invalid,
                "OAUTHBEARER takes no password",
            ));
        }
    };
    let mut nonce = [0; 24];
    SystemRandom::new()
        .fill(&mut nonce)
        .map_err(|_| Error::new(ErrorKind::Internal, "the system has no random numbers"))?;
    let exchange = Exchange::new(scram, &login.user, STANDARD.encode(nonce));
    let challenge = sasl_step(connection, exchange.first()).await?;
    let untrusted = |reason: &str| {
        Error::new(
            ErrorKind::Corrupt,
            format!("can't trust the broker: {reason}"),
        )
    };
    let proof = exchange
        .prove(&login.password, &challenge)
        .ok_or_else(|| untrusted("its SCRAM challenge is invalid"))?;
    let response = sasl_step(connection, proof.message).await?;
    if response.split(',').next() != Some(proof.expected.as_str()) {
        return Err(untrusted("its SCRAM signature is wrong"));
    }
    Ok(())
}

/// Sends one SASL message and returns the broker's.
async fn sasl_step(connection: &mut Connection, message: String) -> Result<String, Error> {
    let response = connection
        .call(&SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message)))
        .await?;
    if response.error_code == Code::SaslAuthenticationFailed.code() {
        let message = response
            .error_message
            .as_ref()
            .map_or("refused", |text| text.as_str());
        return Err(Error::new(ErrorKind::Unauthorized, message));
    }
    codes::check(
        response.error_code,
        response.error_message.as_ref(),
        "log in",
    )?;
    if let Ok(lifetime_ms @ 1..) = u64::try_from(response.session_lifetime_ms) {
        connection.limit_session(Duration::from_millis(lifetime_ms));
    }
    Ok(String::from_utf8_lossy(&response.auth_bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use kafka_protocol::messages::api_versions_response::ApiVersion;
    use kafka_protocol::messages::{
        ApiVersionsResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
    };
    use kafka_protocol::protocol::Encodable;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Answers one request, and returns it as text.
    async fn answer(socket: &mut TcpStream, response: impl Encodable, version: i16) -> String {
        let mut request = vec![0; socket.read_u32().await.unwrap() as usize];
        socket.read_exact(&mut request).await.unwrap();
        let mut frame = request[4..8].to_vec();
        response.encode(&mut frame, version).unwrap();
        socket.write_u32(frame.len() as u32).await.unwrap();
        socket.write_all(&frame).await.unwrap();
        String::from_utf8_lossy(&request).into_owned()
    }

    /// Logs in to a broker that gives `response`. Returns the outcome and the SASL request.
    async fn log_in(response: SaslAuthenticateResponse) -> (Result<Connection, Error>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let keys = [("access_key_id", "KEY"), ("secret_access_key", "secret")];
        let iam = Iam::new(Some("eu-west-1".into()), &keys).unwrap();
        let dialer = Dialer {
            tls: None,
            credentials: Some(Credentials::Iam(iam)),
            wording: Wording::Settings,
            accepted: OnceLock::new(),
        };
        let broker = async {
            let socket = &mut listener.accept().await.unwrap().0;
            let api = |key| ApiVersion::default().with_api_key(key).with_max_version(1);
            let versions = ApiVersionsResponse::default().with_api_keys(vec![api(17), api(36)]);
            answer(socket, versions, 0).await;
            let handshake = answer(socket, SaslHandshakeResponse::default(), 1).await;
            assert!(handshake.ends_with("OAUTHBEARER"), "{handshake}");
            answer(socket, response, 1).await
        };
        tokio::join!(dialer.connect(&address), broker)
    }

    #[tokio::test]
    async fn an_iam_login_sends_a_signed_url_and_expires_early() {
        let accepted = SaslAuthenticateResponse::default().with_session_lifetime_ms(100_000);
        let (connection, request) = log_in(accepted).await;
        let token = request.split_once("n,,\x01auth=Bearer ").unwrap().1;
        let url = URL_SAFE_NO_PAD.decode(token.strip_suffix("\x01\x01").unwrap());
        let url = String::from_utf8(url.unwrap()).unwrap();
        assert!(url.starts_with("https://kafka.eu-west-1."), "{url}");
        assert!(url.contains("Credential=KEY%2F"), "{url}");
        let connection = connection.unwrap();
        assert!(!connection.is_expiring());
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(81)).await;
        assert!(connection.is_expiring());
    }

    #[tokio::test]
    async fn a_challenge_refuses_an_iam_login() {
        let refused = SaslAuthenticateResponse::default().with_auth_bytes("invalid_token".into());
        let error = log_in(refused).await.0.err().unwrap();
        assert_eq!(error.kind, ErrorKind::Unauthorized);
        assert!(
            error.message.contains("eu-west-1: invalid_token"),
            "{error}"
        );
    }
}
