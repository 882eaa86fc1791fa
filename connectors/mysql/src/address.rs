//! Parses the `url` setting: server, user, database and TLS.

use millstream_connect::Tls;
use millstream_connector_database::DatabaseUrl;
use mysql_async::{ClientIdentity, OptsBuilder, SslOpts};
use percent_encoding::percent_decode_str;
use std::fmt;

pub(crate) const DEFAULT_PORT: u16 = 3306;
const FORM: &str = "a URL like mysql://USER:PASSWORD@HOST:3306/DATABASE";

/// The driver ignores a wrong host name only if the text of the error contains this word. Current
/// versions of rustls no longer write the word, but they quote the expected name.
const UNCHECKED_HOST_NAME: &str = "NotValidForName.invalid";

/// Use of TLS, as in the option `--ssl-mode` of MySQL's clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SslMode {
    Disabled,
    /// Encrypts if the server can, and accepts any certificate.
    Preferred,
    /// Encrypts, and accepts any certificate.
    Required,
    VerifyCa,
    VerifyIdentity,
}

impl SslMode {
    /// Accepts MySQL's names and PostgreSQL's.
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().replace('_', "-").as_str() {
            "disabled" | "disable" => Ok(Self::Disabled),
            "preferred" | "prefer" => Ok(Self::Preferred),
            "required" | "require" => Ok(Self::Required),
            "verify-ca" => Ok(Self::VerifyCa),
            "verify-identity" | "verify-full" => Ok(Self::VerifyIdentity),
            _ => Err(
                "an ssl-mode of disabled, preferred, required, verify-ca or verify-identity".into(),
            ),
        }
    }
}

/// A server and the account on it. `Display` and `Debug` show only host and port.
#[derive(Clone)]
pub struct Address {
    host: String,
    port: u16,
    user: String,
    password: Option<String>,
    database: String,
    ssl_mode: SslMode,
    tls: Tls,
}

impl DatabaseUrl for Address {
    /// Parses `mysql://USER:PASSWORD@HOST:PORT/DATABASE?ssl-mode=MODE&ssl-ca=FILE`. The scheme may
    /// also be `mariadb`.
    fn parse(url: &str, tls: &Tls) -> Result<Self, String> {
        let rest = ["mysql://", "mariadb://"]
            .iter()
            .find_map(|scheme| url.strip_prefix(scheme))
            .ok_or(FORM)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (account, server) = authority.rsplit_once('@').ok_or_else(|| {
            format!("{FORM}, with a user; write / ? # in a password as %2F %3F %23")
        })?;
        let (user, password) = match account.split_once(':') {
            Some((user, password)) => (user, Some(decode(password)?)),
            None => (account, None),
        };
        let (host, port) = split_server(server)?;
        if user.is_empty() || database.is_empty() {
            return Err(format!("{FORM}, with a user and a database"));
        }
        let mut address = Self {
            host: host.to_owned(),
            port,
            user: decode(user)?,
            password,
            database: decode(database)?,
            ssl_mode: SslMode::Preferred,
            tls: Tls::default(),
        };
        address.apply_query(query, tls)?;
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
    /// Returns the database in which tables without a qualifier are.
    #[must_use]
    pub fn database(&self) -> &str {
        &self.database
    }

    /// Returns the name of the account.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    pub(crate) fn uses_files(&self) -> bool {
        self.tls.is_set()
    }

    pub(crate) fn ssl_mode(&self) -> SslMode {
        self.ssl_mode
    }

    /// Returns the driver's options for a connection without TLS.
    pub(crate) fn options(&self) -> OptsBuilder {
        OptsBuilder::default()
            .ip_or_hostname(&self.host)
            .tcp_port(self.port)
            .user(Some(&self.user))
            .pass(self.password.as_ref())
            .db_name(Some(&self.database))
    }

    /// Returns the driver's options for TLS, or `None` if it is disabled.
    pub(crate) fn tls_options(&self) -> Option<SslOpts> {
        let files = self
            .tls
            .certificate_file
            .clone()
            .zip(self.tls.key_file.clone());
        let identity =
            files.map(|(certificate, key)| ClientIdentity::new(certificate.into(), key.into()));
        let plain = SslOpts::default().with_client_identity(identity);
        let verifying = match &self.tls.ca_file {
            Some(file) => plain
                .clone()
                .with_root_certs(vec![file.clone().into()])
                .with_disable_built_in_roots(true),
            None => plain.clone(),
        };
        match self.ssl_mode {
            SslMode::Disabled => None,
            SslMode::Preferred | SslMode::Required => {
                Some(plain.with_danger_accept_invalid_certs(true))
            }
            SslMode::VerifyCa => Some(
                verifying
                    .with_danger_skip_domain_validation(true)
                    .with_danger_tls_hostname_override(Some(UNCHECKED_HOST_NAME)),
            ),
            SslMode::VerifyIdentity => {
                Some(verifying.with_danger_tls_hostname_override(self.tls.server_name.clone()))
            }
        }
    }

