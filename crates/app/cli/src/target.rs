//! Options of `topic` and `group` that choose between a node's HTTP API and the brokers of a Kafka
//! cluster.

use crate::args::Node;
use crate::backend::Backend;
use crate::prompt;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use millstream_command::Error;
use millstream_command::http;
use millstream_command::profiles::variable;
use millstream_kafka_client::{Client, Login, Mechanism, Security, Wording};
use millstream_tls::ClientTls;
use std::io::IsTerminal;
use std::path::PathBuf;

const HEADING: &str = "Any Kafka cluster";
const DEFAULT_PORT: u16 = 9092;

/// The node or cluster that a command calls.
pub struct Target {
    pub node: Node,
    kafka: Kafka,
    /// Set if `--http` is on the command line, where it overrides `MILLSTREAM_BROKERS`.
    has_http: bool,
}

#[derive(Args)]
struct Kafka {
    /// Call these brokers in Kafka's protocol instead of a node's HTTP API. There is no --where and
    /// no schema registry then: values are read and written as they are. [env: MILLSTREAM_BROKERS]
    #[arg(long, global = true, value_name = "HOST:PORT,...", help_heading = HEADING)]
    brokers: Option<String>,
    /// Use TLS, and trust the authorities of the system.
    #[arg(long, global = true, help_heading = HEADING)]
    tls: bool,
    /// Use TLS, and trust the authorities in this PEM file. [env: MILLSTREAM_CA_FILE]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    ca_file: Option<PathBuf>,
    /// Use TLS with the client certificate and the private key in this PEM file.
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    certificate: Option<PathBuf>,
    /// Log in with SASL. The password is read from MILLSTREAM_PASSWORD or the terminal. [env:
    /// MILLSTREAM_USER]
    #[arg(long, global = true, value_name = "NAME", help_heading = HEADING)]
    user: Option<String>,
    /// SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN [default: each in turn, but PLAIN only with TLS].
    #[arg(long, global = true, value_name = "NAME", value_parser = mechanism, help_heading = HEADING)]
    sasl_mechanism: Option<Mechanism>,
}

// The derive macro can't tell an option on the command line from its variable or default.
impl FromArgMatches for Target {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let has_http = matches.value_source("http") == Some(ValueSource::CommandLine);
        Ok(Self {
            node: Node::from_arg_matches(matches)?,
            kafka: Kafka::from_arg_matches(matches)?,
            has_http,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Target {
    fn augment_args(command: Command) -> Command {
        Kafka::augment_args(Node::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Kafka::augment_args_for_update(Node::augment_args_for_update(command))
    }
}

impl Target {
    /// Chooses the backend. For brokers it also connects and logs in.
    pub async fn connect(&self) -> Result<Backend, Error> {
        let kafka = &self.kafka;
        let brokers = match (&kafka.brokers, self.has_http) {
            (Some(_), true) => {
                return Err(usage(
                    "--http and --brokers both name the cluster: use one of them",
                ));
            }
            (None, true) => None,
            (brokers, false) => brokers.clone().or_else(|| variable("MILLSTREAM_BROKERS")),
        };
        if let Some(brokers) = brokers {
            let addresses = brokers.split(',').map(address).collect::<Result<_, _>>()?;
            return Ok(Backend::Kafka(
                Client::connect(addresses, kafka.security()?).await?,
            ));
        }
        let has_files = kafka.ca_file.is_some() || kafka.certificate.is_some();
        if kafka.tls || has_files || kafka.user.is_some() || kafka.sasl_mechanism.is_some() {
            return Err(usage(
                "--tls, --ca-file, --certificate, --user and --sasl-mechanism need --brokers; `millstream profile login` logs in to a node's HTTP API",
            ));
        }
        Ok(Backend::Node(http::Client::new(&self.node.http)))
    }
}

impl Kafka {
    fn security(&self) -> Result<Security, Error> {
        let ca_file = self
            .ca_file
            .clone()
            .or_else(|| variable("MILLSTREAM_CA_FILE").map(PathBuf::from));
        let uses_tls = self.tls || ca_file.is_some() || self.certificate.is_some();
        let login = match self.user.clone().or_else(|| variable("MILLSTREAM_USER")) {
            Some(user) => Some(Login::Password {
                password: password(&user)?,
                user,
                mechanism: self.sasl_mechanism,
            }),
            None if self.sasl_mechanism.is_some() => {
                return Err(usage("--sasl-mechanism needs --user NAME"));
            }
            None => None,
        };
        Ok(Security {
            tls: uses_tls.then(|| ClientTls {
                ca_file,
                certificate_file: self.certificate.clone(),
                ..ClientTls::default()
            }),
            login,
            wording: Wording::Flags,
        })
    }
}

/// Returns the user's password. Piped input is never read for it, because it can be the records to
/// produce.
fn password(user: &str) -> Result<String, Error> {
    match variable("MILLSTREAM_PASSWORD") {
        Some(password) => Ok(password),
        None if std::io::stdin().is_terminal() => prompt::secret(&format!("password of {user}")),
        None => Err(usage(&format!(
            "the password of {user} is missing: set MILLSTREAM_PASSWORD"
        ))),
    }
}

/// Parses `HOST:PORT`, or `HOST` for Kafka's default port.
fn address(text: &str) -> Result<String, Error> {
    let text = text.trim();
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()),
        None => (text, Some(DEFAULT_PORT)),
    };
    match port {
        Some(port) if !host.is_empty() && !host.contains(['/', '@']) => {
            Ok(format!("{host}:{port}"))
        }
        // The text is not shown, because a URL can contain a password.
        _ => Err(usage(
            "the list of brokers is malformed: expected HOST:PORT,... such as kafka-1:9092,kafka-2:9092",
        )),
    }
}

fn mechanism(text: &str) -> Result<Mechanism, String> {
    let named = Mechanism::from_name(&text.to_uppercase())
        .filter(|mechanism| *mechanism != Mechanism::OAuthBearer);
    named.ok_or_else(|| "expected SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN".to_owned())
}

fn usage(message: &str) -> Error {
    Error::Usage(message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_get_the_default_port() {
        for (text, expected) in [
            (" a:1", "a:1"),
            ("a", "a:9092"),
            ("[::1]", "[::1]:9092"),
            ("[::1]:7", "[::1]:7"),
        ] {
            assert_eq!(address(text).unwrap(), expected);
        }
        for text in ["", ":1", "a:", "a:70000", "http://a:1", "ann:secret@a:1"] {
            assert!(address(text).is_err(), "{text}");
        }
    }
}
