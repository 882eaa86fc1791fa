//! Settings of a node. A flag overrides a `MILLSTREAM_*` variable, which overrides the TOML file,
//! which overrides the default. Each option is defined once.

mod access;
mod cluster;
mod connection_limits;
mod definitions;
mod folders;
mod http;
mod listeners;
mod live;
mod postgres;
mod sources;
mod users;

pub(crate) use folders::absolute;

pub use access::{AccessSettings, AuditRetention, ProviderSettings};
pub use cluster::ClusterSettings;
pub use definitions::all_definitions;
pub use http::HttpSecurity;
pub use listeners::KafkaListener;
pub(crate) use listeners::ListenerLimits;
pub use live::LiveSettings;
pub use postgres::PostgresSettings;
pub use sources::{Sources, toml_problem};
pub use users::Secrets;
pub(crate) use users::parse_users_file;

use millstream_broker::NodeOption;
use millstream_runtime::MemorySize;
use millstream_types::{BrokerId, ConfigDef, ConfigError, ErrorKind, LISTENER_PREFIX};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("{source_name}: {error}")]
    Config {
        /// Source of the value: a flag, a variable or a file.
        source_name: String,
        error: ConfigError,
    },
    /// The file cannot be read or is not valid TOML.
    #[error("{path}: {reason}")]
    File { path: String, reason: String },
    /// An address or another structured value is invalid.
    #[error("invalid value {value:?} for {name}: expected {expected}")]
    Value {
        name: &'static str,
        value: String,
        expected: String,
    },
    /// A listener without authentication is reachable from other machines, which the settings must
    /// allow explicitly.
    #[error(
        "{name} listens at {address}, which other machines can reach without authentication; \
         {}listen on 127.0.0.1, or allow it with --set allow.unauthenticated.remote=true",
        if *name == "listeners" { "make it SASL_SSL, or SSL with ssl.client.auth=required (listener.security.protocol.map), " } else { "give the node users (sasl.users.file) and TLS (ssl.keystore.location), " }
    )]
    UnauthenticatedRemote {
        name: &'static str,
        address: SocketAddr,
    },
}

impl SettingsError {
    /// All errors of settings are `Invalid`.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        ErrorKind::Invalid
    }
}

/// Validated settings of a node.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Folder for all data of the node, except partitions in [`Self::other_dirs`].
    pub data_dir: PathBuf,
    /// Additional folders for partitions: Kafka's `log.dirs` without `data_dir`.
    pub other_dirs: Vec<PathBuf>,
    /// Kafka's `node.id`.
    pub node_id: BrokerId,
    /// Set if `node.id` was configured. Otherwise the node keeps the id in its data folder, or gets
    /// one when it joins.
    pub is_node_id_given: bool,
    /// Connections to the other nodes.
    pub cluster: ClusterSettings,
    /// Kafka's `broker.rack`.
    pub rack: Option<String>,
    /// Permissions, audit log and bearer tokens.
    pub access: AccessSettings,
    /// Kafka listeners.
    pub listeners: Vec<KafkaListener>,
    /// Users in addition to those in the metadata.
    pub users: Secrets,
    /// Interval of checks for changed files of certificates and users.
    pub tls_reload_interval: Duration,
    /// Address of the HTTP listener.
    pub http: SocketAddr,
    /// Additional host names under which clients reach the HTTP API.
    pub http_hosts: Vec<String>,
    pub http_security: HttpSecurity,
    pub postgres: PostgresSettings,
    /// `None` if the listener for web pages is off.
    pub live: Option<LiveSettings>,
    /// Broker options, under Kafka's names, that differ from their defaults. Includes defaults of
    /// topic options.
    pub broker: BTreeMap<String, String>,
    /// Other options of the node, for DescribeConfigs.
    pub node_options: Vec<NodeOption>,
    /// Object store for tiered storage: a URL or a folder.
    pub tier_url: String,
    /// Options of the object store without the prefix `tier.store.`. They can contain secrets.
    pub tier_store: BTreeMap<String, String>,
    /// Size limit of the local cache for remote segments.
    pub tier_cache_bytes: u64,
    /// Interval of checks for closed segments to upload.
    pub tier_interval: Duration,
    /// Time for which the table of a deleted topic stays.
    pub lake_delete_delay: Duration,
    pub backup: millstream_backup::Config,
    /// `node.memory.bytes`.
    pub memory: MemorySize,
    /// Memory limit of one query.
    pub sql_memory_bytes: usize,
    /// `sql.spill.bytes`.
    pub sql_spill_bytes: u64,
    /// Time limit of one query.
    pub sql_time: Duration,
    /// Number of scanned records from which a query runs on all nodes.
    pub sql_distributed_records: u64,
    /// Maximum number of concurrent queries.
    pub sql_concurrency: usize,
    /// Interval between commits of a task's progress.
    pub task_commit_interval: Duration,
    /// Size at which a dead-letter topic stops its writers.
    pub dead_letter_bytes_max: u64,
    /// Size limit of a Wasm component.
    pub component_bytes_max: usize,
    /// Set by `serve --dev`, whose node starts its coordinators at once, and can change its
    /// advertised address while it runs.
    pub is_dev: bool,
}

