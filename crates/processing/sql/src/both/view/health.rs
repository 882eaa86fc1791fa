//! Tells the reader of a view when its rows are incomplete, or do not follow its inputs and its
//! statement: by an error, or by a warning beside the rows. The same goes for the table of a *step*,
//! which is a stream or a function that keeps the key of its input.

use super::stored::{MaterializedViews, StoredView};
use crate::both::query::Context;
use crate::both::topic::primary_key::is_sql_table;
use crate::{Error, StreamSpec};
use millstream_task::{Bounds, Deployment, DeploymentState, Host, State, TopicView};
use millstream_types::{ErrorKind, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Time that a query waits for the first result of a view.
const FIRST_RESULT_WAIT_MAX: Duration = Duration::from_secs(5);
const FIRST_RESULT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// State of a view that can be read.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Health {
    pub(crate) warnings: Vec<String>,
    /// Set if its topic is not complete yet, so that the reader must run the view's query.
    pub(crate) is_partial: bool,
    /// Offsets of its topic after the check, which save a worker one call for each partition.
    bounds: Vec<(TopicPartition, Bounds)>,
}

/// Words in each warning about stale rows of a view, and in no other warning of a query.
pub const OUT_OF_DATE: &str = "is out of date";

/// Reaction of a reader to a view that is still being computed.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OnPartial {
    Wait,
    RunQuery,
}

/// Problems of a view and of the views that it reads, each with the name of its view.
#[derive(Default)]
struct Findings {
    failure: Option<(String, Failure)>,
    stale: Vec<(String, Staleness)>,
    warnings: Vec<String>,
}

/// Reason why a view has no rows to read.
enum Failure {
    Task,
    /// The view has neither caught up nor rows of an earlier computation.
    Partial,
    /// The rows do not have the new names of their columns yet.
    OldNames,
    /// They do not get them before the view is resumed.
    PausedRename,
    /// The task runs, but the query fails on this number of rows.
    Rows(u64),
    /// The source of an input reports this error.
    Source(String),
    /// The table of a step does not follow its input, as this text says.
    Step(String),
    /// Neither the owner nor the last checkpoint is available.
    Unknown(millstream_task::Error),
}

/// Reason why the rows of a view may not be those of its statement.
enum Staleness {
    Paused,
    Retrying,
    Recomputing,
    Reprocessed,
    FailedReplacement,
    /// This version cannot continue its query or its state, which was last committed at this time.
    Stopped(TimestampMs),
    /// The plain view with this name has changed since the statement copied its query.
    OldCopy(String),
    /// The lasting warnings of its task.
    Warned(String),
    /// The whole warning about the table of a step.
    Step(String),
}

impl Context {
    /// Checks the view that writes to `topic`, and the views that it reads.
    pub(crate) async fn view_health(
        &self,
        topic: &TopicView,
        on_partial: OnPartial,
    ) -> Result<Health, Error> {
        if let Some(node) = self.materialized.node.get() {
            let health = node.view_health(topic, on_partial).await?;
            self.log.adopt_bounds(&health.bounds).await;
            return Ok(health);
        }
        let name = &topic.name;
        let clock = &self.materialized.clock;
        let deadline = clock.elapsed() + FIRST_RESULT_WAIT_MAX;
        let mut found = self.findings(name).await;
        while clock.elapsed() < deadline {
            match found.failure {
                Some((_, Failure::Partial)) if on_partial == OnPartial::Wait => {}
                Some((_, Failure::Unknown(_))) => self.materialized.check_inputs_online(name)?,
                Some((_, Failure::OldNames)) => {}
                _ => break,
            }
            clock.sleep(FIRST_RESULT_CHECK_INTERVAL).await;
            found = self.findings(name).await;
        }
        // The findings are about the present topic. The rows of a replaced one have other columns.
        if self.log.topic_id(name) != Some(topic.id) {
            let replaced = (name.clone(), Failure::Partial);
            found.failure.get_or_insert(replaced);
        }
        let stale = found.stale.iter();
        let mut warnings = Vec::from_iter(stale.map(|(view, why)| why.warning(name, view)));
        warnings.append(&mut found.warnings);
        let mut bounds = Vec::new();
        let is_partial = found.failure.is_some();
        match found.failure {
            Some((view, Failure::Partial)) if on_partial == OnPartial::RunQuery => {
                warnings.push(format!(
                    "the rows of the materialized view {name:?} come from its query, which is slower, because {} is still being computed",
                    cause(name, &view)
                ));
            }
            Some((view, failure)) => return Err(failure.error(name, &view)),
            None => {
                self.materialized.check_inputs_online(name)?;
                bounds = self.complete_bounds(topic).await?;
            }
        }
        Ok(Health {
            warnings,
            is_partial,
            bounds,
        })
    }

