//! Settings of the sink, and the address in its URL.

use millstream_connect::changes::MetadataColumn;
use millstream_connect::{Error, Problem, Tls, target_name};
use millstream_secret::has_reference;
use redis::{ConnectionAddr, ConnectionInfo};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of a sink that writes rows to Redis or Valkey.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// URL of the primary, such as `redis://cache:6379`, or `rediss://app@cache:6380/2` with TLS, a
    /// user and a database.
    pub(crate) url: String,
    /// Password, if the URL has none. Refer to a secret: `${env:MILLSTREAM_SECRET_...}`.
    #[serde(default)]
    password: Option<String>,
    /// Start of each key, which the row's id follows. For the topic `shop.public.orders`, `{topic}`
    /// is `shop_public_orders`, `{schema}` is `public` and `{table}` is `orders`.
    #[serde(default = "default_prefix")]
    pub(crate) prefix: String,
    /// Type of the keys.
    #[serde(default)]
    pub(crate) format: Format,
    /// Time after its last change at which a key expires. By default keys do not expire.
    #[serde(default)]
    #[schemars(range(min = 1, max = 1_000_000_000_000_u64))]
    pub(crate) ttl_ms: Option<u64>,
    /// See [`MetadataColumn::SETTING`].
    #[serde(default)]
    #[schemars(description = MetadataColumn::SETTING)]
    pub metadata_columns: Option<Vec<MetadataColumn>>,
    /// Certificates for a `rediss://` URL.
    #[serde(default)]
    pub(crate) tls: Tls,
}

/// Type of the keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Format {
    /// A string with the row as JSON, for `GET`.
    #[default]
    Json,
    /// A hash with a field for each column that is not null, for `HGET`.
    Hash,
}

impl Format {
    /// Returns the answer of `TYPE` for a key.
    pub const fn key_type(self) -> &'static str {
        match self {
            Self::Json => "string",
            Self::Hash => "hash",
        }
    }
}

/// A server and the login.
pub(crate) struct Address {
    pub host: String,
    pub port: u16,
    /// Set if the connection is encrypted.
    pub tls: Option<Tls>,
    pub user: Option<String>,
    pub password: Option<String>,
    pub database: i64,
}

fn default_prefix() -> String {
    "{topic}:".to_owned()
}

impl Settings {
    pub(crate) fn check(&self) -> Result<(), Error> {
        let mut problems = self.tls.problems(true);
        if !has_reference(&self.url) {
            problems.extend(self.address().err());
        }
        if !has_reference(&self.prefix) && self.prefix_of("a.b.c").contains(['{', '}']) {
            problems.push(Problem {
                field: "settings.prefix".to_owned(),
                value: Some(format!("{:?}", self.prefix)),
                expected: "no placeholders other than {topic}, {schema} and {table}; the row's id follows the prefix".to_owned(),
            });
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Error::Spec(problems))
        }
    }

    pub(crate) fn prefix_of(&self, topic: &str) -> String {
        target_name(&self.prefix, topic)
    }

    /// Parses the URL. A problem does not quote it.
    pub(crate) fn address(&self) -> Result<Address, Problem> {
        let problem = |detail: &str| Problem {
            field: "settings.url".to_owned(),
            value: None,
            expected: format!("a URL like redis://USER:PASSWORD@HOST:6379/0, {detail}"),
        };
        let malformed =
            || problem("or rediss:// for TLS; write / ? # in a password as %2F %3F %23");
        if self.url.contains(['?', '#']) {
            return Err(malformed());
        }
        let info: ConnectionInfo = self.url.parse().map_err(|_| malformed())?;
        let (host, port, tls) = match info.addr() {
            ConnectionAddr::Tcp(host, port) if !self.tls.is_set() => (host, port, None),
            ConnectionAddr::Tcp(..) => {
                return Err(problem("but with rediss://, because `tls` is set"));
            }
            ConnectionAddr::TcpTls { host, port, .. } => (host, port, Some(self.tls.clone())),
            _ => return Err(malformed()),
        };
        let login = info.redis_settings();
        let password = self.password.as_deref().or(login.password());
        // redis-cli takes a single word before the host for the password, and we would show it.
        if login.username().is_some() && password.is_none() {
            return Err(problem(
                "with a password for its user; without a user it is redis://:PASSWORD@HOST",
            ));
        }
        Ok(Address {
            host: host.clone(),
            port: *port,
            tls,
            user: login.username().map(str::to_owned),
            password: password.map(str::to_owned),
            database: login.db(),
        })
    }
}
