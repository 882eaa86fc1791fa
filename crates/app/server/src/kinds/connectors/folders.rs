//! Confines the files of connectors to `connector.folders`. The path is checked when a connector is deployed and each
//! time it starts.

use async_trait::async_trait;
use millstream_access::Access;
use millstream_connect::{Connectors, Environment};
use millstream_task::{Deployment, DeploymentKind, Error, Kind, Plan, Work, secret};
use millstream_types::ErrorKind;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

/// The connector kind with a check of local paths.
pub struct Confined {
    pub connectors: Arc<Connectors>,
    pub access: Arc<Access>,
    pub environment: Environment,
    pub folders: Vec<PathBuf>,
}

impl Confined {
    async fn check(&self, deployment: &Deployment) -> Result<(), Error> {
        let (field, scheme) = match deployment.spec["type"].as_str() {
            _ if self.folders.is_empty() && !self.access.needs_login() => return Ok(()),
            Some("file") => ("path", ""),
            Some("object-store") => ("url", "file://"),
            _ => return Ok(()),
        };
        let written = &deployment.spec["settings"][field];
        let (value, _) = secret::resolve(written, &self.environment)?;
        let Some(path) = value.as_str().and_then(|text| text.strip_prefix(scheme)) else { return Ok(()) };
        let path = resolve(Path::new(path)).await;
        for folder in &self.folders {
            if path.as_ref().zip(resolve(folder).await).is_some_and(|(path, folder)| path.starts_with(folder)) {
                return Ok(());
            }
        }
        let message = format!(
            "connector {:?}: settings.{field} is {written}, expected a path below one of {:?}; add its folder to the node's option connector.folders",
            deployment.key.name, self.folders
        );
        Err(Error::new(ErrorKind::Unauthorized, message))
    }
}

#[async_trait]
impl Kind for Confined {
    fn kind(&self) -> DeploymentKind {
        self.connectors.kind()
    }

    async fn validate(&self, deployment: &Deployment) -> Result<(), Error> {
        self.connectors.validate(deployment).await?;
        self.check(deployment).await
    }

    fn claim(&self, deployment: &Deployment) -> Option<String> {
        self.connectors.claim(deployment)
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, Error> {
        self.check(deployment).await?;
        self.connectors.plan(deployment).await
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, Error> {
        self.check(deployment).await?;
        self.connectors.work(deployment).await
    }
}

/// Resolves symbolic links and `..` in a path whose end may not exist yet. Returns `None` if its target is uncertain.
async fn resolve(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    for ancestor in path.ancestors() {
        if tokio::fs::symlink_metadata(ancestor).await.is_ok() {
            let rest = path.strip_prefix(ancestor).ok()?;
            let is_plain = rest.components().all(|part| matches!(part, Component::Normal(_)));
            return tokio::fs::canonicalize(ancestor).await.ok().filter(|_| is_plain).map(|real| real.join(rest));
        }
    }
    None
}
