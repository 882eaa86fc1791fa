//! Identity of a data folder: Kafka's `meta.properties`.
//!
//! ```text
//! version=1                              format version, stored, the same as in Kafka since KRaft
//! cluster.id=fMCL8kv1SWm87L_Md-I2hg
//! node.id=1
//! directory.id=KIi5gVZMTOuxI9qTbIoNWA    id of this folder
//! ```

use crate::{BrokerId, ClusterId, DirectoryId};
use std::collections::BTreeMap;

/// Format version of the file in Kafka since KRaft.
const VERSION: u32 = 1;

/// Cluster, node and id of a data folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FolderIdentity {
    pub cluster_id: ClusterId,
    pub node_id: BrokerId,
    /// Id of the folder itself.
    pub directory: DirectoryId,
}

/// Reason why `meta.properties` cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFolderIdentity {
    /// The file was written by a newer version.
    #[error(
        "it has format {found}, but this version of Millstream reads up to {VERSION}; start the newer version"
    )]
    Newer {
        /// Format version of the file.
        found: u32,
    },
    /// An entry is missing or malformed.
    #[error("{0}")]
    Damaged(String),
}

impl FolderIdentity {
    /// File name, as in Kafka.
    pub const FILE: &str = "meta.properties";
    /// Newest supported format version.
    pub const VERSION: u32 = VERSION;

    /// Returns the content of the file.
    #[must_use]
    pub fn text(&self) -> String {
        let Self {
            cluster_id,
            node_id,
            directory,
        } = self;
        format!(
            "version={VERSION}\ncluster.id={cluster_id}\nnode.id={node_id}\ndirectory.id={directory}\n"
        )
    }

    /// Parses the content of the file.
    ///
    /// # Errors
    /// Returns an error if the format is newer, or if an entry is missing or malformed.
    pub fn parse(content: &[u8]) -> Result<Self, InvalidFolderIdentity> {
        use InvalidFolderIdentity::{Damaged, Newer};
        let text = std::str::from_utf8(content).map_err(|error| Damaged(error.to_string()))?;
        let lines = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with(['#', '!']));
        let values: BTreeMap<&str, &str> = lines
            .filter_map(|line| line.split_once('='))
            .map(|(key, value)| (key.trim(), value.trim()))
            .collect();
        let value = |key: &str| {
            values
                .get(key)
                .copied()
                .ok_or_else(|| Damaged(format!("it has no {key}")))
        };
        let version: u32 = value("version")?
            .parse()
            .map_err(|_| Damaged("version is not a number".into()))?;
        if version > VERSION {
            return Err(Newer { found: version });
        }
        if version < VERSION {
            return Err(Damaged(format!(
                "its version is {version}; expected {VERSION} (an older Kafka's folder must be upgraded by Kafka first)"
            )));
        }
        let cluster = value("cluster.id")?;
        let node = value("node.id")?;
        let directory = value("directory.id")?;
        let uuid = |key: &str, text: &str| {
            Damaged(format!("{key} {text:?} is not a UUID in Kafka's form"))
        };
        Ok(Self {
            cluster_id: cluster.parse().map_err(|_| uuid("cluster.id", cluster))?,
            node_id: BrokerId(
                node.parse()
                    .map_err(|_| Damaged(format!("node.id {node:?} is not a number")))?,
            ),
            directory: directory
                .parse()
                .map_err(|_| uuid("directory.id", directory))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn identity_round_trips() {
        let identity = FolderIdentity {
            cluster_id: ClusterId(Uuid::from_u128(7)),
            node_id: BrokerId(3),
            directory: DirectoryId(Uuid::from_u128(9)),
        };
        assert_eq!(
            FolderIdentity::parse(identity.text().as_bytes()),
            Ok(identity)
        );
    }

    #[test]
    fn a_newer_version_is_refused() {
        assert_eq!(
            FolderIdentity::parse(b"version=2\n"),
            Err(InvalidFolderIdentity::Newer { found: 2 })
        );
        let older = FolderIdentity::parse(b"version=0\n")
            .unwrap_err()
            .to_string();
        assert!(older.contains("upgraded by Kafka first"), "{older}");
    }
}
