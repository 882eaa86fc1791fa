//! Refuses reads of a view whose rows are incomplete, or no longer follow its inputs.

use super::index::MaterializedViews;
use crate::{Error, StreamSpec};
use millstream_task::{Deployment, DeploymentKey, DeploymentKind, DeploymentState, Host, State};
use millstream_types::ErrorKind;
use std::collections::BTreeSet;
use std::time::Duration;

/// Time that a query waits for the first result of a view.
const FIRST_RESULT_WAIT_MAX: Duration = Duration::from_secs(5);
const FIRST_RESULT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl MaterializedViews {
    /// Checks that neither the view `name` nor any view that it reads has failed. A paused view is
    /// out of date on purpose.
    pub(crate) async fn check_current(&self, name: &str) -> Result<(), Error> {
        if let Some(node) = self.node.get() {
            return node.check_view(name).await;
        }
        let deadline = self.clock.elapsed() + FIRST_RESULT_WAIT_MAX;
        let mut found = find_failed(self.host.get(), name).await;
        while self.clock.elapsed() < deadline {
            match found {
                Some((_, Failure::Partial)) => {}
                Some((_, Failure::Unknown(_))) => self.check_inputs_online(name)?,
                _ => break,
            }
            self.clock.sleep(FIRST_RESULT_CHECK_INTERVAL).await;
            found = find_failed(self.host.get(), name).await;
        }
        let Some((failed, failure)) = found else {
            return self.check_inputs_online(name);
        };
        let cause = if failed == name {
            "it".to_owned()
        } else {
            format!("its input {failed:?}")
        };
        if matches!(failure, Failure::Partial) {
            let message = format!(
                "the materialized view {name:?} has no result yet, because {cause} is still being computed; \
                 run the query again when `millstream stream describe {failed}` shows no lag"
            );
            let kind = ErrorKind::Unavailable;
            return Err(Error::Service { kind, message });
        }
        if let Failure::Unknown(error) = failure {
            let message = format!(
                "the materialized view {name:?} may be incomplete, because {cause} is not running and its state can't be read: {error}. \
                 Run the query again, or `millstream stream pause {failed}` to read the last rows"
            );
            let kind = ErrorKind::Unavailable;
            return Err(Error::Service { kind, message });
        }
        // The error itself can quote records that the reader of the view may not read.
        if let Failure::Rows(count) = failure {
            let reason = format!(
                "the materialized view {name:?} has no result at the moment, because {cause} fails on {count} of its rows; \
                 row_error in system.materialized_views has the error. It goes away when these rows change, or when you correct the query"
            );
            return Err(Error::Invalid { reason });
        }
        let reason = format!(
            "the materialized view {name:?} is out of date, because {cause} has failed; system.materialized_views has the error. \
             Correct it or go back to an earlier statement with OR REPLACE, or run `millstream stream pause {failed}` to read the last rows"
        );
        Err(Error::Invalid { reason })
    }

    /// Checks that all partitions that the view reads, also through other views, have a leader.
    fn check_inputs_online(&self, name: &str) -> Result<(), Error> {
        let Some(outage) = self.outage.get() else {
            return Ok(());
        };
        let mut seen = BTreeSet::new();
        let mut open = vec![name.to_owned()];
        while let Some(view) = open.pop() {
            let Some(spec) = self.running_spec(&view) else {
                continue;
            };
            if let Some(cause) = spec.inputs().iter().find_map(|input| outage(input)) {
                let message = format!(
                    "the materialized view {name:?} may be out of date, because {cause}. \
                     Run `millstream stream pause {view}` to read the last rows"
                );
                let kind = ErrorKind::Unavailable;
                return Err(Error::Service { kind, message });
            }
            let inputs = spec.inputs().iter();
            open.extend(inputs.filter(|one| seen.insert((*one).clone())).cloned());
        }
        Ok(())
    }

    fn running_spec(&self, view: &str) -> Option<StreamSpec> {
        let deployments = self.deployments.get()?.borrow();
        deployments
            .iter()
            .filter(|one| one.key.name == view && one.state == DeploymentState::Running)
            .find_map(StreamSpec::of)
            .filter(|spec| spec.view.is_some())
    }
}

async fn find_failed(host: Option<&Host>, name: &str) -> Option<(String, Failure)> {
    let host = host?;
    let mut first = None;
    let mut seen = BTreeSet::new();
    let mut open = vec![name.to_owned()];
    while let Some(name) = open.pop() {
        if seen.insert(name.clone())
            && let Some(stored) = host.deployment(&DeploymentKey {
                kind: DeploymentKind::Stream,
                name,
            })
            && stored.state == DeploymentState::Running
            && let Some(spec) = StreamSpec::of(&stored).filter(|spec| spec.view.is_some())
        {
            match failure(host, &stored, &spec).await {
                // The readers of a view with a new topic have failed until it has caught up.
                Some(Failure::Partial) => return Some((spec.name, Failure::Partial)),
                Some(failure) if first.is_none() => first = Some((spec.name.clone(), failure)),
                _ => {}
            }
            open.extend_from_slice(spec.inputs());
        }
    }
    first
}

enum Failure {
    Task,
    /// The view has neither caught up nor rows of an earlier computation.
    Partial,
    /// The task runs, but the query fails on this number of rows.
    Rows(u64),
    /// Neither the owner nor the last checkpoint is available.
    Unknown(millstream_task::Error),
}

async fn failure(host: &Host, stored: &Deployment, spec: &StreamSpec) -> Option<Failure> {
    let status = host.cluster_status_of(&stored.key).await?;
    match status.state {
        _ if status.generation != stored.generation => status.partial.then_some(Failure::Partial),
        State::Failed => (!spec.serves_old_rows(&status)).then_some(Failure::Task),
        _ => match host.missing_rows(&status).await {
            Ok(missing) if missing.is_partial => Some(Failure::Partial),
            Ok(missing) => (missing.failed > 0).then_some(Failure::Rows(missing.failed)),
            Err(error) => Some(Failure::Unknown(error)),
        },
    }
}
