//! Decides whether a node with an empty data folder and without `--join` forms a new cluster.
//!
//! Such a node may be a member that has lost its disk. Clients of its cluster would then write
//! records here that the cluster does not have. The node can't tell, unless a member calls it. If
//! other machines can reach it, it therefore waits for `millstream cluster init`. That command is
//! no option of `serve`, because an option would stay in the service's definition.
//!
//! A node whose `--join` names only itself is declared to be the whole cluster. It listens for
//! calls too, but needs no command.

use super::credentials::Credentials;
use crate::node::advertised::is_loopback;
use crate::{Error, Settings};
use bytes::Bytes;
use millstream_peer::Identity;
use millstream_runtime::{Disk, Runtime};
use millstream_types::{ClusterId, FolderIdentity};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// File in the data folder by which an operator allows a new cluster. The start that forms the
/// cluster removes it.
const PERMISSION_FILE: &str = "new-cluster";
/// Time that a new node listens for members of a former cluster. It is longer than an election
/// timeout, so that members without a controller call too.
const CALL_WAIT: Duration = Duration::from_millis(1_500);
/// The same on the default address, which only this machine reaches. It covers the heartbeats of a
/// controller.
const LOCAL_CALL_WAIT: Duration = Duration::from_millis(500);
/// Pause between two checks for a call and for the operator's permission.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between log messages while the node waits for the permission.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Allows the node with this empty data folder to form a new cluster. A node that waits on the
/// folder continues.
///
/// # Errors
/// The folder belongs to a cluster already, or can't be written.
pub async fn init_cluster(disk: &dyn Disk, data_dir: &Path) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", data_dir.display());
    if disk
        .exists(&data_dir.join(FolderIdentity::FILE))
        .await
        .map_err(failed)?
    {
        return Err(format!(
            "the data folder {} belongs to a cluster already; start its node with `millstream serve`, or name an empty folder",
            data_dir.display()
        ));
    }
    disk.create_dir_durable(data_dir).await.map_err(failed)?;
    disk.write_atomic(&data_dir.join(PERMISSION_FILE), Bytes::new())
        .await
        .map_err(failed)
}

/// Removes the permission to form a cluster, once the folder belongs to one.
pub async fn finish(disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
    if is_allowed(disk, data_dir).await? {
        disk.remove_file(&data_dir.join(PERMISSION_FILE))
            .await
            .map_err(|error| disk_error(data_dir, &error))?;
    }
    Ok(())
}

/// A node that is about to form a cluster.
pub struct FirstNode<'a> {
    pub runtime: &'a Runtime,
    pub settings: &'a Settings,
    pub identity: &'a Identity,
    pub bound: SocketAddr,
    /// Host under which other nodes reach the cluster listener.
    pub host: &'a str,
}

impl FirstNode<'_> {
    /// Waits until the node may form the cluster. Fails if another cluster has a member at its
    /// address.
    pub async fn wait(&self, stored: &Credentials) -> Result<(), Error> {
        let disk = &*self.runtime.disk;
        let data_dir = &self.settings.data_dir;
        let bound = self.bound;
        let is_overruled = stored.listener != Some(bound) || is_allowed(disk, data_dir).await?;
        let former = match stored.former_cluster.filter(|_| !is_overruled) {
            Some(former) => Some(former),
            None => self.wait_for_caller().await?,
        };
        let Some(cluster) = former else { return Ok(()) };
        // The cluster stops calling once the old node is removed, but its clients still have this
        // address.
        Credentials {
            listener: Some(bound),
            former_cluster: former,
            ..stored.clone()
        }
        .write(disk, data_dir)
        .await?;
        finish(disk, data_dir).await?;
        let reason = format!(
            "the data folder {folder} has no data, but cluster {cluster} has expected a member at {bound}. If this node has lost its disk, start it with --join and the CLUSTER_ADDRESS of a running node, which `millstream cluster status` shows there. It then takes its former place. To form a separate cluster, choose another cluster.listener, or stop that cluster and run `millstream cluster init {folder}`",
            folder = data_dir.display()
        );
        Err(Error::Part {
            what: "can't form a new cluster",
            reason,
        })
    }

    /// Returns the cluster of a member that calls, or `None` when the node may form a cluster.
    async fn wait_for_caller(&self) -> Result<Option<ClusterId>, Error> {
        let clock = &*self.runtime.clock;
        let folder = &self.settings.data_dir;
        let listens = self.time_to_listen();
        let begun = clock.elapsed();
        let mut reported = None;
        loop {
            if let Some(cluster) = self.identity.first_caller().filter(|_| !listens.is_zero()) {
                return Ok(Some(cluster));
            }
            let now = clock.elapsed();
            if self.bound.ip().is_loopback() && is_loopback(self.host)
                || !self.settings.cluster.join.is_empty()
                || is_allowed(&*self.runtime.disk, folder).await?
            {
                if now - begun >= listens {
                    return Ok(None);
                }
            } else if reported.is_none_or(|reported| now - reported >= REPORT_INTERVAL) {
                let folder = folder.display();
                tracing::warn!(
                    "the data folder {folder} is empty, and the node waits. If it is the first node of a new cluster, run `millstream cluster init {folder}` on this machine. If it has lost its disk, start it with --join HOST:PORT of another node and --join-token instead"
                );
                reported = Some(now);
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    fn time_to_listen(&self) -> Duration {
        let cluster = &self.settings.cluster;
        // A node on ports that the operating system has chosen does not take the place of another
        // one.
        let has_fixed_kafka_port = self
            .settings
            .listeners
            .iter()
            .any(|listener| listener.address.port() != 0);
        match (
            self.bound.port() == cluster.listener.port(),
            cluster.is_default,
        ) {
            (true, false) => CALL_WAIT,
            (true, true) if has_fixed_kafka_port => LOCAL_CALL_WAIT,
            _ => Duration::ZERO,
        }
    }
}

async fn is_allowed(disk: &dyn Disk, data_dir: &Path) -> Result<bool, Error> {
    disk.exists(&data_dir.join(PERMISSION_FILE))
        .await
        .map_err(|error| disk_error(data_dir, &error))
}

fn disk_error(data_dir: &Path, error: &std::io::Error) -> Error {
    Error::Part {
        what: "cluster",
        reason: format!("{}: {error}", data_dir.join(PERMISSION_FILE).display()),
    }
}
