//! The startup message, and the login by SCRAM-SHA-256 or a client certificate.

use crate::Hello;
use crate::error::{Error, code};
use crate::message::Fields;
use crate::wire::{LOGIN_BYTES_MAX, Reader, Writer};
use bytes::Bytes;
use millstream_access::{Access, Caller};
use millstream_sasl::{Credential, Exchange, Scram, Step, Users};
use millstream_statements::{Connection, Statements};
use pgwire::messages::startup::{Authentication, NegotiateProtocolVersion};
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

const VERSION: i32 = 3 << 16;
const MECHANISM: &str = "SCRAM-SHA-256";

/// An accepted client.
pub(crate) struct Client {
    pub(crate) connection: Arc<Connection>,
    /// Parameters of the startup message.
    pub(crate) parameters: BTreeMap<String, String>,
}

pub(crate) struct Login<'a> {
    pub(crate) access: &'a Arc<Access>,
    pub(crate) statements: &'a Arc<Statements>,
    pub(crate) reader: &'a mut Reader,
    pub(crate) writer: &'a mut Writer,
}

impl Login<'_> {
    pub(crate) async fn run(mut self, hello: Hello) -> Result<Client, Error> {
        let parameters = self.startup(Fields(hello.packet.into()))?;
        let user = parameters
            .get("user")
            .ok_or_else(|| Error::protocol("the startup message has no user"))?;
        let is_anonymous = !self.access.needs_login();
        let caller = match &hello.principal {
            Some(principal) => self.access.certified(principal, hello.from),
            None if is_anonymous => self.access.anonymous(hello.from),
            None => self.scram(user, hello.from).await?,
        };
        self.writer.send(&Authentication::Ok)?;
        Ok(Client {
            connection: Arc::new(Connection::new(self.statements.clone(), caller)),
            parameters,
        })
    }

    fn startup(&mut self, mut packet: Fields) -> Result<BTreeMap<String, String>, Error> {
        let version = packet.int32()?;
        if version >> 16 != VERSION >> 16 {
            return Err(Error::protocol(&format!(
                "the client asks for version {}",
                version >> 16
            )));
        }
        let mut parameters = BTreeMap::new();
        while let Some(name) = Some(packet.text()?).filter(|name| !name.is_empty()) {
            parameters.insert(name, packet.text()?);
        }
        let application = parameters.get("application_name").map(String::as_str);
        if let Some(tool @ ("pg_dump" | "pg_dumpall")) = application {
            let instead = "export rows with COPY ... TO STDOUT, or see docs/operating/backup.md";
            let error = millstream_sql_dialect::oltp_feature(tool, instead);
            return Err(Error::fatal(code::NOT_SUPPORTED, error.to_string()));
        }
        let extensions: Vec<String> = parameters
            .keys()
            .filter(|name| name.starts_with("_pq_."))
            .cloned()
            .collect();
        if version != VERSION || !extensions.is_empty() {
            self.writer
                .send(&NegotiateProtocolVersion::new(VERSION, extensions))?;
        }
        Ok(parameters)
    }

    async fn scram(&mut self, user: &str, from: IpAddr) -> Result<Caller, Error> {
        // psql disconnects here to prompt for the password, so a login attempt counts only once the
        // first SASL message arrives.
        let mut first = Fields(
            self.challenge_client(Authentication::SASL(vec![MECHANISM.to_owned()]))
                .await?,
        );
        if first.text()? != MECHANISM {
            return Err(Error::new(
                code::INVALID_AUTHORIZATION,
                format!("the only SASL mechanism is {MECHANISM}"),
            ));
        }
        self.access
            .begin_login(user, from)
            .map_err(millstream_sql::Error::from)?;
        let credential = StartupUser(self.access.credential(Scram::Sha256, user));
        let mut exchange =
            Exchange::for_user(Scram::Sha256, hex::encode(random::<18>()?), user.to_owned());
        let mut token = first.value()?.unwrap_or_default();
        let signature = loop {
            match exchange.step(&token, &credential) {
                Ok(Step::Challenge(challenge)) => {
                    token = self
                        .challenge_client(Authentication::SASLContinue(challenge.into()))
                        .await?
                }
                Ok(Step::Done { token, .. }) => break Some(token),
                Err(_) => break None,
            }
        };
        // The client can delay its proof until the password has changed.
        let is_current = self.access.credential(Scram::Sha256, user) == credential.0;
        // Tools match on the exact text of this PostgreSQL error.
        let failed = |_| {
            Error::new(
                code::INVALID_PASSWORD,
                format!("password authentication failed for user {user:?}"),
            )
        };
        let caller = self
            .access
            .end_login(user, from, signature.is_some() && is_current)
            .map_err(failed)?;
        self.writer.send(&Authentication::SASLFinal(
            signature.unwrap_or_default().into(),
        ))?;
        Ok(caller)
    }

    async fn challenge_client(&mut self, request: Authentication) -> Result<Bytes, Error> {
        self.writer.send(&request)?;
        self.writer.flush().await?;
        match self.reader.next(LOGIN_BYTES_MAX).await? {
            (b'p', body) => Ok(body.freeze()),
            _ => Err(Error::protocol(
                "the client did not answer the request to log in",
            )),
        }
    }
}

/// Returns unpredictable bytes. The runtime's random numbers are not made for secrets.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Error::fatal(code::SYSTEM, "the system gave no random bytes"))?;
    Ok(bytes)
}

/// The user of the startup message.
struct StartupUser(Credential);

impl Users for StartupUser {
    fn credential(&self, _scram: Scram, _user: &str) -> Credential {
        self.0.clone()
    }

    fn has_password(&self, _user: &str, password: &str) -> bool {
        self.0.has_password(Scram::Sha256, password)
    }
}
