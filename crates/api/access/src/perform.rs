//! The one way to make an administrative change: [`Caller::perform`] checks the rights, runs the
//! work, and writes the audit event.

use crate::caller::Need;
use crate::{Caller, Right};
use millstream_metadata::Command;
use millstream_metadata::access::{Outcome, Resource};
use millstream_task::Error;
use millstream_types::ErrorKind;
use tokio::sync::oneshot;

/// The object of a change, with the rights that the change needs.
pub struct Target {
    /// `KIND:NAME`, as in the audit log.
    id: String,
    pub(crate) needs: Vec<Need>,
    /// Set if the footprint of the new spec is unknown.
    pub(crate) is_unknown: bool,
    /// Reason why the new spec does not parse.
    pub(crate) parse_error: Option<String>,
    /// Reason why the new spec can't exist beside another object.
    pub(crate) conflict: Option<String>,
}

impl Target {
    #[must_use]
    pub fn new(kind: &str, name: &str) -> Self {
        Self {
            id: format!("{kind}:{name}"),
            needs: Vec::new(),
            is_unknown: false,
            parse_error: None,
            conflict: None,
        }
    }

    /// Adds a right that the change needs.
    #[must_use]
    pub fn needs(mut self, right: Right<'_>) -> Self {
        self.needs.push(right.into());
        self
    }
}

/// The audit log of work with several changes. Only [`Caller::perform_steps`] creates it, so a
/// disconnect cannot come between a change and its event.
pub struct Steps(Caller);

impl Steps {
    /// Audits a change that was made. The texts must not contain secrets.
    pub fn done(&self, action: &str, resource: &str) {
        self.0
            .permissions()
            .audit(Outcome::Changed, action, resource);
    }
}

impl Caller {
    /// Returns whether the caller has all rights of `target`. A refusal is not audited.
    #[must_use]
    pub fn allows(&self, target: &Target) -> bool {
        target.needs.iter().all(|need| self.meets(need))
    }

    /// Checks the rights of `target` before work that could reveal something, and audits a refusal.
    ///
    /// # Errors
    /// `Unauthorized`, with the first missing right. A user with the right on the name gets
    /// `Invalid` for a spec that does not parse, because no administrator could store it either.
    /// A user with all rights gets it for a spec that conflicts with another object.
    pub fn check(&self, target: &Target) -> Result<(), Error> {
        let (kind, name) = target.id.split_once(':').unwrap_or_default();
        for need in &target.needs {
            let Err(error) = self.require_need(need) else {
                continue;
            };
            let is_admin =
                need.resource() == Resource::CLUSTER && self.access.kinds().named(kind).is_some();
            if is_admin && let Some(reason) = &target.parse_error {
                let message = format!("{kind} {name:?}: {reason}");
                return Err(Error::new(ErrorKind::Invalid, message));
            }
            let needs = if is_admin && target.is_unknown {
                "has an unknown type, and such a spec needs an administrator"
            } else if is_admin {
                "needs an administrator, because it can reach web pages, or the node's disk, network or secrets"
            } else if need.is_by_name {
                "needs an administrator, or an ACL for a name or a prefix; no role is enough"
            } else {
                return Err(error);
            };
            return Err(Error::new(
                error.kind,
                format!("{kind} {name:?} {needs}: {}", error.message),
            ));
        }
        target.conflict.iter().try_for_each(|reason| {
            let message = format!("{kind} {name:?}: {reason}");
            Err(Error::new(ErrorKind::Invalid, message))
        })
    }

    /// Checks the rights of `target`, runs `work` to its end even if the returned future is
    /// dropped, and audits the refusal or the success.
    ///
    /// # Errors
    /// `Unauthorized`, `Unavailable` if the node stops, or the error of `work`.
    pub async fn perform<T: Send + 'static>(
        &self,
        action: &str,
        target: Target,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        self.check(&target)?;
        let action = action.to_owned();
        let work = Box::pin(work);
        self.perform_steps(|steps| async move {
            work.await.inspect(|_| steps.done(&action, &target.id))
        })
        .await
    }

    /// Performs one command of the controller.
    ///
    /// # Errors
    /// As for [`Self::perform`].
    pub async fn command<C: Command>(
        &self,
        action: &str,
        target: Target,
        command: C,
    ) -> Result<C::Answer, Error> {
        let access = self.access.clone();
        self.perform(action, target, async move { access.ask(command).await })
            .await
    }

    /// Like [`Self::perform`], for work that finds its objects, and so its rights, as it goes.
    ///
    /// # Errors
    /// `Unavailable` if the node stops, or the error of `work`.
    pub async fn perform_steps<T, F>(&self, work: impl FnOnce(Steps) -> F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let work = Box::pin(work(Steps(self.clone())));
        let (sender, result) = oneshot::channel();
        let tasks = &self.access.config.runtime.tasks;
        tasks.spawn_until_stopped("change of a client", async move {
            // The client may have gone.
            let _ = sender.send(work.await);
        });
        result.await.map_err(|_| {
            let message = "the node stops; check whether the change was made, and try again";
            Error::new(ErrorKind::Unavailable, message)
        })?
    }
}
