//! Private folder in the machine's memory for the witnesses of the data folders.

use crate::Settings;
use millstream_partition::boot_id;
use millstream_runtime::{Runtime, WitnessStore};
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Opens the folder of this user below `cluster.witness.dir`. A node can run without it, so a failure is only logged.
pub fn witness_store(runtime: &Runtime, settings: &Settings) -> Option<WitnessStore> {
    let (parent, boot_id) = (settings.cluster.witness_dir.as_ref()?, boot_id()?);
    match private_folder(parent) {
        Ok(folder) => Some(WitnessStore { disk: runtime.disk.clone(), folder, boot_id }),
        Err(error) => {
            tracing::warn!(folder = %parent.display(), %error, "can't use cluster.witness.dir; a restarted node of a cluster waits for all voters");
            None
        }
    }
}

fn private_folder(parent: &Path) -> io::Result<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let folder = parent.join(format!("millstream-{user}"));
    if let Err(error) = DirBuilder::new().mode(0o700).create(&folder)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }
    // Every user can create files in the parent.
    let found = std::fs::symlink_metadata(&folder)?;
    if found.is_dir() && found.uid() == user && found.mode() & 0o022 == 0 {
        return Ok(folder);
    }
    Err(io::Error::other(format!("{} is not a folder that only this user can write; remove it", folder.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_in_place_of_the_folder_is_refused() {
        let parent = tempfile::tempdir().unwrap();
        let folder = private_folder(parent.path()).unwrap();
        assert_eq!(private_folder(parent.path()).unwrap(), folder);
        std::fs::rename(&folder, parent.path().join("other")).unwrap();
        std::os::unix::fs::symlink(parent.path().join("other"), &folder).unwrap();
        assert!(private_folder(parent.path()).is_err());
    }
}
