//! Settings of a link.

use millstream_connect::Problem;
use millstream_kafka_client::{Client, Login, Security, Wording};
use millstream_sasl::{Mechanism, Scram};
use millstream_schema_import::{Address, Source};
use millstream_secret::has_reference;
use millstream_task::Error;
use millstream_tls::ClientTls;
use schemars::JsonSchema;
use serde::Deserialize;
use std::path::PathBuf;

/// Settings of a link.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Brokers of the source as HOST:PORT, separated by commas.
    pub url: String,
    /// Topics to copy; "*" stands for any text. A topic that has a copy is followed until the copy
    /// is promoted or deleted.
    pub topics: Vec<String>,
    /// Topics to leave out; "*" stands for any text.
    #[serde(default)]
    pub exclude_topics: Vec<String>,
    /// Consumer groups whose offsets are copied; "*" stands for any text.
    #[serde(default = "everything")]
    pub groups: Vec<String>,
    /// User in the source. It needs the permissions Read, Describe and DescribeConfigs.
    pub user: Option<String>,
    /// Password of the user.
    pub password: Option<String>,
    /// Kind of login. Without it, the link tries both kinds of SCRAM, and then PLAIN if the
    /// connection has TLS.
    pub sasl_mechanism: Option<SaslMechanism>,
    /// Region for AWS_MSK_IAM. The default is that of the broker's host name, or of the node.
    pub aws_region: Option<String>,
    /// Encrypts the connections. The settings ca_file, pinned_file and certificate imply it.
    #[serde(default)]
    pub tls: bool,
    /// PEM file on the node with the authorities to trust, in place of those of the system.
    pub ca_file: Option<PathBuf>,
    /// Name that the brokers' certificates must have in place of their hosts. It needs ca_file.
    pub server_name: Option<String>,
    /// PEM file on the node with the only certificates that the brokers may show, in place of
    /// ca_file. Their versions, names and dates are not checked.
    pub pinned_file: Option<PathBuf>,
    /// PEM file on the node with a client certificate and its private key.
    pub certificate: Option<PathBuf>,
    /// URL of the source's schema registry, with USER:PASSWORD@ if it needs a login. Its schemas
    /// are copied with their ids.
    pub registry: Option<String>,
    /// PEM file on the node with the authorities to trust for the registry.
    pub registry_ca_file: Option<PathBuf>,
    /// PEM file on the node with the only certificates that the registry may show.
    pub registry_pinned_file: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
pub enum SaslMechanism {
    /// SCRAM with SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// SCRAM with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    /// Sends the password, unencrypted without TLS.
    #[serde(rename = "PLAIN")]
    Plain,
    /// Amazon MSK, with the AWS credentials of the node. It implies TLS.
    #[serde(rename = "AWS_MSK_IAM")]
    MskIam,
}

fn everything() -> Vec<String> {
    vec!["*".to_owned()]
}