    /// Checks a topic that is read as records, such as by `latest()`, if it is that of a view.
    pub(crate) async fn check_if_view(&self, topic: &TopicView) -> Result<(), Error> {
        if self.materialized.spec(&topic.name).is_some() {
            let health = self.view_health(topic, OnPartial::Wait).await?;
            self.counters.warn(health.warnings);
        }
        Ok(())
    }

    /// Refuses the rows of a captured table that its source holds back.
    pub(crate) async fn check_source(&self, topic: &TopicView) -> Result<(), Error> {
        let error = self
            .log
            .source_error(&topic.name, &self.materialized)
            .await?;
        error.map_or(Ok(()), |reason| Err(Error::Invalid { reason }))
    }

    /// Checks a table that a step may write, and the steps and views before it.
    pub(crate) async fn check_if_step(&self, topic: &TopicView) -> Result<(), Error> {
        if topic.is_table() && !is_sql_table(topic) && self.materialized.spec(&topic.name).is_none()
        {
            let warnings = match self.materialized.node.get() {
                Some(node) => node.step_health(&topic.name).await?,
                None => self.step_health(&topic.name).await?,
            };
            self.counters.warn(warnings);
        }
        Ok(())
    }

    /// Returns the warnings for a reader of the table `name`, which is no view.
    pub(crate) async fn step_health(&self, name: &str) -> Result<Vec<String>, Error> {
        let found = self.findings(name).await;
        let mut warnings = found.warnings;
        warnings.extend(
            found
                .stale
                .iter()
                .map(|(view, why)| why.warning(view, view)),
        );
        match found.failure {
            Some((view, Failure::Partial | Failure::OldNames | Failure::Unknown(_))) => {
                warnings.push(format!(
                    "the table {name:?} {OUT_OF_DATE}, because its input {view:?} is starting or still being computed"
                ));
            }
            Some((view, failure)) => return Err(failure.error(&view, &view)),
            None => {}
        }
        Ok(warnings)
    }

    /// Checks that retention has deleted no rows. The view's task does so too, but not while it is
    /// paused.
    async fn complete_bounds(
        &self,
        topic: &TopicView,
    ) -> Result<Vec<(TopicPartition, Bounds)>, Error> {
        let mut all = Vec::new();
        for partition in topic.topic_partitions() {
            let bounds = self.log.bounds(partition).await?;
            if bounds.is_truncated() {
                let name = &topic.name;
                let reason = format!(
                    "the topic of the materialized view {name:?} has lost records through retention; run `millstream stream reset {name} --to earliest`"
                );
                return Err(Error::Invalid { reason });
            }
            all.push((partition, bounds));
        }
        Ok(all)
    }

