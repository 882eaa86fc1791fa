//! The checks and consequences of a deploy or a deletion, without the change itself.

use super::Host;
use crate::{Deployment, Error, Impact};

impl Host {
    /// Validates a generation of [`Self::next_generation`], and changes nothing.
    ///
    /// # Errors
    /// Those that a deploy would have now.
    pub async fn dry_run(&self, next: &Deployment) -> Result<(), Error> {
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
}
