//! List of the data folders that belong to clusters on localhost, kept outside those folders.
//!
//! On localhost an empty folder forms a cluster without `cluster init`. The list reveals that the folder was a member of a
//! cluster whose other nodes still have their data, even while they are stopped. It does the same for a backup from before they joined.
//!
//! ```text
//! $XDG_STATE_HOME/millstream/local-clusters/<cluster id>.<node id>   absolute path of the node's first data folder
//! ```

use super::links::folder_identity;
use crate::settings::absolute;
use bytes::Bytes;
use millstream_quorum::Handle as Quorum;
use millstream_runtime::{Disk, Runtime};
use millstream_types::{BrokerId, ClusterId};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Adds this node to the list as soon as its cluster has a second node.
pub fn add_when_joined(runtime: &Runtime, quorum: &Quorum, data_dir: &Path) {
    let Some(list) = list_folder() else { return };
    let entry = list.join(format!("{}.{}", quorum.cluster_id(), quorum.node_id()));
    let content = Bytes::copy_from_slice(absolute(data_dir).as_os_str().as_bytes());
    let (disk, mut images) = (runtime.disk.clone(), quorum.watch());
    runtime.tasks.spawn_until_stopped("list of local members", async move {
        if images.wait_for(|image| image.has_several_brokers()).await.is_err() {
            return;
        }
        let written = async {
            disk.create_dir_durable(&list).await?;
            disk.write_atomic(&entry, content).await
        };
        if let Err(error) = written.await {
            tracing::warn!(%error, "could not write {}; if this node loses its data folder, start it only with --join", entry.display());
        }
    });
}

/// Returns the cluster that the empty `data_dir` has belonged to, and the folder of another member. Forgets the clusters
/// that have no folder left.
pub async fn former_cluster(disk: &dyn Disk, data_dir: &Path) -> Option<(ClusterId, PathBuf)> {
    let (own, mut former) = (absolute(data_dir), None);
    for (cluster, members) in clusters(disk).await {
        let mut remaining = None;
        for (_, folder) in &members {
            if folder_identity(disk, folder).await.is_some_and(|found| found.cluster_id == cluster) {
                remaining = Some(folder.clone());
            }
        }
        if remaining.is_none() {
            remove(disk, members.iter().map(|(entry, _)| entry)).await;
        } else if members.iter().any(|(_, folder)| *folder == own) {
            former = remaining.map(|other| (cluster, other));
        }
    }
    former
}

/// Returns whether the data folder of another node than `own` still belongs to the cluster.
pub async fn has_other_folder(disk: &dyn Disk, cluster: ClusterId, own: BrokerId) -> bool {
    for (_, folder) in clusters(disk).await.remove(&cluster).unwrap_or_default() {
        if folder_identity(disk, &folder).await.is_some_and(|found| found.cluster_id == cluster && found.node_id != own)
        {
            return true;
        }
    }
    false
}

/// Removes `data_dir` from the list, because an operator lets it form a new cluster.
pub async fn forget(disk: &dyn Disk, data_dir: &Path) {
    let (own, members) = (absolute(data_dir), clusters(disk).await.into_values().flatten().collect::<Vec<_>>());
    let entries: Vec<&PathBuf> = members.iter().filter(|(_, folder)| *folder == own).map(|(entry, _)| entry).collect();
    remove(disk, entries).await;
}

/// Returns the members of each cluster, as the entry's file and the data folder.
async fn clusters(disk: &dyn Disk) -> BTreeMap<ClusterId, Vec<(PathBuf, PathBuf)>> {
    let mut clusters: BTreeMap<ClusterId, Vec<_>> = BTreeMap::new();
    let Some(list) = list_folder() else { return clusters };
    for (name, _) in disk.read_dir(&list).await.unwrap_or_default() {
        // A temporary file has a further suffix.
        let parts = name.split_once('.').filter(|(_, node)| node.parse::<i32>().is_ok());
        let Some(cluster) = parts.and_then(|(cluster, _)| cluster.parse().ok()) else { continue };
        let Ok(folder) = disk.read(&list.join(&name)).await else { continue };
        clusters.entry(cluster).or_default().push((list.join(&name), OsStr::from_bytes(&folder).into()));
    }
    clusters
}

async fn remove(disk: &dyn Disk, entries: impl IntoIterator<Item = &PathBuf>) {
    for entry in entries {
        // Another node may have removed it meanwhile.
        let _ = disk.remove_file(entry).await;
    }
}

fn list_folder() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    Some(state.join("millstream/local-clusters"))
}
