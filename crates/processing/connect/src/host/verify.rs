//! Passes the check of a connector to its type.

use super::ConnectorHost;
use crate::{SetupContext, SinkTarget, Spec};
use millstream_task::{
    Check, Deployment, DeploymentSpec, Error, StartAt, TopicView, check_interval,
};
use serde_json::Value;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Arguments of [`Connector::verify`](crate::Connector::verify).
pub struct VerifyContext<'a> {
    /// Paces the work, and gets the results.
    pub check: &'a Check,
    /// Spec of the connector, without its secrets.
    pub spec: &'a Spec,
    /// Ports of the node.
    pub setup: SetupContext,
    /// The topics of a sink, each with its target.
    pub targets: Vec<(TopicView, SinkTarget)>,
}

impl ConnectorHost {
    pub(super) async fn compare(
        &self,
        deployment: &Deployment,
        check: &Check,
    ) -> Result<(), Error> {
        let name = &deployment.key.name;
        let spec = self.types.check(&deployment.spec)?;
        if spec.transform.is_some() {
            check.not_checked("a function transforms its records");
            return Ok(());
        }
        let (settings, secrets) = self.resolve(name, &spec).await?;
        let context = VerifyContext {
            check,
            spec: &spec,
            setup: self.setup_context(name, &spec),
            targets: self.targets(deployment).await.unwrap_or_default(),
        };
        let known = self.types.get(&spec.kind)?;
        let compared = known.verify(&settings, &context).await;
        Ok(compared.map_err(|error| error.mask_secrets(&secrets))?)
    }

    pub(super) fn schedule(&self, deployment: &Deployment) -> Option<Duration> {
        let spec = Spec::of(deployment)?;
        if let Some(text) = &spec.verify_every {
            return check_interval(text).ok()?;
        }
        let known = self.types.get(&spec.kind).ok()?;
        let is_daily = known.is_verified_daily(&Value::Object(spec.settings));
        // A sink that has begun at the end lacks the earlier rows on purpose.
        (is_daily && spec.transform.is_none() && spec.from == StartAt::Earliest).then_some(DAY)
    }
}