impl Settings {
    /// Reads and validates the settings.
    ///
    /// # Errors
    /// The first unknown name, invalid value, or listener that is open to other machines without
    /// explicit permission.
    pub fn load(sources: &Sources) -> Result<Self, SettingsError> {
        let (mut values, mut given) = sources.resolve()?;
        if let Some(address) = &sources.kafka {
            let listener = listeners::from_kafka_flag(&Values(&values, &given), address)?;
            values.insert("listeners".to_owned(), listener);
            given.insert("listeners".to_owned());
        }
        Self::from_values(&Values(&values, &given))
    }

    /// Returns the value or default of a numeric broker option.
    ///
    /// # Errors
    /// The value does not fit `T`.
    pub fn broker_number<T: std::str::FromStr>(
        &self,
        name: &'static str,
    ) -> Result<T, SettingsError> {
        let default = millstream_types::BROKER_CONFIGS
            .iter()
            .find(|def| def.name == name)
            .map_or("", |def| def.default);
        let value = self.broker.get(name).map_or(default, String::as_str);
        value.parse().map_err(|_| SettingsError::Value {
            name,
            value: value.to_owned(),
            expected: "a number that fits its use".into(),
        })
    }

    /// Names of the broker options that can change while the node runs.
    pub(crate) fn dynamic_options() -> impl Iterator<Item = &'static str> {
        millstream_types::BROKER_CONFIGS
            .iter()
            .filter(|definition| definition.dynamic)
            .map(|definition| definition.name)
    }

    /// Returns a copy with these values of the [`Self::dynamic_options`]. Options without a new
    /// value keep the value from startup.
    pub(crate) fn with_dynamic_values(&self, values: &[Option<String>]) -> Self {
        let mut settings = self.clone();
        let set = Self::dynamic_options()
            .zip(values)
            .filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)));
        settings.broker.extend(set);
        settings
    }

    /// Sets the node id that the node has in its cluster.
    pub(crate) fn set_node_id(&mut self, node: BrokerId) {
        self.node_id = node;
        for option in self
            .node_options
            .iter_mut()
            .filter(|option| option.name == "node.id" && option.is_given)
        {
            option.value = Some(node.to_string());
        }
    }

    fn from_values(values: &Values<'_>) -> Result<Self, SettingsError> {
        let allows_remote = values.text("allow.unauthenticated.remote") == "true";
        let listeners = listeners::read(values)?;
        let http = listeners::address("http.listener", values.text("http.listener"))?;
        let http_security = http::read(values, http)?;
        let unauthenticated = listeners
            .iter()
            .filter(|one| !one.authenticates())
            .map(|one| ("listeners", one.address));
        for (name, address) in unauthenticated
            .chain((!http_security.authenticates()).then_some(("http.listener", http)))
        {
            if !address.ip().is_loopback() && !allows_remote {
                return Err(SettingsError::UnauthenticatedRemote { name, address });
            }
        }
        let data_dir = PathBuf::from(values.text("data.dir"));
        let other_dirs = folders::additional(&data_dir, values.text("log.dirs"))?;
        let mut broker = values.broker();
        broker.insert("log.dirs".to_owned(), folders::list(&data_dir, &other_dirs));
        let mut tier_store = values.with_prefix("tier.store.");
        // The default must not hide AWS_ALLOW_HTTP.
        tier_store.retain(|name, value| name != "allow.http" || value != "false");
        let tier_url = match values.text("tier.url") {
            "" => data_dir.join("cold").display().to_string(),
            url => url.to_owned(),
        };
        let access = access::read(values, &listeners)?;
        Ok(Self {
            node_id: BrokerId(values.number("node.id")?),
            is_node_id_given: values.1.contains("node.id"),
            cluster: cluster::read(values)?,
            live: live::read(values, access.provider.as_ref())?,
            access,
            rack: Some(values.text("broker.rack").to_owned()).filter(|rack| !rack.is_empty()),
            listeners,
            users: users::read(values)?,
            tls_reload_interval: Duration::from_millis(values.number("ssl.reload.interval.ms")?),
            http,
            http_hosts: values.list("http.hosts"),
            postgres: postgres::read(values, http_security.has_users)?,
            http_security,
            broker,
            node_options: values.node_options(),
            tier_url,
            tier_store,
            backup: values.backup()?,
            tier_cache_bytes: values.number("tier.cache.bytes")?,
            tier_interval: Duration::from_millis(values.number("tier.interval.ms")?),
            lake_delete_delay: Duration::from_millis(values.number("lake.delete.delay.ms")?),
            sql_memory_bytes: values.number("sql.memory.bytes")?,
            memory: MemorySize(values.number("node.memory.bytes")?),
            sql_distributed_records: values.number("sql.distributed.min.records")?,
            sql_spill_bytes: values.number("sql.spill.bytes")?,
            sql_time: Duration::from_millis(values.number("sql.time.ms")?),
            sql_concurrency: values.number("sql.concurrency")?,
            task_commit_interval: Duration::from_millis(values.number("task.commit.interval.ms")?),
            dead_letter_bytes_max: values.number("task.dead.letters.bytes")?,
            component_bytes_max: values.number("function.component.bytes")?,
            is_dev: false,
            data_dir,
            other_dirs,
        })
    }
}