    async fn findings(&self, name: &str) -> Findings {
        let mut found = Findings::default();
        let Some(host) = self.materialized.host.get() else {
            return found;
        };
        let mut seen = BTreeSet::new();
        let mut open = vec![name.to_owned()];
        while let Some(name) = open.pop() {
            if !seen.insert(name.clone()) {
                continue;
            }
            if let Some(view) = self.materialized.stored(&name) {
                let StoredView {
                    deployment: stored,
                    spec,
                } = view.as_ref();
                match self.examine(host, stored, spec, &mut found.warnings).await {
                    Ok(stale) => found
                        .stale
                        .extend(stale.map(|why| (spec.name.clone(), why))),
                    // The readers of a view with a new topic have failed until it has caught up.
                    Err(Failure::Partial) => {
                        found.failure = Some((spec.name.clone(), Failure::Partial));
                    }
                    Err(failure) => {
                        found.failure.get_or_insert((spec.name.clone(), failure));
                    }
                }
                if stored.state == DeploymentState::Running {
                    open.extend_from_slice(spec.inputs());
                    for input in spec.inputs() {
                        let error = self.log.source_error(input, &self.materialized).await;
                        if let Ok(Some(error)) = error {
                            found.failure = Some((spec.name.clone(), Failure::Source(error)));
                        }
                    }
                }
            } else {
                open.extend(self.examine_step(host, &name, &mut found).await);
            }
        }
        found
    }

    /// Adds the problems of the step that writes `table`, if any. Returns the inputs that it follows.
    async fn examine_step(&self, host: &Host, table: &str, found: &mut Findings) -> Vec<String> {
        let Some((key, own)) = host.step_of_table(table) else {
            return Vec::new();
        };
        let Some(stored) = host.deployment(&key) else {
            return Vec::new();
        };
        let (kind, name) = (key.kind.as_str(), &key.name);
        let about = |why: &str| format!("the table {table:?} {OUT_OF_DATE}, because {why}");
        let stale = |why: String| (table.to_owned(), Staleness::Step(about(&why)));
        let failure = |why: String| {
            let way = format!("To read the last rows, run `millstream {kind} pause {name}`");
            let text = format!("{}. {way}", about(&why));
            (table.to_owned(), Failure::Step(text))
        };
        if !own.behavior.reads_stored {
            found.warnings.push(format!(
                "the table {table:?} can lack rows, because {kind} {name:?} starts at the latest records of its input"
            ));
        }
        if stored.state == DeploymentState::Paused {
            found.stale.push(stale(format!(
                "{kind} {name:?} is paused; run `millstream {kind} resume {name}`"
            )));
            return Vec::new();
        }
        let status = host.cluster_status_of(&key).await;
        let run = (stored.generation, stored.restarts);
        let current = status.filter(|it| (it.generation, it.restarts) == run);
        let shown = format!("`millstream {kind} describe {name}` has the error");
        match current.map(|it| it.state) {
            Some(State::Failed) => {
                let failed = failure(format!("{kind} {name:?} has failed; {shown}"));
                found.failure.get_or_insert(failed);
            }
            Some(State::Retrying) => {
                let why = format!("{kind} {name:?} is retrying; {shown}");
                found.stale.push(stale(why));
            }
            _ if stored.replay.is_some() => {
                let why = format!("{kind} {name:?} is a part of a run of `millstream reprocess`");
                found.stale.push(stale(why));
            }
            _ => {}
        }
        for input in &own.inputs {
            if let Ok(Some(error)) = self.log.source_error(input, &self.materialized).await {
                found.failure = Some(failure(error));
            }
        }
        Vec::from_iter(own.changing_inputs().cloned())
    }

