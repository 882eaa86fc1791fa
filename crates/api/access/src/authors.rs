//! Authors of deployments, whose rights must last as long as the deployment runs.

use crate::caller::Need;
use crate::footprint::Footprint;
use crate::{Access, Caller, Proof, Right};
use millstream_metadata::access;
use millstream_task::{Author, AuthorRights, Deployment, DeploymentKey, Error, Host};
use millstream_types::ErrorKind;
use serde::Deserialize;
use std::sync::Arc;

impl Caller {
    /// Returns the caller as the author of a deployment. A node without users and permissions has
    /// no authors, so that its deployments keep running when it gets its first user.
    #[must_use]
    pub fn author(&self) -> Option<Author> {
        let identity = self.identity();
        (identity.proof != Proof::None || self.access.is_enforced()).then(|| Author {
            user: identity.user.clone(),
            host: identity.host,
            has_password: self.access.has_password(&identity.user),
        })
    }

    /// Takes away the rights that `author` does not have.
    ///
    /// # Errors
    /// `Unauthorized` if the author was deleted.
    pub fn limit_to(&mut self, author: &Author) -> Result<(), Error> {
        self.limits.push(self.access.on_behalf_of(author)?);
        Ok(())
    }

    /// Returns whether the caller is this user, and is limited to the rights of no other.
    #[must_use]
    pub fn is_only(&self, user: &str) -> bool {
        self.name() == user && self.limits.iter().all(|other| other.name() == user)
    }
}

impl Access {
    /// Returns the caller for a request that is signed with a secret of `author`.
    ///
    /// # Errors
    /// `Unauthorized` if the author was deleted.
    pub fn on_behalf_of(self: &Arc<Self>, author: &Author) -> Result<Caller, Error> {
        if author.has_password && !self.has_password(&author.user) {
            let message = format!(
                "the author {:?} was deleted: replace it as another user, or apply its project",
                author.user
            );
            return Err(Error::new(ErrorKind::Unauthorized, message));
        }
        // As with a certificate, the cluster has no credential of the user to check again.
        Ok(self.caller(&author.user, author.host, Proof::Certificate))
    }

    /// Makes `host` check the authors of its deployments. The returned future repeats the check at
    /// each change of the metadata.
    pub fn watch_authors(self: &Arc<Self>, host: Host) -> impl Future<Output = ()> + Send + use<> {
        host.set_author_rights(self.clone());
        let mut images = self.config.quorum.watch();
        async move {
            while images.changed().await.is_ok() {
                host.check_authors();
            }
        }
    }
}

impl Access {
    /// Describes the first need that `author` does not meet, in words that follow the user's name.
    fn unmet(&self, author: &Author, needs: impl IntoIterator<Item = Need>) -> Option<String> {
        // The ACLs of a deleted user remain, and the role of `*` would apply to it.
        if author.has_password && !self.has_password(&author.user) {
            return Some("was deleted".to_owned());
        }
        let caller = access::Caller {
            user: author.user.clone(),
            host: author.host,
            protocol: self.protocol,
        };
        let permissions = self.config.authorizer.permissions(&self.image(), caller);
        let need = needs.into_iter().find(|need| !need.is_met(&permissions))?;
        let access::Resource { kind, name } = need.resource();
        Some(format!(
            "lacks the permission {} on {kind} {name:?}",
            need.operation
        ))
    }
}

impl AuthorRights for Access {
    fn missing(&self, author: &Author, deployment: &Deployment) -> Option<String> {
        let footprint = Footprint::of(&deployment.key, &deployment.spec, self.kinds());
        // The right to create the outputs is needed only to deploy.
        self.unmet(
            author,
            footprint.to_run(|_| true).into_iter().map(Need::from),
        )
    }

    fn missing_output(&self, source: &DeploymentKey, topic: &str) -> Option<String> {
        let image = self.image();
        let stored = image.deployment(source.kind.as_str(), &source.name)?;
        let author = Author::deserialize(&stored.value["author"]).ok()?;
        let create = image
            .topic_named(topic)
            .is_none()
            .then_some(Right::Create(topic));
        self.unmet(
            &author,
            create
                .into_iter()
                .chain([Right::Write(topic)])
                .map(Need::from),
        )
    }
}
