//! Opens connections to brokers: TCP, TLS and the SASL login.

use crate::connection::{Connection, Stream};
use crate::scram::Exchange;
use crate::tls::{Tls, TlsFiles};
use crate::{Error, codes, wire_string};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use millstream_sasl::{Mechanism, Scram};
use millstream_types::ErrorKind;
use ring::rand::{SecureRandom, SystemRandom};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::net::TcpStream;

/// Longest wait for the TCP and TLS handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Encryption and login. Without both, the client uses plain text and is anonymous.
pub struct Security {
    pub tls: Option<TlsFiles>,
    pub login: Option<Login>,
}

pub struct Login {
    pub user: String,
    pub password: String,
    /// Without a mechanism the client tries both kinds of SCRAM, and then PLAIN if the connection
    /// has TLS.
    pub mechanism: Option<Mechanism>,
}

pub struct Dialer {
    tls: Option<Tls>,
    login: Option<Login>,
    /// Mechanism of the first successful login.
    accepted: OnceLock<Mechanism>,
}

impl Dialer {
    pub fn new(security: Security) -> Result<Self, Error> {
        let tls = security.tls.as_ref().map(Tls::new).transpose()?;
        Ok(Self {
            tls,
            login: security.login,
            accepted: OnceLock::new(),
        })
    }

    pub fn has_login(&self) -> bool {
        self.login.is_some()
    }

    pub async fn connect(&self, address: &str) -> Result<Connection, Error> {
        let Some(login) = &self.login else {
            return self.open(address).await;
        };
        let mut offered = Vec::<String>::new();
        let mut refusal = None;
        for mechanism in self.mechanisms(login) {
            if !offered.is_empty() && !offered.iter().any(|name| name == mechanism.name()) {
                continue;
            }
            // A broker closes the connection after it has refused a mechanism or a password.
            let mut connection = self.open(address).await?;
            let request =
                SaslHandshakeRequest::default().with_mechanism(wire_string(mechanism.name()));
            let response = connection.call(&request).await?;
            offered = response
                .mechanisms
                .iter()
                .map(|name| name.as_str().to_owned())
                .collect();
            match Code::try_from_code(response.error_code) {
                Some(Code::UnsupportedSaslMechanism) => continue,
                Some(Code::IllegalSaslState) => {
                    let message = format!(
                        "the listener at {address} has no logins; remove --user and MILLSTREAM_USER"
                    );
                    return Err(Error::new(ErrorKind::Unauthorized, message));
                }
                _ => codes::check(response.error_code, None, &format!("log in to {address}"))?,
            }
            match authenticate(&mut connection, mechanism, login).await {
                Ok(()) => {
                    self.accepted.get_or_init(|| mechanism);
                    return Ok(connection);
                }
                Err(error) if error.kind == ErrorKind::Unauthorized => {
                    refusal = Some(error.message)
                }
                Err(error) => return Err(error),
            }
        }
        Err(self.login_failed(address, login, &offered, refusal))
    }

    fn mechanisms(&self, login: &Login) -> Vec<Mechanism> {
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
        login: &Login,
        offered: &[String],
        refusal: Option<String>,
    ) -> Error {
        let reason =
            refusal.unwrap_or_else(|| format!("the listener offers only {}", offered.join(", ")));
        let withholds_plain = self.tls.is_none()
            && login.mechanism.is_none()
            && offered.iter().any(|name| name == "PLAIN");
        let advice = if withholds_plain {
            "; PLAIN was not tried, because it sends the password unencrypted without TLS: --sasl-mechanism PLAIN allows that"
        } else {
            ""
        };
        Error::new(
            ErrorKind::Unauthorized,
            format!(
                "can't log in to {address} as {:?}: {reason}{advice}",
                login.user
            ),
        )
    }

    async fn open(&self, address: &str) -> Result<Connection, Error> {
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, self.stream(address)).await;
        let stream = stream.map_err(|_| unreachable(address, "timed out"))??;
        Connection::open(address, stream, self.tls.is_some()).await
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
    login: &Login,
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
        let message = "the user or the password is wrong; check --user and MILLSTREAM_PASSWORD";
        return Err(Error::new(ErrorKind::Unauthorized, message));
    }
    codes::check(
        response.error_code,
        response.error_message.as_ref(),
        "log in",
    )?;
    Ok(String::from_utf8_lossy(&response.auth_bytes).into_owned())
}