impl Settings {
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let is_address = |address: &String| {
            address.rsplit_once(':').is_some_and(|(host, port)| {
                !host.is_empty() && !host.contains(['/', '@']) && port.parse::<u16>().is_ok()
            })
        };
        let is_url = |url: &String| {
            url.starts_with("http://") || url.starts_with("https://") || has_reference(url)
        };
        let is_iam = self.is_iam();
        let needs_user = self.password.is_some() || (self.sasl_mechanism.is_some() && !is_iam);
        let tls_problem = self.broker_tls().problem();
        let checks = [
            (
                "tls",
                tls_problem.is_none(),
                tls_problem.unwrap_or_default(),
            ),
            (
                "registry_ca_file",
                self.registry_ca_file.is_none() || self.registry_pinned_file.is_none(),
                "none, because registry_pinned_file replaces its checks",
            ),
            (
                "url",
                has_reference(&self.url) || self.addresses().iter().all(is_address),
                "HOST:PORT of a broker, or several with commas, such as kafka1:9092",
            ),
            (
                "topics",
                !self.topics.is_empty(),
                "at least one name, or \"*\" for all topics",
            ),
            (
                "user",
                self.user.is_some() || !needs_user,
                "the user of the login",
            ),
            (
                "user",
                self.user.is_none() || !is_iam,
                "none, because AWS_MSK_IAM takes the AWS credentials of the node",
            ),
            (
                "password",
                self.password.is_some() || self.user.is_none() || is_iam,
                "the password of the user",
            ),
            (
                "aws_region",
                self.aws_region.is_none() || is_iam,
                "none, or the sasl_mechanism AWS_MSK_IAM",
            ),
            (
                "registry",
                self.registry.as_ref().is_none_or(is_url),
                "a URL that starts with http:// or https://",
            ),
        ];
        let failed = checks.into_iter().filter(|(_, is_valid, _)| !is_valid);
        let problems = failed.map(|(field, _, expected)| Problem {
            field: format!("settings.{field}"),
            value: None,
            expected: expected.to_owned(),
        });
        problems.collect()
    }

    pub(crate) async fn connect(&self) -> Result<Client, Error> {
        let has_files =
            self.ca_file.is_some() || self.pinned_file.is_some() || self.certificate.is_some();
        let security = Security {
            tls: (self.tls || has_files || self.is_iam()).then(|| self.broker_tls()),
            login: self.login(),
            wording: Wording::Settings,
        };
        Client::connect(self.addresses(), security).await
    }

    pub(crate) fn registry(&self) -> Result<Option<Source>, Error> {
        let address = self.registry.as_ref().map(|url| Address {
            url: url.clone(),
            tls: ClientTls {
                ca_file: self.registry_ca_file.clone(),
                pinned_file: self.registry_pinned_file.clone(),
                ..ClientTls::default()
            },
            ..Address::default()
        });
        address.map(Source::new).transpose()
    }

    fn broker_tls(&self) -> ClientTls {
        ClientTls {
            ca_file: self.ca_file.clone(),
            server_name: self.server_name.clone(),
            pinned_file: self.pinned_file.clone(),
            certificate_file: self.certificate.clone(),
            key_file: None,
        }
    }

    fn addresses(&self) -> Vec<String> {
        let addresses = self.url.split(',');
        addresses.map(|one| one.trim().to_owned()).collect()
    }

    fn is_iam(&self) -> bool {
        self.sasl_mechanism == Some(SaslMechanism::MskIam)
    }

    fn login(&self) -> Option<Login> {
        let mechanism = match self.sasl_mechanism {
            None => None,
            Some(SaslMechanism::ScramSha256) => Some(Mechanism::Scram(Scram::Sha256)),
            Some(SaslMechanism::ScramSha512) => Some(Mechanism::Scram(Scram::Sha512)),
            Some(SaslMechanism::Plain) => Some(Mechanism::Plain),
            Some(SaslMechanism::MskIam) => {
                let region = self.aws_region.clone();
                return Some(Login::MskIam { region });
            }
        };
        Some(Login::Password {
            user: self.user.clone()?,
            password: self.password.clone()?,
            mechanism,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn invalid_settings_are_named() {
        for (changes, fields) in [
            (json!({}), ""),
            (json!({"url": "a:1, [::1]:2"}), ""),
            (json!({"url": "kafka"}), "settings.url"),
            (json!({"url": "kafka://a:1"}), "settings.url"),
            (json!({"url": "me:secret@a:1"}), "settings.url"),
            (json!({"server_name": "a"}), "settings.tls"),
            (json!({"ca_file": "a", "pinned_file": "b"}), "settings.tls"),
            (json!({"topics": []}), "settings.topics"),
            (json!({"user": "a"}), "settings.password"),
            (json!({"sasl_mechanism": "PLAIN"}), "settings.user"),
            (json!({"sasl_mechanism": "AWS_MSK_IAM"}), ""),
            (json!({"aws_region": "eu-west-1"}), "settings.aws_region"),
            (json!({"registry": "registry:8081"}), "settings.registry"),
        ] {
            let mut settings = json!({"url": "a:1", "topics": ["*"]});
            for (name, value) in changes.as_object().unwrap() {
                settings[name] = value.clone();
            }
            let problems = Settings::deserialize(settings).unwrap().problems();
            let found: String = problems.into_iter().map(|one| one.field).collect();
            assert_eq!(found, fields, "{changes}");
        }
    }
}
