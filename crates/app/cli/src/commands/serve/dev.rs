//! `millstream serve --dev`: a temporary node for the tests of other programs.

use super::{NodeOptions, serve_until, shutdown_signal, start};
use millstream_command::Error;
use millstream_command::temporary::TemporaryFolder;
use millstream_os::{ignores_hangup, is_reader_gone};
use millstream_server::{Bound, Settings};
use millstream_task::{DeploymentKind, Host};
use rustix::process::getppid;
use serde_json::{Value, json};
use std::io::Write;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

pub const LOG_FILTER: &str = "warn,openraft=off";
/// Interval at which the node checks that its test still runs.
const ORPHAN_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Longest wait for a connector to clean up when the node stops.
const CLEANUP_TIME_MAX: Duration = Duration::from_secs(8);

/// Runs the node. `defaults` and `set` have further options as `NAME=VALUE`.
pub async fn run(
    options: &NodeOptions,
    defaults: Vec<String>,
    set: Vec<String>,
) -> Result<(), Error> {
    // From here on, no signal that can be handled leaves the folder behind.
    let ended = end_of_test()?;
    let folder = TemporaryFolder::create()?;
    let defaults = [folder.node_options(), defaults].concat();
    let mut settings = options.settings_with(defaults, set)?;
    check_is_temporary(&settings, &folder)?;
    settings.is_dev = true;
    let node = start(settings.clone()).await?;
    let line = addresses(&settings, node.bound());
    let printed = writeln!(std::io::stdout(), "{line}");
    let host = node.host().clone();
    let ended = async {
        if printed.is_ok() {
            ended.await;
        }
        delete_connectors(host).await;
    };
    serve_until(node, ended).await?;
    Ok(printed?)
}

/// Deletes what the connectors keep in other systems. A replication slot that nobody reads would
/// fill the disk of its database.
async fn delete_connectors(host: Host) {
    let mut keys = Vec::from_iter(host.status().into_iter().map(|status| status.key));
    keys.retain(|key| key.kind == DeploymentKind::Connector);
    let deletions = keys.iter().map(async |key| {
        let error = match tokio::time::timeout(CLEANUP_TIME_MAX, host.delete(key)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {CLEANUP_TIME_MAX:?}"),
        };
        tracing::warn!(connector = key.name, error, "the connector could not clean up: remove its replication slot or session by hand, if it has one");
    });
    futures::future::join_all(deletions).await;
}

/// Refuses the options with which the node would leave data behind.
fn check_is_temporary(settings: &Settings, folder: &TemporaryFolder) -> Result<(), Error> {
    let (option, value) = if settings.data_dir != folder.data_dir() {
        ("data.dir", settings.data_dir.display().to_string())
    } else if let Some(other) = settings.other_dirs.first() {
        ("log.dirs", other.display().to_string())
    } else if let Some(member) = settings.cluster.join.first() {
        ("cluster.join", member.clone())
    } else {
        return Ok(());
    };
    let variable = option.to_uppercase().replace('.', "_");
    Err(Error::Usage(format!(
        "--dev runs a single node in a temporary folder, but {option} names {value}: remove it from --set, MILLSTREAM_{variable} or the file of --config, or leave out --dev"
    )))
}

/// Returns the values that clients are configured with.
fn addresses(settings: &Settings, bound: &Bound) -> Value {
    let first = settings.listeners.first();
    let kafka = match first.and_then(|listener| listener.advertised.as_ref()) {
        Some((host, port)) if host.contains(':') => Some(format!("[{host}]:{port}")),
        Some((host, port)) => Some(format!("{host}:{port}")),
        None => bound.kafka.first().map(|one| local(one.1).to_string()),
    };
    let http = match settings.http_security.tls {
        Some(_) => format!("https://{}", local(bound.http)),
        None => format!("http://{}", local(bound.http)),
    };
    // Go's lib/pq requires TLS unless the URL turns it off.
    let mode = match settings.postgres.tls {
        Some(_) => "require",
        None => "disable",
    };
    let database = bound
        .postgres
        .map(|address| format!("{}/millstream?sslmode={mode}", local(address)));
    json!({
        "bootstrap_servers": kafka,
        "http_url": http,
        "schema_registry_url": http,
        "aws_endpoint_url": http,
        "postgres_url": database.as_ref().map(|rest| format!("postgresql://millstream@{rest}")),
        "jdbc_url": database.as_ref().map(|rest| format!("jdbc:postgresql://{rest}")),
        "cluster_address": local(bound.cluster).to_string(),
        "data_dir": settings.data_dir.display().to_string(),
        "pid": std::process::id(),
    })
}

/// Returns the address at which this machine reaches a listener.
fn local(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

/// Handles Ctrl-C, SIGTERM and SIGHUP from here on. The future returns at the first of them, or
/// when the program that started the node has been killed.
fn end_of_test() -> Result<impl Future<Output = ()>, Error> {
    let interrupted = shutdown_signal()?;
    let hangup = (!ignores_hangup()).then(|| signal(SignalKind::hangup()));
    let mut hangup = hangup.transpose()?;
    let parent = getppid();
    let orphaned = async move {
        // One condition is not enough: the parent of `serve --dev > FILE &` may exit, and so does
        // the reader in `serve --dev | head -1`.
        while getppid() == parent || !is_reader_gone(std::io::stdout()) {
            tokio::time::sleep(ORPHAN_CHECK_INTERVAL).await;
        }
    };
    Ok(async move {
        tokio::select! {
            biased;
            () = interrupted => {}
            Some(()) = async { hangup.as_mut()?.recv().await } => {}
            () = orphaned => {}
        }
    })
}
