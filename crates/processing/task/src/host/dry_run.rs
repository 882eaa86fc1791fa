//! The checks and consequences of a deploy or a deletion, without the change itself.

use super::Host;
use crate::{Deployment, Error, Impact};
use millstream_types::ErrorKind;

impl Host {
    /// Validates a generation of [`Self::next_generation`], and changes nothing.
    ///
    /// # Errors
    /// Those that a deploy would have now.
    pub async fn dry_run(&self, next: &Deployment) -> Result<(), Error> {
        self.check_start(next)?;
        self.kind(next.key.kind)?.dry_run(next).await?;
        self.check_claim(next)
    }

    /// Describes the replacement of `current` by `next`, or its deletion without one.
    ///
    /// # Errors
    /// The log cannot be read.
    pub async fn impact(
        &self,
        current: &Deployment,
        next: Option<&Deployment>,
    ) -> Result<Impact, Error> {
        self.kind(current.key.kind)?.impact(current, next).await
    }

    /// Refuses a new deployment that would, by its default start, repeat the work of another cluster.
    pub(super) fn check_start(&self, next: &Deployment) -> Result<(), Error> {
        let footprint = self.kind(next.key.kind)?.footprint(next);
        let topics = &self.inner.context.topics;
        let mut written = footprint.owned.iter().chain(&footprint.outputs);
        let copy = written.find(|topic| topics.is_copy(topic));
        let unstated = copy.zip(footprint.unstated_start);
        let Some((topic, ways)) = unstated.filter(|_| self.deployment(&next.key).is_none()) else {
            return Ok(());
        };
        topics.check_writable(topic)?;
        let message = format!(
            "{} {:?} must state its start, because topic {topic:?} is a copy from another cluster, which may have done its work already: {ways}",
            next.key.kind.as_str(),
            next.key.name
        );
        Err(Error::new(ErrorKind::Invalid, message))
    }
}
