//! Settings of the MQTT source.

use millstream_connect::{Error, Problem, Tls};
use millstream_secret::has_reference;
use millstream_types::ClusterId;
use percent_encoding::percent_decode_str;
use rumqttc::ConnectAuth;
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeSet;
use url::Url;

/// Maximum size of a text in an MQTT packet.
const TEXT_BYTES_MAX: usize = 65_535;

/// Settings of the MQTT source.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// URL of the broker, such as `mqtt://broker:1883`, or `mqtts://app@broker:8883` with a user
    /// and TLS.
    pub url: String,
    /// Password, if the URL has none. Refer to a secret: `${env:MILLSTREAM_SECRET_...}`.
    #[serde(default)]
    pub password: Option<String>,
    /// MQTT topics to read, as a list or separated by commas. `+` stands for one level and `#` for
    /// all further levels: `sensors/+/temperature`, `sensors/#`.
    filters: Filters,
    /// Name of the session at the broker, which no other client may use. The default has the
    /// connector's name and the cluster's id.
    #[serde(default)]
    #[schemars(length(min = 1, max = 1_000))]
    client_id: Option<String>,
    /// Certificates for `mqtts://`.
    #[serde(default)]
    pub tls: Tls,
    /// MQTT's keep-alive in seconds. A higher value sends fewer pings, and notices a dead connection
    /// later.
    #[serde(default = "thirty")]
    #[schemars(range(min = 1, max = 3_600))]
    pub keep_alive_s: u16,
    /// Size above which a message is not kept in memory, and follows the error policy without its
    /// content. The topic's `max.message.bytes` applies too.
    #[serde(default = "sixteen_mebibytes")]
    #[schemars(range(min = 1_024, max = 268_435_455))]
    pub message_bytes_max: usize,
    /// Warn when Mosquitto's count of dropped messages grows, which it does when the queue of any
    /// of its clients is full.
    #[serde(default = "yes")]
    pub warn_of_drops: bool,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
enum Filters {
    List(Vec<String>),
    Text(String),
}

/// The parts of `url`.
pub(crate) struct Address {
    pub host: String,
    pub port: u16,
    pub is_encrypted: bool,
    pub login: ConnectAuth,
}

const fn yes() -> bool {
    true
}

const fn thirty() -> u16 {
    30
}

const fn sixteen_mebibytes() -> usize {
    16 << 20
}

impl Settings {
    pub(crate) fn filters(&self) -> BTreeSet<String> {
        match &self.filters {
            Filters::List(filters) => filters.iter().cloned().collect(),
            Filters::Text(text) => text.split(',').map(|one| one.trim().to_owned()).collect(),
        }
    }

    pub(crate) fn client_id(&self, cluster: ClusterId, connector: &str) -> String {
        let default = || format!("millstream-{connector}-{cluster}");
        self.client_id.clone().unwrap_or_else(default)
    }

    pub(crate) const fn has_client_id(&self) -> bool {
        self.client_id.is_some()
    }

    /// Parses `url`. The error says what was expected.
    pub(crate) fn address(&self) -> Result<Address, &'static str> {
        const FORM: &str = "mqtt://HOST:PORT or mqtts://HOST:PORT, with USER@ before the host for a login, and / ? # in a password as %2F %3F %23; WebSockets are not supported";
        let url = Url::parse(&self.url).map_err(|_| FORM)?;
        let (is_encrypted, default_port) = match url.scheme() {
            "mqtt" => (false, 1883),
            "mqtts" => (true, 8883),
            _ => return Err(FORM),
        };
        if url.path().len() > 1 || url.query().is_some() || url.fragment().is_some() {
            return Err("nothing after the port: MQTT topics belong into `filters`");
        }
        let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let username = decoded(url.username());
        let password = url.password().map(decoded);
        let login = match password.or_else(|| self.password.clone()) {
            None if username.is_empty() => ConnectAuth::None,
            None => ConnectAuth::Username { username },
            Some(_) if username.is_empty() => {
                return Err("a user for the password, as in mqtt://USER@HOST:PORT");
            }
            Some(password) => ConnectAuth::UsernamePassword {
                username,
                password: password.into(),
            },
        };
        let host = url.host_str().filter(|host| !host.is_empty()).ok_or(FORM)?;
        Ok(Address {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: url.port().unwrap_or(default_port),
            is_encrypted,
            login,
        })
    }

    /// Checks rules that the JSON schema cannot express.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let problem = |field: &str, value, expected: &str| Problem {
            field: format!("settings.{field}"),
            value,
            expected: expected.to_owned(),
        };
        let mut problems = match self.address() {
            _ if has_reference(&self.url) => Vec::new(),
            Ok(address) => self.tls.problems(address.is_encrypted),
            Err(expected) => vec![problem("url", None, expected)],
        };
        let filters = self.filters();
        if filters.is_empty() {
            problems.push(problem("filters", None, "at least one MQTT topic"));
        }
        for filter in filters {
            let is_text = filter.len() <= TEXT_BYTES_MAX && !filter.contains('\0');
            if !(is_text && rumqttc::valid_filter(&filter)) {
                let expected = "an MQTT topic in which + and # are whole levels, and # is the last";
                problems.push(problem("filters", Some(format!("{filter:?}")), expected));
            }
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(Error::Spec(problems))
    }
}
