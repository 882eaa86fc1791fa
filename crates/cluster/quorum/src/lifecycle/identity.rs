//! Identity of a data folder in Kafka's `meta.properties`, and the lock that a process holds on the
//! folder.

use crate::Error;
use crate::error::DiskContext;
use crate::log::hard_state::{self, FORMAT_MAX, format_at};
use crate::log::{recovery, snapshot_file};
use crate::raft_types::Payload;
use bytes::Bytes;
use millstream_metadata::Record;
use millstream_runtime::{Disk, DiskFile, LOCK_FILE, Random, lock_folder};
use millstream_types::{BrokerId, ClusterId, DirectoryId, FolderIdentity, InvalidFolderIdentity};
use std::path::Path;
use std::sync::Arc;
use uuid::Builder;

/// Identity according to the settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExpectedIdentity {
    pub node_id: BrokerId,
    pub cluster_id: Option<ClusterId>,
    /// Directory id of a new folder, if it is decided already.
    pub directory: Option<DirectoryId>,
    /// Allows a new folder to start a new cluster.
    pub form: bool,
}

/// Refuses a data folder of a newer format. It changes nothing.
///
/// # Errors
/// [`Error::NewerFormat`]. The start of the quorum reports other errors.
pub async fn check_format(disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
    match read_metadata(disk, data_dir).await {
        Err(error @ Error::NewerFormat { .. }) => Err(error),
        _ => Ok(()),
    }
}

/// Like [`check_format`], and also refuses damaged metadata. A node calls it before its first write.
///
/// # Errors
/// As [`check_format`]; [`Error::Corrupt`], or [`Error::FolderInUse`] in its place.
pub async fn check_readable(disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
    match read_metadata(disk, data_dir).await {
        Err(Error::Disk { .. }) => Ok(()),
        Err(error @ Error::Corrupt { .. }) => {
            // The files of a running node change while they are read.
            if matches!(disk.exists(&data_dir.join(LOCK_FILE)).await, Ok(true)) {
                lock(disk, data_dir).await?;
            }
            Err(error)
        }
        read => read,
    }
}

/// Reads the hard state, the identity, the snapshot and the log, and checks their feature level.
async fn read_metadata(disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
    let dir = data_dir.join(crate::lifecycle::service::FOLDER);
    let stored = hard_state::read(disk, &dir).await?;
    let path = data_dir.join(FolderIdentity::FILE);
    parse(&path, &disk.read(&path).await.disk_context("read", &path)?)?;
    let snapshot = snapshot_file::load(disk, &dir).await?;
    let mut level = snapshot.map_or(0, |(_, image, _)| image.feature_level());
    // A kill can come between the entry with a new level and the new format in the hard state.
    let (log, _) = recovery::read(disk, &dir, &stored).await?;
    for entry in log.entries.values() {
        let Payload::Normal(proposal) = &entry.payload else {
            continue;
        };
        for record in proposal.records.iter() {
            if let Record::Cluster { feature_level, .. } = record {
                level = level.max(*feature_level);
            }
        }
    }
    if format_at(level) > FORMAT_MAX {
        return Err(Error::NewerFormat {
            path: dir,
            found: format_at(level),
            supported: FORMAT_MAX,
        });
    }
    Ok(())
}

/// Locks the folder for this process until the returned file is dropped.
pub(crate) async fn lock(disk: &dyn Disk, data_dir: &Path) -> Result<Arc<dyn DiskFile>, Error> {
    let locked = lock_folder(disk, data_dir)
        .await
        .disk_context("lock", &data_dir.join(LOCK_FILE))?;
    locked.ok_or_else(|| Error::FolderInUse {
        path: data_dir.to_owned(),
    })
}

/// Reads the identity of the folder and checks it. A new folder gets its identity here.
pub(crate) async fn load_or_create(
    disk: &dyn Disk,
    random: &dyn Random,
    data_dir: &Path,
    expected: ExpectedIdentity,
) -> Result<FolderIdentity, Error> {
    let path = data_dir.join(FolderIdentity::FILE);
    if disk.exists(&path).await.disk_context("look for", &path)? {
        let content = disk.read(&path).await.disk_context("read", &path)?;
        return check(&path, parse(&path, &content)?, expected);
    }
    let log = data_dir.join(crate::lifecycle::service::FOLDER);
    if disk
        .exists(&log.join(hard_state::FILE))
        .await
        .disk_context("look for", &log)?
    {
        let reason =
            "the folder has a metadata log, but this file with its identity is missing".to_owned();
        return Err(Error::Corrupt {
            path,
            position: 0,
            reason,
        });
    }
    if expected.cluster_id.is_none() && !expected.form {
        return Err(Error::NoClusterId {
            path: data_dir.to_owned(),
        });
    }
    let fresh = || Builder::from_random_bytes(random.next_u128().to_be_bytes()).into_uuid();
    let identity = FolderIdentity {
        cluster_id: expected.cluster_id.unwrap_or_else(|| ClusterId(fresh())),
        node_id: expected.node_id,
        directory: expected.directory.unwrap_or_else(|| DirectoryId(fresh())),
    };
    disk.write_atomic(&path, Bytes::from(identity.text()))
        .await
        .disk_context("write", &path)?;
    Ok(identity)
}

/// Gives the folder a new directory id, so that its node returns as a new member.
pub(crate) async fn renew(
    disk: &dyn Disk,
    random: &dyn Random,
    data_dir: &Path,
    identity: FolderIdentity,
) -> Result<FolderIdentity, Error> {
    let path = data_dir.join(FolderIdentity::FILE);
    let directory =
        DirectoryId(Builder::from_random_bytes(random.next_u128().to_be_bytes()).into_uuid());
    let renewed = FolderIdentity {
        directory,
        ..identity
    };
    disk.write_atomic(&path, Bytes::from(renewed.text()))
        .await
        .disk_context("write", &path)?;
    Ok(renewed)
}

fn check(
    path: &Path,
    found: FolderIdentity,
    expected: ExpectedIdentity,
) -> Result<FolderIdentity, Error> {
    let wrong = |what: &'static str, stored: String, given: String| {
        Err(Error::WrongFolder {
            path: path.to_owned(),
            what,
            stored,
            given,
        })
    };
    if found.node_id != expected.node_id {
        return wrong(
            "node",
            found.node_id.to_string(),
            expected.node_id.to_string(),
        );
    }
    match expected.cluster_id {
        Some(given) if given != found.cluster_id => {
            wrong("cluster", found.cluster_id.to_string(), given.to_string())
        }
        _ => Ok(found),
    }
}

fn parse(path: &Path, content: &[u8]) -> Result<FolderIdentity, Error> {
    FolderIdentity::parse(content).map_err(|error| match error {
        InvalidFolderIdentity::Newer { found } => Error::NewerFormat {
            path: path.to_owned(),
            found,
            supported: FolderIdentity::VERSION,
        },
        InvalidFolderIdentity::Damaged(reason) => Error::Corrupt {
            path: path.to_owned(),
            position: 0,
            reason,
        },
    })
}
