//! Confines the files of connectors to `connector.folders`.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

/// Folders below which connectors may read and write files.
#[derive(Clone)]
pub struct AllowedFolders {
    /// `connector.folders`. If it is empty, a node with users allows no folder, and a node without
    /// users all.
    pub folders: Vec<PathBuf>,
    /// Returns whether the node has users, which can change while it runs.
    pub has_users: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl AllowedFolders {
    pub(super) fn are_enforced(&self) -> bool {
        !self.folders.is_empty() || (self.has_users)()
    }

    /// Returns the end of the message for a path that is not allowed.
    pub(super) fn refusal(&self) -> String {
        let reason = match self.folders.as_slice() {
            [] => "but a node with users allows no files by default".to_owned(),
            folders => format!("expected a path below one of {folders:?}"),
        };
        format!("{reason}; add its folder to the node's option connector.folders")
    }

    pub(super) async fn allows(&self, path: &Path) -> bool {
        if !self.are_enforced() {
            return true;
        }
        let Some(path) = resolve(path).await else {
            return false;
        };
        for folder in &self.folders {
            if resolve(folder)
                .await
                .is_some_and(|folder| path.starts_with(folder))
            {
                return true;
            }
        }
        false
    }
}

/// Resolves symbolic links and `..` in a path whose end may not exist yet. Returns `None` if its
/// target is uncertain.
async fn resolve(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    for ancestor in path.ancestors() {
        if tokio::fs::symlink_metadata(ancestor).await.is_ok() {
            let rest = path.strip_prefix(ancestor).ok()?;
            let is_plain = rest
                .components()
                .all(|part| matches!(part, Component::Normal(_)));
            return tokio::fs::canonicalize(ancestor)
                .await
                .ok()
                .filter(|_| is_plain)
                .map(|real| real.join(rest));
        }
    }
    None
}