/// Values of all options, and the names of those that were set explicitly.
struct Values<'a>(&'a BTreeMap<String, String>, &'a BTreeSet<String>);

impl Values<'_> {
    fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str).trim()
    }

    fn list(&self, name: &str) -> Vec<String> {
        let items = self.text(name).split(',').map(str::trim);
        items
            .filter(|item| !item.is_empty())
            .map(str::to_owned)
            .collect()
    }

    fn number<T: std::str::FromStr>(&self, name: &'static str) -> Result<T, SettingsError> {
        let value = self.text(name);
        value.parse().map_err(|_| SettingsError::Value {
            name,
            value: value.to_owned(),
            expected: "a number".into(),
        })
    }

    fn backup(&self) -> Result<millstream_backup::Config, SettingsError> {
        let wants_backup = self.text("tier.backup.enable").eq_ignore_ascii_case("true");
        let has_store = !self.text("tier.url").is_empty();
        if wants_backup && !has_store {
            return Err(SettingsError::Value {
                name: "tier.url",
                value: String::new(),
                expected: "a bucket or a shared folder, because tier.backup.enable is set".into(),
            });
        }
        Ok(millstream_backup::Config {
            wants_backup,
            interval: Duration::from_millis(self.number("tier.backup.interval.ms")?),
            has_store,
        })
    }

    fn with_prefix(&self, prefix: &str) -> BTreeMap<String, String> {
        let named = self.0.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(prefix)?.to_owned(), value.clone()))
        });
        named.filter(|(_, value)| !value.is_empty()).collect()
    }

    /// Lists all options that are not broker options, including those of individual listeners.
    /// Values of secrets are omitted.
    fn node_options(&self) -> Vec<NodeOption> {
        let all = all_definitions();
        let own = definitions::node_definitions()
            .map(|definition| (definition.name.to_owned(), definition));
        let per_listener = self
            .0
            .keys()
            .filter(|name| name.starts_with(LISTENER_PREFIX));
        let per_listener = per_listener
            .filter_map(|name| Some((name.clone(), definitions::definition(&all, name)?)));
        let given = |name: &str, definition: &ConfigDef| {
            let value = self.0.get(name)?;
            (self.1.contains(name) || value != definition.default).then(|| value.clone())
        };
        own.chain(per_listener)
            .map(|(name, definition)| {
                let value = given(&name, definition);
                let is_given = value.is_some();
                NodeOption {
                    name,
                    definition,
                    is_given,
                    value: value.filter(|_| !definition.secret),
                }
            })
            .collect()
    }

    fn broker(&self) -> BTreeMap<String, String> {
        let own = millstream_types::BROKER_CONFIGS
            .iter()
            .map(|def| (def.name, def));
        own.chain(definitions::topic_defaults())
            .filter_map(|(name, def)| {
                let is_given = |value: &&String| self.1.contains(name) || **value != def.default;
                Some((name.to_owned(), self.0.get(name).filter(is_given)?.clone()))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(set: &[&str]) -> Result<Settings, SettingsError> {
        Settings::load(&Sources {
            set: set.iter().map(|text| (*text).to_owned()).collect(),
            ..Sources::default()
        })
    }

    #[test]
    fn no_query_is_distributed_by_default() {
        let records_min = load(&[]).unwrap().sql_distributed_records;
        assert_eq!(records_min, i64::MAX.unsigned_abs());
    }

    #[test]
    fn secrets_are_redacted() {
        let given = [
            "sasl.users=ann:guess",
            "listener.name.plaintext.max.connections=7",
            "broker.rack=r",
        ];
        let settings = load(&given).unwrap();
        let node_options = |name: &str| {
            let option = settings
                .node_options
                .iter()
                .find(|option| option.name == name)
                .unwrap();
            (option.is_given, option.value.as_deref())
        };
        assert_eq!(node_options("sasl.users"), (true, None));
        assert_eq!(node_options("tier.store.secret.access.key"), (false, None));
        assert_eq!(node_options("broker.rack"), (true, Some("r")));
        assert_eq!(
            node_options("listener.name.plaintext.max.connections"),
            (true, Some("7"))
        );
        assert_eq!(node_options("ssl.client.auth"), (false, None));
    }

    #[test]
    fn defaults_work_without_a_file() {
        let settings = load(&[]).unwrap();
        assert_eq!(settings.listeners[0].address.to_string(), "127.0.0.1:9092");
        assert_eq!(settings.tier_url, "./millstream-data/cold");
        assert_eq!(settings.broker.keys().collect::<Vec<_>>(), ["log.dirs"]);
        assert!(settings.other_dirs.is_empty());
    }

    #[test]
    fn join_addresses_need_host_and_port() {
        let settings = load(&["cluster.join=a.example:9093, [::1]:1"]).unwrap();
        assert_eq!(settings.cluster.join, ["a.example:9093", "[::1]:1"]);
        assert!(settings.cluster.is_default && !settings.is_node_id_given);
        for wrong in ["a.example", "http://a:1", ":1", "a:0", "a:70000"] {
            let error = load(&[&format!("cluster.join={wrong}")])
                .unwrap_err()
                .to_string();
            assert!(
                error.contains("HOST:PORT of a node's cluster.listener"),
                "{error}"
            );
        }
        let error = load(&["cluster.join.token=guess"]).unwrap_err().to_string();
        assert!(
            error.contains("cluster join-token") && !error.contains("guess"),
            "{error}"
        );
    }

    #[test]
    fn a_public_listener_requires_opt_in() {
        let error = load(&["listeners=PLAINTEXT://0.0.0.0:9092"])
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("listeners listens at 0.0.0.0:9092"),
            "{error}"
        );
        assert!(
            load(&[
                "listeners=PLAINTEXT://0.0.0.0:9092",
                "allow.unauthenticated.remote=true"
            ])
            .is_ok()
        );
    }

    #[test]
    fn advertised_addresses_match_listeners_by_name() {
        let settings = load(&[
            "listeners=IN://127.0.0.1:1,OUT://127.0.0.1:2",
            "advertised.listeners=OUT://broker.example:9094",
            "listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT",
        ])
        .unwrap();
        assert_eq!(settings.listeners[0].advertised, None);
        assert_eq!(
            settings.listeners[1].advertised,
            Some(("broker.example".into(), 9094))
        );
    }

    #[test]
    fn an_authenticated_listener_may_be_public() {
        let tls = [
            "ssl.keystore.location=key.pem",
            "ssl.truststore.location=ca.pem",
        ];
        let with = |set: &[&str]| load(&[&tls[..], set].concat());
        for listener in ["SASL_PLAINTEXT", "SASL_SSL"] {
            let settings = with(&[&format!("listeners={listener}://0.0.0.0:1")]).unwrap();
            assert!(settings.listeners[0].sasl.is_some());
        }
        assert!(with(&["listeners=SSL://0.0.0.0:1", "ssl.client.auth=required"]).is_ok());
        for refused in [
            &["listeners=SSL://0.0.0.0:1"][..],
            &["listeners=SSL://0.0.0.0:1", "ssl.client.auth=requested"],
        ] {
            let error = with(refused).unwrap_err().to_string();
            assert!(
                error.contains("make it SASL_SSL, or SSL with ssl.client.auth=required"),
                "{error}"
            );
        }
        let error = load(&["http.listener=0.0.0.0:1"]).unwrap_err().to_string();
        assert!(
            error.starts_with("http.listener listens at 0.0.0.0:1") && !error.contains("SASL_SSL"),
            "{error}"
        );
    }

    #[test]
    fn listener_options_override_general_ones() {
        let settings = load(&[
            "listeners=OUT://127.0.0.1:1,SSL://127.0.0.1:2",
            "listener.security.protocol.map=OUT:SASL_SSL",
            "ssl.keystore.location=all.pem",
            "listener.name.out.ssl.keystore.location=out.pem",
            "listener.name.out.sasl.enabled.mechanisms=PLAIN",
            "listener.name.out.connections.max.reauth.ms=5000",
        ])
        .unwrap();
        let [out, ssl] = &settings.listeners[..] else {
            panic!("{settings:?}")
        };
        assert_eq!(out.tls.as_ref().unwrap().keystore, PathBuf::from("out.pem"));
        assert_eq!(ssl.tls.as_ref().unwrap().keystore, PathBuf::from("all.pem"));
        let rules = out.sasl.clone().unwrap();
        assert_eq!((rules.mechanisms.len(), rules.session_ms), (1, Some(5_000)));
        assert_eq!(ssl.sasl, None);
    }

    #[test]
    fn missing_listener_options_are_named() {
        for (set, expected) in [
            (
                &["listeners=OUT://127.0.0.1:1"][..],
                "a protocol for each listener; OUT has none",
            ),
            (
                &["listener.security.protocol.map=OUT:TLS"],
                "NAME:PROTOCOL with one of PLAINTEXT, SSL",
            ),
            (
                &["listeners=SSL://127.0.0.1:1"],
                "for ssl.keystore.location: expected the path of a PEM file",
            ),
            (
                &[
                    "listeners=SSL://127.0.0.1:1",
                    "ssl.keystore.location=a",
                    "ssl.client.auth=required",
                ],
                "ssl.truststore.location",
            ),
            (
                &[
                    "listeners=SASL_SSL://127.0.0.1:1",
                    "ssl.keystore.location=a",
                    "sasl.enabled.mechanisms=GSSAPI",
                ],
                "GSSAPI",
            ),
            (
                &["listener.name.out.ssl.keystore.location=a"],
                "unknown option \"listener.name.out.ssl.keystore.location\"",
            ),
            (
                &["listener.name.plaintext.data.dir=a"],
                "unknown option \"listener.name.plaintext.data.dir\"",
            ),
            (&["ssl.keystore.type=JKS"], "expected one of PEM"),
        ] {
            let error = load(set).unwrap_err().to_string();
            assert!(error.contains(expected), "{set:?}: {error}");
        }
    }

    #[test]
    fn users_load_from_variable_and_file_with_hidden_passwords() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("users");
        std::fs::write(&path, "bob:t,w:o\n").unwrap();
        let file = format!("sasl.users.file={}", path.display());
        let settings = load(&["sasl.users=alice:one,carol:three", &file]).unwrap();
        assert_eq!(
            settings
                .users
                .all()
                .iter()
                .map(|(name, _)| &**name)
                .collect::<Vec<_>>(),
            ["alice", "carol", "bob"]
        );
        assert_eq!(settings.users.all()[2].1, "t,w:o");
        assert!(!format!("{settings:?}").contains("three"));
        let error = load(&["sasl.users=alice:one,hunter2"])
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("entry 2 is malformed") && !error.contains("hunter2"),
            "{error}"
        );
        std::fs::write(&path, "# nobody\n").unwrap();
        let error = load(&[&file]).unwrap_err().to_string();
        assert!(error.contains("at least one user"), "{error}");
        std::fs::write(&path, "bob:two\nhunter2\n").unwrap();
        let error = load(&[&file]).unwrap_err().to_string();
        assert!(
            error.contains("line 2 is malformed") && !error.contains("hunter2"),
            "{error}"
        );
    }

    #[test]
    fn an_unknown_option_is_named_with_its_source() {
        let error = load(&["data.dri=x"]).unwrap_err().to_string();
        assert_eq!(
            error,
            "--set data.dri: unknown option \"data.dri\"; `millstream config` lists the options"
        );
    }

    #[test]
    fn topic_defaults_use_their_broker_names() {
        assert_eq!(
            load(&["log.retention.ms=1000"]).unwrap().broker["log.retention.ms"],
            "1000"
        );
        let error = load(&["log.segment.bytes=1"]).unwrap_err().to_string();
        assert!(
            error.starts_with("--set log.segment.bytes: invalid value \"1\""),
            "{error}"
        );
    }

    #[test]
    fn a_broker_option_is_checked_as_kafka_does() {
        assert!(
            load(&["num.partitions=0"])
                .unwrap_err()
                .to_string()
                .contains("expected an integer from 1 to")
        );
        assert_eq!(
            load(&["num.partitions=3"]).unwrap().broker["num.partitions"],
            "3"
        );
    }
}