    fn apply_query(&mut self, query: &str, tls: &Tls) -> Result<(), String> {
        if tls.pinned_file.is_some() {
            return Err("no tls.pinned_file, which the driver for MySQL can't check; set tls.ca_file, with tls.server_name or ssl-mode=verify-ca for another host name".into());
        }
        let mut mode = None;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = decode(value)?;
            match name.to_ascii_lowercase().replace(['-', '_'], "").as_str() {
                "sslmode" => mode = Some(SslMode::parse(&value)?),
                "sslca" | "sslrootcert" => self.tls.ca_file = Some(value.into()),
                _ => return Err("no parameters in the URL other than ssl-mode and ssl-ca".into()),
            }
        }
        if tls.is_set() {
            if self.tls.is_set() || mode == Some(SslMode::Disabled) {
                return Err("no ssl-ca and no ssl-mode=disabled, because `tls` is set".into());
            }
            self.tls = tls.clone();
            mode = mode
                .filter(|_| tls.server_name.is_none())
                .or(Some(SslMode::VerifyIdentity));
        }
        self.ssl_mode = match (mode, &self.tls.ca_file) {
            (None | Some(SslMode::Preferred | SslMode::Required), Some(_)) => SslMode::VerifyCa,
            (Some(SslMode::VerifyCa), None) => {
                return Err("ssl-ca=FILE in the URL beside ssl-mode=verify-ca".into());
            }
            (mode, _) => mode.unwrap_or(SslMode::Preferred),
        };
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

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn split_server(server: &str) -> Result<(&str, u16), String> {
    let (host, port) = match server.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()),
        _ => (server, Some(DEFAULT_PORT)),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    match port {
        Some(port) if port > 0 && !host.is_empty() && !host.contains(',') => Ok((host, port)),
        _ => Err(format!("{FORM}, with one host and a port from 1 to 65535")),
    }
}

fn decode(text: &str) -> Result<String, String> {
    percent_decode_str(text)
        .decode_utf8()
        .map(String::from)
        .map_err(|_| "a URL whose percent escapes are UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<Address, String> {
        Address::parse(url, &Tls::default())
    }

    #[test]
    fn url_gives_server_account_and_database() {
        let address = parse("mariadb://a%40b:p%2Fw@d@[::1]:3307/my%20shop").unwrap();
        assert_eq!(format!("{address:?}"), "[::1]:3307");
        assert_eq!(address.user(), "a@b");
        assert_eq!(address.password.as_deref(), Some("p/w@d"));
        assert_eq!(address.database(), "my shop");
        let address = parse("mysql://app@[::1]/shop").unwrap();
        assert_eq!(address.to_string(), "[::1]:3306");
    }

    #[test]
    fn setting_tls_turns_all_checks_on() {
        let tls = Tls {
            ca_file: Some("/ca".into()),
            ..Tls::default()
        };
        let mode = |query: &str| {
            Address::parse(&format!("mysql://app@db/shop{query}"), &tls)
                .map(|it| it.ssl_mode)
                .ok()
        };
        assert_eq!(mode(""), Some(SslMode::VerifyIdentity));
        assert_eq!(mode("?ssl-mode=verify-ca"), Some(SslMode::VerifyCa));
        assert_eq!(mode("?ssl-mode=disabled"), None);
        assert_eq!(mode("?ssl-ca=/other"), None);
    }

    #[test]
    fn another_name_is_checked_and_pins_are_refused() {
        let url = "mysql://app@db/shop?ssl-mode=required";
        let mut tls = Tls {
            ca_file: Some("/ca".into()),
            server_name: Some("other".into()),
            ..Tls::default()
        };
        let options = Address::parse(url, &tls).unwrap().tls_options().unwrap();
        assert_eq!(options.tls_hostname_override(), Some("other"));
        assert!(!options.skip_domain_validation() && !options.accept_invalid_certs());
        tls.pinned_file = Some("/pins".into());
        assert!(
            Address::parse(url, &tls)
                .unwrap_err()
                .contains("no tls.pinned_file")
        );
    }

    #[test]
    fn ca_file_turns_verification_on() {
        let mode =
            |query: &str| parse(&format!("mysql://app@db/shop{query}")).map(|it| it.ssl_mode);
        assert_eq!(mode(""), Ok(SslMode::Preferred));
        assert_eq!(mode("?ssl-mode=REQUIRED"), Ok(SslMode::Required));
        assert_eq!(mode("?ssl-ca=/ca.pem"), Ok(SslMode::VerifyCa));
        assert_eq!(mode("?sslmode=verify-full"), Ok(SslMode::VerifyIdentity));
        assert!(mode("?ssl-mode=verify-ca").is_err());
    }

    #[test]
    fn errors_do_not_quote_the_url() {
        for url in [
            "postgres://app:hunter2@db/shop",
            "mysql://app:hunter2@db",
            "mysql://app:hun/ter2@db/shop",
            "mysql://app:hunter2@db:x/shop",
            "mysql://app@db/shop?hunter2",
            "mysql://app@db/shop?ssl-mode=hunter2",
        ] {
            assert!(!parse(url).unwrap_err().contains("ter2"), "{url}");
        }
    }
}
