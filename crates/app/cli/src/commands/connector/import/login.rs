//! Builds the settings `url` and `password` from the keys of Debezium or from a JDBC URL.

use super::config::{Config, Key};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::{Map, Value, json};

const ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.');
/// Parameters of the JDBC drivers, in lower case, that change neither the data nor the encryption.
const HARMLESS: [&str; 14] = [
    "allowpublickeyretrieval",
    "applicationname",
    "autoreconnect",
    "characterencoding",
    "connecttimeout",
    "logintimeout",
    "nullcatalogmeanscurrent",
    "preparethreshold",
    "rewritebatchedinserts",
    "rewritebatchedstatements",
    "sockettimeout",
    "stringtype",
    "tcpkeepalive",
    "useunicode",
];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Engine {
    #[default]
    Postgres,
    Mysql,
}

impl Engine {
    /// Returns the scheme of its URLs, which is also the type of its sink.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
        }
    }
}

#[derive(Default)]
pub struct Login {
    pub engine: Engine,
    /// `HOST` or `HOST:PORT`.
    pub server: String,
    pub database: String,
    pub user: String,
    /// Name of the key that has a password.
    pub password_key: Option<String>,
    pub parameters: Vec<(String, String)>,
    /// Schema of the tables whose names have none.
    pub schema: Option<String>,
}

impl Login {
    /// Parses a JDBC URL. Messages show no part of it but the names of parameters.
    pub fn of_jdbc(config: &mut Config, key: &Key) -> Self {
        let (scheme, rest) = key.value.split_once("://").unwrap_or_default();
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        let engine = match scheme {
            "jdbc:postgresql" => Some(Engine::Postgres),
            "jdbc:mysql" | "jdbc:mariadb" => Some(Engine::Mysql),
            _ => None,
        };
        if engine.is_none()
            || server.is_empty()
            || database.is_empty()
            || rest.contains([',', '@', ';', '('])
        {
            let reason = "expected jdbc:postgresql://, jdbc:mysql:// or jdbc:mariadb:// with one HOST:PORT and a /DATABASE";
            config.refuse(key, reason);
            return Self::default();
        }
        let mut login = Self {
            engine: engine.unwrap_or_default(),
            server: server.to_owned(),
            database: percent_decode_str(database).decode_utf8_lossy().into(),
            ..Self::default()
        };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
            let value = percent_decode_str(value).decode_utf8_lossy();
            login.take_parameter(config, name, value.into_owned());
        }
        login
    }

    fn take_parameter(&mut self, config: &mut Config, name: &str, value: String) {
        let place = format!("the parameter {name} of connection.url");
        let has_mode = self.parameters.iter().any(|(name, _)| name == "sslmode");
        match (name.to_ascii_lowercase().as_str(), value.as_str()) {
            ("user", _) => self.user = value,
            ("password", _) => self.password_key = Some(place),
            ("currentschema", schema) if !schema.contains(',') => self.schema = Some(value),
            ("servertimezone" | "connectiontimezone", "UTC") => {}
            (lower @ ("sslmode" | "sslrootcert" | "sslcert" | "sslkey"), _) => {
                self.parameters.retain(|(name, _)| name != lower);
                self.parameters.push((lower.to_owned(), value));
            }
            ("ssl" | "usessl", _) if has_mode => {}
            (switch @ ("ssl" | "usessl"), "true" | "false") => {
                let mode = match (switch, value.as_str()) {
                    (_, "false") => "disable",
                    ("ssl", _) => "verify-full",
                    _ => "require",
                };
                self.parameters.push(("sslmode".into(), mode.into()));
            }
            (lower, _) if HARMLESS.contains(&lower) => {
                config.note(format!("no equivalent of {place}: it tunes the driver"));
            }
            _ => config.refuse_default(&place, "it has no equivalent, and could change the data"),
        }
    }

    /// Returns the settings. A password becomes a reference to a variable.
    pub fn settings(&self, config: &mut Config) -> Map<String, Value> {
        let encoded = |text: &str| utf8_percent_encode(text, ESCAPES).to_string();
        let scheme = self.engine.name();
        let user = encoded(&self.user);
        let mut url = format!(
            "{scheme}://{user}@{}/{}",
            self.server,
            encoded(&self.database)
        );
        for (at, (name, value)) in self.parameters.iter().enumerate() {
            let separator = if at == 0 { '?' } else { '&' };
            url += &format!("{separator}{name}={}", encoded(value).replace("%2F", "/"));
        }
        let mut settings = Map::from_iter([("url".to_owned(), json!(url))]);
        if let Some(key) = &self.password_key {
            let name = config.name.to_ascii_uppercase();
            let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
            let variable = format!("MILLSTREAM_SECRET_{name}");
            settings.insert("password".to_owned(), json!(format!("${{env:{variable}}}")));
            config.note(format!(
                "{key} is not copied: start every node with the password in the variable {variable}"
            ));
        }
        settings
    }
}
