//! Parses the `url` setting: servers, user, database and TLS.

use millstream_connect::Tls;
use millstream_connector_database::DatabaseUrl;
use mongodb::options::{self, AuthMechanism, ConnectionString, HostInfo, ServerAddress};

const FORM: &str = "a URL like mongodb://USER:PASSWORD@HOST:27017/DATABASE or mongodb+srv://USER:PASSWORD@HOST/DATABASE";

/// The driver knows more options, but they name files outside of `connector.folders`, take
/// credentials from the node's environment, or let a lagging member answer. `retryWrites` and `w`
/// have no effect, and are part of the URLs that Atlas shows.
const OPTIONS: [&str; 10] = [
    "appName",
    "authMechanism",
    "authSource",
    "directConnection",
    "replicaSet",
    "retryWrites",
    "ssl",
    "tls",
    "tlsAllowInvalidCertificates",
    "w",
];

/// A replica set, an account and a database. It has no `Debug`, which would show the password.
pub(crate) struct Address {
    pub connection: ConnectionString,
    pub database: String,
    tls: Tls,
}

impl DatabaseUrl for Address {
    fn parse(url: &str, tls: &Tls) -> Result<Self, String> {
        let query = url.split_once('?').map_or("", |(_, query)| query);
        let is_known = |pair: &str| {
            let name = pair.split_once('=').map_or(pair, |(name, _)| name);
            pair.is_empty() || OPTIONS.iter().any(|it| it.eq_ignore_ascii_case(name))
        };
        if !query.split('&').all(is_known) {
            return Err(format!(
                "no options in the URL other than {}; name certificates in the setting `tls`",
                OPTIONS.join(", ")
            ));
        }
        let mut connection = ConnectionString::parse(url).map_err(|_| {
            format!(
                "{FORM}, with valid options; write : / ? # @ in a password as %3A %2F %3F %23 %40"
            )
        })?;
        let database = connection.default_database.clone();
        let database = database.ok_or_else(|| format!("{FORM}, with a database"))?;
        check_access(&connection)?;
        if tls.is_set() {
            connection.tls = Some(with_files(connection.tls.take(), tls)?);
        }
        Ok(Self {
            connection,
            database,
            tls: tls.clone(),
        })
    }

    fn with_password(mut self, password: Option<&str>) -> Self {
        if let (Some(credential), Some(password)) = (&mut self.connection.credential, password) {
            credential.password = Some(password.to_owned());
        }
        self
    }

    fn tls(&self) -> &Tls {
        &self.tls
    }
}

impl Address {
    /// Returns the URL without user, password and options.
    pub fn origin(&self) -> String {
        let servers = match &self.connection.host_info {
            HostInfo::DnsRecord(name) => format!("+srv://{name}"),
            HostInfo::HostIdentifiers(hosts) => {
                let hosts = Vec::from_iter(hosts.iter().map(ToString::to_string));
                format!("://{}", hosts.join(","))
            }
            _ => "://".to_owned(),
        };
        format!("mongodb{servers}/{}", self.database)
    }
}

/// Refuses the ways to connect that would use the node's files or its identity.
fn check_access(connection: &ConnectionString) -> Result<(), String> {
    if let HostInfo::HostIdentifiers(hosts) = &connection.host_info
        && !(hosts.iter()).all(|host| matches!(host, ServerAddress::Tcp { .. }))
    {
        return Err("hosts in the URL, and no path of a socket".to_owned());
    }
    let credential = connection.credential.as_ref();
    match credential.and_then(|it| it.mechanism.as_ref()) {
        None
        | Some(
            AuthMechanism::ScramSha1
            | AuthMechanism::ScramSha256
            | AuthMechanism::MongoDbX509
            | AuthMechanism::Plain,
        ) => Ok(()),
        Some(_) => {
            Err("an authMechanism of SCRAM-SHA-256, SCRAM-SHA-1, MONGODB-X509 or PLAIN".to_owned())
        }
    }
}

fn with_files(of_url: Option<options::Tls>, tls: &Tls) -> Result<options::Tls, String> {
    if tls.pinned_file.is_some() || tls.server_name.is_some() {
        return Err("no tls.pinned_file and no tls.server_name, which the driver for MongoDB can't check; set tls.ca_file, and use the host name of the certificate".to_owned());
    }
    if tls.certificate_file != tls.key_file {
        return Err("the same file in tls.certificate_file and tls.key_file, because the driver for MongoDB reads both from one; join them with `cat`".to_owned());
    }
    let mut files = match of_url {
        Some(options::Tls::Disabled) => return Err("no tls=false, because `tls` is set".to_owned()),
        Some(options::Tls::Enabled(files)) => files,
        None => options::TlsOptions::default(),
    };
    files.ca_file_path.clone_from(&tls.ca_file);
    files.cert_key_file_path.clone_from(&tls.certificate_file);
    Ok(options::Tls::Enabled(files))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_atlas_and_of_own_servers_are_accepted() {
        for (url, origin) in [
            (
                "mongodb+srv://app:HUSH@a.b.example/shop?retryWrites=true&w=majority&appName=C",
                "mongodb+srv://a.b.example/shop",
            ),
            (
                "mongodb://app:HUSH@a,b:1/shop?replicaSet=rs&authSource=admin&tls=true",
                "mongodb://a:27017,b:1/shop",
            ),
        ] {
            let address = Address::parse(url, &Tls::default());
            assert_eq!(address.map(|it| it.origin()).as_deref(), Ok(origin));
        }
    }

    #[test]
    fn no_url_names_a_file_or_uses_the_identity_of_the_node() {
        for end in [
            "db/shop?tlsCAFile=/etc/HUSH",
            "db/shop?tls=true&TLSCERTIFICATEKEYFILE=/etc/HUSH",
            "db/shop?tls%43AFile=/etc/HUSH",
            "db/shop?tls=true;tlsCAFile=/etc/HUSH",
            "db/shop?authMechanism=MONGODB-AWS",
            "db/shop?authMechanism=MONGODB-OIDC",
            "db/shop?authMechanism=MONGODB-OIDC&authMechanismProperties=ENVIRONMENT:k8s",
            "db/shop?readPreference=secondary",
            "%2Ftmp%2FHUSH.sock/shop",
            "db:HUSH/shop",
            "db",
        ] {
            for account in ["", "app@", "app:HUSH@"] {
                let url = format!("mongodb://{account}{end}");
                let expected = Address::parse(&url, &Tls::default()).err();
                assert!(expected.is_some_and(|it| !it.contains("HUSH")), "{url}");
            }
        }
    }
}
