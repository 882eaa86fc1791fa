//! `millstream serve`: runs a node in this process until Ctrl-C or SIGTERM.

mod dev;

use clap::{Args, ValueEnum};
use millstream_command::Error;
use millstream_command::shutdown_signal;
use millstream_server::{Node, Settings, Sources, all_definitions};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

const EXAMPLES: &str = r"Examples:
  millstream serve
  millstream serve --dev > node.json &
  millstream serve --data-dir /srv/data --set log.retention.hours=24
  millstream serve --data-dir b --kafka 127.0.0.1:9192 --http 127.0.0.1:9180 --join 127.0.0.1:9093";

/// Defaults of `--insecure`. A Kafka client connects to the advertised address, so the host of a
/// container and other containers need a listener each.
const INSECURE_OPTIONS: [&str; 6] = [
    "allow.unauthenticated.remote=true",
    "listeners=PLAINTEXT://0.0.0.0:9092,CONTAINERS://0.0.0.0:9094",
    "listener.security.protocol.map=CONTAINERS:PLAINTEXT",
    "advertised.listeners=PLAINTEXT://127.0.0.1:9092",
    "http.listener=0.0.0.0:9080",
    "postgres.listener=0.0.0.0:5432",
];

/// Format of log lines on standard error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Run a node.
///
/// No file is needed: `millstream config` lists the options that --set, MILLSTREAM_* and --config
/// take.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Serve {
    #[command(flatten)]
    pub options: NodeOptions,
    /// Run a temporary node for tests, on free ports of localhost. When it is ready, it prints one
    /// line of JSON with bootstrap_servers, http_url, postgres_url and more. Its data is removed
    /// when it stops. In a container, set advertised.listeners to the mapped port, or send its
    /// host and port as JSON to `PUT /v1/dev/advertised`.
    #[arg(long, conflicts_with_all = ["data_dir", "join", "join_token"])]
    dev: bool,
    /// Listen on all addresses without a login, for a container on your own machine: anyone who
    /// reaches a port has all rights. HTTP is at 9080 and PostgreSQL at 5432. Kafka is at 9092 for
    /// the host, and at 9094 for other containers.
    #[arg(long, conflicts_with = "kafka")]
    insecure: bool,
    /// The address for PostgreSQL's clients, or `off` [default: 127.0.0.1:5432, or a free port if
    /// that one is in use].
    #[arg(long, value_name = "HOST:PORT")]
    postgres: Option<String>,
    #[arg(long, value_name = "HOST:PORT", help = option_help("cluster.join"))]
    join: Vec<String>,
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true, help = option_help("cluster.join.token"))]
    join_token: Option<String>,
    /// The format of log lines on standard error.
    #[arg(long, value_enum, default_value = "text")]
    log_format: LogFormat,
    /// The log level, also by module: `info`, or `warn,millstream_partition=debug`.
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
}

/// The options of a node, for the commands that run or check one.
#[derive(Args, Default)]
pub struct NodeOptions {
    /// The data folder [default: ./millstream-data]. Can be repeated: the other folders hold
    /// further partitions, on disks of their own (log.dirs).
    #[arg(long, value_name = "FOLDER")]
    pub data_dir: Vec<PathBuf>,
    /// The address of the Kafka listener [default: 127.0.0.1:9092]. Beyond localhost it uses
    /// SASL_SSL if the node has users and ssl.keystore.location.
    #[arg(long, value_name = "HOST:PORT")]
    pub kafka: Option<String>,
    /// The address of the HTTP listener [default: 127.0.0.1:9080].
    #[arg(long, value_name = "HOST:PORT")]
    pub http: Option<String>,
    /// The node's id in its cluster [default: 1].
    #[arg(long, value_name = "N")]
    pub node_id: Option<i32>,
    /// A TOML file of options.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Set any option. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    pub set: Vec<String>,
}

impl NodeOptions {
    /// Loads the settings. Flags override environment variables, which override the file.
    pub fn settings(&self) -> Result<Settings, Error> {
        self.settings_with(Vec::new(), Vec::new())
    }

    /// Loads the settings with the defaults and further options of a command as `NAME=VALUE`.
    fn settings_with(
        &self,
        defaults: Vec<String>,
        mut set: Vec<String>,
    ) -> Result<Settings, Error> {
        set.extend(self.set.iter().cloned());
        if let Some((first, others)) = self.data_dir.split_first() {
            set.push(format!("data.dir={}", first.display()));
            let others: Vec<String> = others
                .iter()
                .map(|folder| folder.display().to_string())
                .collect();
            set.extend((!others.is_empty()).then(|| format!("log.dirs={}", others.join(","))));
        }
        set.extend(
            self.http
                .as_ref()
                .map(|address| format!("http.listener={}", with_port(address, 9080))),
        );
        set.extend(self.node_id.map(|id| format!("node.id={id}")));
        let kafka = self.kafka.as_ref().map(|address| with_port(address, 9092));
        let sources = Sources {
            kafka,
            set,
            variables: own_variables()?,
            file: self.config.clone(),
            defaults,
        };
        let settings = Settings::load(&sources).map_err(|error| Error::Usage(error.to_string()))?;
        if self.kafka.is_some()
            && self
                .set
                .iter()
                .any(|option| option.starts_with("listeners="))
        {
            let message =
                "--kafka and --set listeners both name the Kafka listeners: use one of them";
            return Err(Error::Usage(message.to_owned()));
        }
        Ok(settings)
    }
}