    async fn examine(
        &self,
        host: &Host,
        stored: &Deployment,
        spec: &StreamSpec,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Staleness>, Failure> {
        if stored.deletes_topic(&spec.output) {
            return Err(Failure::Partial);
        }
        if stored.state == DeploymentState::Paused {
            if spec.is_renamed() && has_old_names(host, stored, spec).await {
                return Err(Failure::PausedRename);
            }
            return Ok(Some(Staleness::Paused));
        }
        let Some(status) = host.cluster_status_of(&stored.key).await else {
            return Ok(None);
        };
        let name = &spec.name;
        for warning in status.query.iter().flat_map(|query| &query.warnings) {
            warnings.push(format!(
                "in the materialized view {name:?}, {warning}; then repeat the view's statement with OR REPLACE"
            ));
        }
        let is_old = status.generation != stored.generation;
        if (is_old && status.partial)
            || ((is_old || matches!(status.state, State::Starting | State::Resetting))
                && self.has_outdated_topic(spec))
        {
            return Err(Failure::Partial);
        }
        let stopped_at = status.stopped_at.filter(|_| status.state == State::Failed);
        match status.state {
            State::Failed if stopped_at.is_some() && !is_old => {}
            _ if is_old && spec.is_renamed() => return Err(Failure::OldNames),
            State::Failed if spec.is_renamed() => return Err(Failure::Task),
            _ if is_old => return Ok(Some(Staleness::Recomputing)),
            State::Failed if spec.serves_old_rows(&status) => {
                return Ok(Some(Staleness::FailedReplacement));
            }
            State::Failed => return Err(Failure::Task),
            _ => {}
        }
        let missing = host.missing_rows(&status).await.map_err(Failure::Unknown)?;
        match status.state {
            _ if missing.is_partial => Err(Failure::Partial),
            _ if spec.is_renamed() && missing.names_id.is_some_and(|id| id != spec.names_id()) => {
                Err(Failure::OldNames)
            }
            _ if missing.failed > 0 => Err(Failure::Rows(missing.failed)),
            State::Failed => Ok(stopped_at.map(Staleness::Stopped)),
            _ if status.recomputing || stored.pending.is_some() => Ok(Some(Staleness::Recomputing)),
            _ if stored.replay.is_some() => Ok(Some(Staleness::Reprocessed)),
            State::Retrying => Ok(Some(Staleness::Retrying)),
            _ => {
                let warnings = Vec::from_iter(status.task_warnings()).join("; ");
                let warned = (!warnings.is_empty()).then_some(Staleness::Warned(warnings));
                let old_copy = self.changed_plain_view(spec).map(Staleness::OldCopy);
                Ok(old_copy.or(warned))
            }
        }
    }

    fn has_outdated_topic(&self, spec: &StreamSpec) -> bool {
        let outdated = spec.view.as_ref().and_then(|view| view.outdated_topic);
        outdated.is_some_and(|id| self.log.topic_id(&spec.output) == Some(id))
    }

    fn changed_plain_view(&self, spec: &StreamSpec) -> Option<String> {
        let (views, _) = self.bindings.saved.as_ref()?;
        let mut copies = spec.state.as_ref()?.plain_views.iter();
        let changed =
            copies.find(|(name, copy)| views.query(name).is_some_and(|now| now != **copy));
        changed.map(|(name, _)| name.clone())
    }
}

impl Failure {
    /// Returns the error for a reader of `name`. It is about `view`, which can be an input.
    fn error(self, name: &str, view: &str) -> Error {
        let cause = cause(name, view);
        let unavailable = |message| Error::Service {
            kind: ErrorKind::Unavailable,
            message,
        };
        match self {
            Self::Partial | Self::OldNames => unavailable(format!(
                "the materialized view {name:?} has no result yet, because {cause} is still being computed; \
                 run the query again when `millstream stream describe {view}` shows no lag"
            )),
            Self::PausedRename => Error::Invalid {
                reason: format!(
                    "the materialized view {name:?} has no result, because {cause} is paused and its rows still have the old names of its columns; \
                     run `millstream stream resume {view}`"
                ),
            },
            Self::Step(reason) if name == view => Error::Invalid { reason },
            Self::Step(text) => Error::Invalid {
                reason: format!(
                    "the materialized view {name:?} has no result at the moment: {text}"
                ),
            },
            Self::Source(error) => Error::Invalid {
                reason: format!(
                    "the materialized view {name:?} has no result at the moment, because {error}. To read its last rows, run `millstream stream pause {view}`"
                ),
            },
            Self::Unknown(error) => unavailable(format!(
                "the materialized view {name:?} may be incomplete, because {cause} is not running and its state can't be read: {error}. \
                 Run the query again, or `millstream stream pause {view}` to read the last rows"
            )),
            // The error itself can quote records that the reader of the view may not read.
            Self::Rows(count) => Error::Invalid {
                reason: format!(
                    "the materialized view {name:?} has no result at the moment, because {cause} fails on {count} of its rows; \
                     row_error in system.materialized_views has the error. It goes away when these rows change, or when you correct the query"
                ),
            },
            Self::Task => Error::Invalid {
                reason: format!(
                    "the materialized view {name:?} is out of date, because {cause} has failed; system.materialized_views has the error. \
                     Correct it or go back to an earlier statement with OR REPLACE, or run `millstream stream pause {view}` to read the last rows"
                ),
            },
        }
    }
}

impl Staleness {
    fn warning(&self, name: &str, view: &str) -> String {
        let cause = cause(name, view);
        let why = match self {
            Self::Warned(text) => return format!("in the materialized view {view:?}, {text}"),
            Self::Step(text) => return text.clone(),
            Self::Paused => format!(
                "is paused: its rows do not change, and may be incomplete or those of an earlier statement; run `millstream stream resume {view}`"
            ),
            Self::Retrying => {
                "is retrying after an error; system.materialized_views has the error".to_owned()
            }
            Self::Recomputing => {
                "is being computed again, and keeps its old rows until then".to_owned()
            }
            Self::Reprocessed => {
                "is a part of a run of `millstream reprocess`, and new records wait for its end".to_owned()
            }
            Self::FailedReplacement => {
                "has failed while it was computed again, and its old rows no longer change; \
                 system.materialized_views has the error. Correct it or go back to an earlier statement with OR REPLACE".to_owned()
            }
            Self::Stopped(at) => format!(
                "has stopped with its rows of {}: this version of Millstream can't continue it; `millstream stream describe {view}` has the reason and the way on",
                chrono::DateTime::from_timestamp_millis(at.0).unwrap_or_default().format("%F %T UTC")
            ),
            Self::OldCopy(plain) => format!(
                "uses an earlier query of the view {plain:?}; repeat the statement of {view:?} with OR REPLACE"
            ),
        };
        format!("the materialized view {name:?} {OUT_OF_DATE}, because {cause} {why}")
    }
}

/// Returns whether the last commit of a paused view has written other names than those of its spec.
async fn has_old_names(host: &Host, stored: &Deployment, spec: &StreamSpec) -> bool {
    let Some(mut status) = host.cluster_status_of(&stored.key).await else {
        return false;
    };
    // Without the status of a run, the answer comes from the checkpoint.
    status.query = None;
    let missing = host.missing_rows(&status).await;
    missing.is_ok_and(|missing| missing.names_id.is_some_and(|id| id != spec.names_id()))
}

/// Returns the error of a view that is being computed and whose query can't replace its rows.
pub(crate) fn no_result_yet(name: &str) -> Error {
    Failure::Partial.error(name, name)
}

fn cause(name: &str, view: &str) -> String {
    if view == name {
        "it".to_owned()
    } else {
        format!("its input {view:?}")
    }
}

impl MaterializedViews {
    /// Checks that all partitions that the view reads, also through other views, have a leader.
    fn check_inputs_online(&self, name: &str) -> Result<(), Error> {
        let Some(outage) = self.outage.get() else {
            return Ok(());
        };
        let mut seen = BTreeSet::new();
        let mut open = vec![name.to_owned()];
        while let Some(view) = open.pop() {
            let Some(stored) = self.running(&view) else {
                continue;
            };
            let spec = &stored.spec;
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

    pub(crate) fn running(&self, view: &str) -> Option<Arc<StoredView>> {
        self.stored(view)
            .filter(|one| one.deployment.state == DeploymentState::Running)
    }
}
