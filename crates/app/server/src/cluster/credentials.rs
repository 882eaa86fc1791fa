//! File `cluster.properties` in the data folder: the cluster's credentials, and the address of the
//! cluster listener.
//!
//! ```text
//! version=1
//! token=fMCL8kv1SWm87L_Md-I2hg.…         credentials of the cluster, as for --join-token
//! listener=127.0.0.1:41234                bound address, so that the other nodes find a restarted node
//! directory.id=KIi5gVZMTOuxI9qTbIoNWA     id of the data folder, announced when the node joined
//! former.cluster=fMCL8kv1SWm87L_Md-I2hg   cluster that has called this address while the folder was empty
//! ```

use crate::Error;
use bytes::Bytes;
use millstream_peer::{Secret, Token};
use millstream_runtime::{Disk, OpenMode};
use millstream_types::{ClusterId, DirectoryId};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::str::FromStr;
use uuid::Uuid;

const FILE: &str = "cluster.properties";
const VERSION: &str = "1";

/// Content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    pub token: Option<Token>,
    pub listener: Option<SocketAddr>,
    pub directory: Option<DirectoryId>,
    pub former_cluster: Option<ClusterId>,
}

impl Credentials {
    /// Reads the file. A missing file gives empty credentials.
    pub async fn read(disk: &dyn Disk, data_dir: &Path) -> Result<Self, Error> {
        let path = data_dir.join(FILE);
        let failed = |reason: String| Error::Part {
            what: "cluster",
            reason: format!("{}: {reason}", path.display()),
        };
        if !disk
            .exists(&path)
            .await
            .map_err(|error| failed(error.to_string()))?
        {
            return Ok(Self::default());
        }
        let content = disk
            .read(&path)
            .await
            .map_err(|error| failed(error.to_string()))?;
        Self::parse(&String::from_utf8_lossy(&content)).map_err(failed)
    }

    /// Replaces the file. Only the owner of the process can read it.
    pub async fn write(&self, disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
        let path = data_dir.join(FILE);
        let written = async {
            disk.create_dir_durable(data_dir).await?;
            // The file is private from its creation: a descriptor that was opened earlier would
            // survive a change of mode.
            let temporary = path.with_extension("properties.tmp");
            if disk.exists(&temporary).await? {
                disk.remove_file(&temporary).await?;
            }
            let file = disk.open(&temporary, OpenMode::CreatePrivate).await?;
            file.append(&[Bytes::from(self.text())]).await?;
            file.sync().await?;
            disk.rename(&temporary, &path).await?;
            disk.sync_dir(data_dir).await
        };
        written.await.map_err(|error| Error::Part {
            what: "cluster",
            reason: format!("{}: {error}", path.display()),
        })
    }

    fn text(&self) -> String {
        let mut text = format!("version={VERSION}\n");
        let mut line = |name: &str, value: Option<String>| {
            if let Some(value) = value {
                let _ = writeln!(text, "{name}={value}");
            }
        };
        line("token", self.token.as_ref().map(Token::text));
        line("listener", self.listener.map(|address| address.to_string()));
        line(
            "directory.id",
            self.directory.map(|directory| directory.to_string()),
        );
        line(
            "former.cluster",
            self.former_cluster.map(|cluster| cluster.to_string()),
        );
        text
    }

    fn parse(text: &str) -> Result<Self, String> {
        let values: BTreeMap<&str, &str> = text
            .lines()
            .filter_map(|line| line.split_once('='))
            .collect();
        match values.get("version") {
            Some(&VERSION) => {}
            Some(newer) => {
                return Err(format!(
                    "it has format {newer}; start the newer version of Millstream"
                ));
            }
            None => return Err("it has no version; delete it to get new credentials".to_owned()),
        }
        Ok(Self {
            token: value(&values, "token")?,
            listener: value(&values, "listener")?,
            directory: value(&values, "directory.id")?,
            former_cluster: value(&values, "former.cluster")?,
        })
    }
}

/// Parses an entry. The error does not repeat the value, because it may be secret.
fn value<T: FromStr>(values: &BTreeMap<&str, &str>, name: &str) -> Result<Option<T>, String> {
    let parsed = values.get(name).map(|text| text.parse());
    parsed
        .transpose()
        .map_err(|_| format!("{name} is malformed; delete the file to get new credentials"))
}

/// Creates the token of a cluster that does not exist yet.
///
/// # Errors
/// The operating system has no random numbers.
pub fn new_token() -> Result<Token, String> {
    Ok(Token {
        cluster: ClusterId(Uuid::new_v4()),
        secret: Secret::generate()?,
    })
}

/// Reads the cluster's token from the data folder of a member.
///
/// # Errors
/// The folder has no valid credentials.
pub fn read_token(data_dir: &Path) -> Result<Token, String> {
    let path = data_dir.join(FILE);
    let failed = |reason: String| format!("{}: {reason}", path.display());
    let text = std::fs::read_to_string(&path).map_err(|error| {
        failed(format!(
            "{error}; name the first data folder of a node that has finished its start"
        ))
    })?;
    let credentials = Credentials::parse(&text).map_err(failed)?;
    credentials
        .token
        .ok_or_else(|| failed("it has no token; has the node joined a cluster?".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::RealDisk;
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn credentials_survive_a_restart_and_are_private() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        assert_eq!(
            Credentials::read(&RealDisk::new(), &data).await.unwrap(),
            Credentials::default()
        );
        let token = Token {
            cluster: ClusterId(Uuid::from_u128(7)),
            secret: Secret::generate().unwrap(),
        };
        let credentials = Credentials {
            token: Some(token.clone()),
            listener: Some("127.0.0.1:9093".parse().unwrap()),
            directory: Some(DirectoryId(Uuid::from_u128(8))),
            former_cluster: Some(ClusterId(Uuid::from_u128(9))),
        };
        credentials.write(&RealDisk::new(), &data).await.unwrap();
        assert_eq!(
            Credentials::read(&RealDisk::new(), &data).await.unwrap(),
            credentials
        );
        assert_eq!(read_token(&data), Ok(token));
        let mode = std::fs::metadata(data.join(FILE))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[tokio::test]
    async fn an_interrupted_write_leaves_only_a_private_file() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join(FILE)).unwrap();
        Credentials::default()
            .write(&RealDisk::new(), folder.path())
            .await
            .unwrap_err();
        let left = std::fs::metadata(folder.path().join("cluster.properties.tmp")).unwrap();
        assert_eq!(left.permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_damaged_file_is_named_without_its_secret() {
        let error = Credentials::parse("version=1\ntoken=guess").unwrap_err();
        assert!(
            error.contains("token is malformed") && !error.contains("guess"),
            "{error}"
        );
        assert!(
            Credentials::parse("version=2\n")
                .unwrap_err()
                .contains("newer version")
        );
    }
}
