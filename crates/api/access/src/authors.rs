//! Authors of deployments, whose rights must last as long as the deployment runs.

use crate::caller::Need;
use crate::rights::{Intent, to_run};
use crate::{Access, Caller, Proof, Right};
use millstream_metadata::DeploymentRecord;
use millstream_metadata::access;
use millstream_metadata::deployments::Put;
use millstream_task::object::Object;
use millstream_task::{Author, AuthorRights, Deployment, DeploymentKey, Error, Host};
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::json;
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

    /// Makes the caller the author of an object without tasks.
    ///
    /// # Errors
    /// `Unauthorized`, `NotFound`, or an error of the controller.
    pub async fn take_over(&self, noun: &str, name: &str) -> Result<(), Error> {
        let image = self.access.image();
        let target = self.target(Intent::Control, noun, name);
        self.check(&target)?;
        let graph = self.graph();
        let object = graph
            .find(noun, name)
            .filter(|one| one.key.is_none() && one.author.is_some());
        let kind = object.map_or("", |one| one.kind.about.stored_as);
        let stored = image.deployment(kind, name).ok_or_else(|| {
            let message = format!(
                "{noun} {name:?} does not exist, has no author, or has tasks and so its own route"
            );
            Error::new(ErrorKind::NotFound, message)
        })?;
        let generation = stored.generation + 1;
        let mut value = stored.value.to_value();
        value["author"] = json!(self.author());
        value["generation"] = json!(generation);
        let record = DeploymentRecord {
            kind: kind.to_owned(),
            name: name.to_owned(),
            generation,
            value: value.into(),
        };
        self.command("take-over", target, Put(record)).await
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
        let mut images = self.config.quorum.watch();
        host.set_author_rights(self.clone());
        async move {
            while images.changed().await.is_ok() {
                host.check_authors();
            }
        }
    }

    /// Returns why the author of an object may not do its work any more, such as `its author "ann"
    /// was deleted`.
    pub fn lost_right(&self, object: &Object) -> Option<String> {
        let author = object.author.as_ref()?;
        let mut needs = to_run(object.id.kind, &object.footprint);
        let image = self.image();
        let queried = object.query_names.get().into_iter().flatten();
        let topics =
            queried.filter(|id| id.kind == "topic" && image.topic_named(&id.name).is_some());
        needs.extend(topics.map(|id| Need::from(Right::Read(&id.name))));
        let missing = self.unmet(author, needs)?;
        Some(format!("its author {:?} {missing}", author.user))
    }

    /// Like [`Self::lost_right`], for work with these rights.
    pub fn lost_right_of(&self, author: &Author, rights: &[Right<'_>]) -> Option<String> {
        let missing = self.unmet(author, rights.iter().map(|right| Need::from(*right)))?;
        Some(format!("its author {:?} {missing}", author.user))
    }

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
        let DeploymentKey { kind, name } = &deployment.key;
        let footprint = self
            .kinds()
            .footprint(kind.as_str(), name, &deployment.spec);
        self.unmet(author, to_run(kind.as_str(), &footprint))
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
