//! The URL of a PostgreSQL database, with libpq's parameters for TLS.

use millstream_connect::Tls;
use millstream_connector_database::DatabaseUrl;
use percent_encoding::percent_decode_str;
use std::fmt;

const FORM: &str = "a URL such as postgres://USER:PASSWORD@HOST:5432/DATABASE";
pub(crate) const DEFAULT_PORT: u16 = 5432;

/// libpq's `sslmode`, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SslMode {
    Disable,
    #[default]
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// Address of a database, and the login. It is shown as host and port.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
    user: String,
    pub(crate) password: Option<String>,
    database: String,
    pub(crate) ssl_mode: SslMode,
    pub(crate) tls: Tls,
    pub(crate) needs_channel_binding: bool,
    /// Command-line options for the server process.
    pub(crate) options: Option<String>,
    pub(crate) application_name: String,
}

impl DatabaseUrl for Address {
    fn parse(url: &str, tls: &Tls) -> Result<Self, String> {
        let rest = ["postgres://", "postgresql://"]
            .iter()
            .find_map(|scheme| url.strip_prefix(scheme))
            .ok_or(FORM)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (host, port) = host_and_port(server).filter(|_| !database.contains('@')).ok_or_else(|| {
            format!("{FORM}, with one host; a password with '/' or '?' belongs into the setting `password`")
        })?;
        let mut address = Self {
            host: host.to_owned(),
            port,
            user: decode(user)?,
            password: Some(decode(password)?).filter(|password| !password.is_empty()),
            database: decode(database)?,
            application_name: "millstream".to_owned(),
            ..Self::default()
        };
        address.apply_query(query, tls)?;
        if address.user.is_empty() {
            return Err(format!("{FORM}, with a user"));
        }
        if address.database.is_empty() {
            address.database.clone_from(&address.user);
        }
        Ok(address)
    }

    fn with_password(mut self, password: Option<&str>) -> Self {
        self.password = password.map(str::to_owned).or(self.password);
        self
    }

    fn tls(&self) -> &Tls {
        &self.tls
    }
}

impl Address {
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    #[must_use]
    pub fn database(&self) -> &str {
        &self.database
    }

    fn apply_query(&mut self, query: &str, tls: &Tls) -> Result<(), String> {
        let mut uses_system_roots = false;
        if tls.is_set() {
            self.ssl_mode = SslMode::VerifyFull;
        }
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = decode(value)?;
            match name {
                "user" => self.user = value,
                "password" => self.password = Some(value),
                "dbname" => self.database = value,
                "options" => self.options = Some(value),
                "application_name" => self.application_name = value,
                "sslmode" => self.ssl_mode = ssl_mode(&value)?,
                "sslrootcert" if value == "system" => uses_system_roots = true,
                "sslrootcert" => self.tls.ca_file = Some(value.into()),
                "sslcert" => self.tls.certificate_file = Some(value.into()),
                "sslkey" => self.tls.key_file = Some(value.into()),
                "channel_binding" => self.needs_channel_binding = value == "require",
                // Hosted databases put it into their URLs. The connectors have their own limit.
                "connect_timeout" => {}
                _ => {
                    return Err("only the parameters sslmode, sslrootcert, sslcert, sslkey, channel_binding, user, password, dbname, options and application_name".to_owned());
                }
            }
        }
        if self.tls.certificate_file.is_some() != self.tls.key_file.is_some() {
            return Err("both sslcert and sslkey, or neither".to_owned());
        }
        if tls.is_set() {
            if self.tls.is_set() || uses_system_roots || self.ssl_mode == SslMode::Disable {
                return Err(
                    "no certificates and no sslmode=disable, because `tls` is set".to_owned(),
                );
            }
            self.tls = tls.clone();
        }
        // A weaker mode would skip these checks, or go on without TLS.
        if uses_system_roots || tls.pinned_file.is_some() || tls.server_name.is_some() {
            self.ssl_mode = SslMode::VerifyFull;
        }
        Ok(())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

fn host_and_port(server: &str) -> Option<(&str, u16)> {
    let (host, port) = match server.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => server.split_at(server.find(':').unwrap_or(server.len())),
    };
    let port = match port {
        "" => DEFAULT_PORT,
        port => port.strip_prefix(':')?.parse().ok()?,
    };
    (!host.is_empty() && !host.contains([',', '%', ' '])).then_some((host, port))
}

fn ssl_mode(name: &str) -> Result<SslMode, &'static str> {
    match name {
        "disable" => Ok(SslMode::Disable),
        "allow" | "prefer" => Ok(SslMode::Prefer),
        "require" => Ok(SslMode::Require),
        "verify-ca" => Ok(SslMode::VerifyCa),
        "verify-full" => Ok(SslMode::VerifyFull),
        _ => Err("sslmode disable, allow, prefer, require, verify-ca or verify-full"),
    }
}

fn decode(text: &str) -> Result<String, &'static str> {
    let decoded = percent_decode_str(text).decode_utf8().ok();
    decoded
        .filter(|text| !text.contains('\0'))
        .map(String::from)
        .ok_or("a URL whose %-escapes are UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<Address, String> {
        Address::parse(url, &Tls::default())
    }

    #[test]
    fn url_gives_login_and_server() {
        let address = parse("postgresql://a%40b:p@ss%2F@[::1]:6/d?sslmode=require").unwrap();
        assert_eq!(address.user(), "a@b");
        assert_eq!(address.password.as_deref(), Some("p@ss/"));
        assert_eq!(address.to_string(), "[::1]:6");
        assert_eq!(address.database(), "d");
        assert_eq!(address.ssl_mode, SslMode::Require);
    }

    #[test]
    fn errors_do_not_quote_the_url() {
        for url in [
            "mysql://app:hunter2@db/shop",
            "postgres://app:hunter2/x@db/shop",
            "postgres://app:12/hunter2@db/shop",
            "postgres://app:x?hunter2@db/shop",
            "postgres://app@db/shop?hunter2",
            "postgres://app@db/shop?sslmode=hunter2",
            "postgres://:hunter2@db/shop",
        ] {
            assert!(!parse(url).err().unwrap().contains("hunter2"), "{url}");
        }
    }
}