/// Returns the `MILLSTREAM_*` variables. Those of other programs can have any encoding.
fn own_variables() -> Result<Vec<(String, String)>, Error> {
    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        if name.starts_with("MILLSTREAM_") {
            // The value can be a secret.
            let value = value.into_string().map_err(|_| {
                Error::Usage(format!(
                    "the value of {name} is not UTF-8 text: correct it, or unset the variable"
                ))
            })?;
            variables.push((name, value));
        }
    }
    Ok(variables)
}

/// Adds the default port to a bare IP address.
fn with_port(address: &str, port: u16) -> String {
    address.parse().map_or_else(
        |_| address.to_owned(),
        |ip| std::net::SocketAddr::new(ip, port).to_string(),
    )
}

/// Returns the description of an option from its definition.
fn option_help(option: &str) -> &'static str {
    all_definitions()
        .into_iter()
        .find(|(name, _)| *name == option)
        .map_or("", |(_, definition)| definition.doc)
}

/// Looks up secrets for connector settings in this process's environment.
pub fn environment() -> millstream_server::Environment {
    Arc::new(|name| std::env::var(name).ok())
}

/// Runs the command.
pub async fn run(command: Serve) -> Result<(), Error> {
    let format = match command.log_format {
        LogFormat::Text => millstream_telemetry::logs::Format::Text,
        LogFormat::Json => millstream_telemetry::logs::Format::Json,
    };
    let quiet = command.dev.then_some(dev::LOG_FILTER);
    millstream_telemetry::logs::init(format, command.log.as_deref().or(quiet))
        .map_err(|error| Error::Usage(error.to_string()))?;
    let join =
        (!command.join.is_empty()).then(|| format!("cluster.join={}", command.join.join(",")));
    let token = command
        .join_token
        .map(|token| format!("cluster.join.token={token}"));
    let postgres = command
        .postgres
        .map(|address| format!("postgres.listener={address}"));
    let set = join.into_iter().chain(token).chain(postgres).collect();
    let mut defaults = Vec::new();
    if command.insecure {
        defaults.extend(INSECURE_OPTIONS.map(str::to_owned));
    }
    if command.dev {
        return dev::run(&command.options, defaults, set).await;
    }
    // The start can wait for other nodes without end, and process 1 gets only the signals that it
    // handles. To end a start is as safe as a crash.
    let mut interrupted = Box::pin(shutdown_signal()?);
    let settings = command.options.settings_with(defaults, set)?;
    let data_dir = settings.data_dir.clone();
    let node = tokio::select! {
        biased;
        node = Box::pin(start(settings)) => node?,
        () = &mut interrupted => {
            tracing::info!("stopping before the node has started");
            return Ok(());
        }
    };
    print_addresses(&node, command.log_format)?;
    tracing::info!(data = %data_dir.display(), "serving");
    serve_until(node, interrupted).await
}

/// The log of a container includes standard output, so these lines have the format of the log.
fn print_addresses(node: &Node, format: LogFormat) -> std::io::Result<()> {
    let mut out = std::io::stdout();
    let mut print = |name: &str, address: &dyn std::fmt::Display| match format {
        LogFormat::Text => writeln!(out, "{name} {address}"),
        LogFormat::Json => writeln!(out, r#"{{"listener":"{name}","address":"{address}"}}"#),
    };
    for (_, address) in &node.bound().kafka {
        print("kafka", address)?;
    }
    print("cluster", &node.bound().cluster)?;
    if let Some(address) = &node.bound().postgres {
        print("postgres", address)?;
    }
    // Scripts wait for this line, so it comes last.
    print("http", &node.bound().http)?;
    out.flush()
}

async fn start(settings: Settings) -> Result<Node, Error> {
    let is_local = settings.http.ip().is_loopback()
        && settings
            .listeners
            .iter()
            .all(|one| one.address.ip().is_loopback());
    // The image sets this variable.
    if is_local && std::env::var_os("MILLSTREAM_IN_CONTAINER").is_some() {
        tracing::warn!(
            "the node listens only inside its container, so published ports do not answer; on your own machine, use `docker run -p 127.0.0.1:9080:9080 -p 127.0.0.1:9092:9092 millstream serve --insecure`, and elsewhere give it TLS and users (docs/operating/secure.md)"
        );
    }
    let started = Node::start(settings, environment()).await;
    started.map_err(|error| Error::Local(error.to_string()))
}

/// Stops the node when `interrupted` returns, or when the node fails.
async fn serve_until(node: Node, interrupted: impl Future<Output = ()>) -> Result<(), Error> {
    let failure = tokio::select! {
        biased;
        () = interrupted => None,
        failure = node.failure() => failure.map(|error| error.to_string()),
    };
    tracing::info!("stopping");
    let unclean = node
        .stop()
        .await
        .err()
        .map(|error| format!("the node did not shut down cleanly: {error}"));
    failure
        .or(unclean)
        .map_or(Ok(()), |error| Err(Error::Local(error)))
}
