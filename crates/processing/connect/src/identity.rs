//! Finds *drift*: a change after which the rows that a sink has written no longer match its topic,
//! such as a topic that was created again or a target that was replaced. The sink cannot repair
//! these rows. If it keeps rows by key, it *stops* before its next write; otherwise it warns.
//!
//! Each check compares a stored fact with the present. A stop leaves the fact as it is, so every
//! start stops again, until the cause is undone or a command changes the fact. A warning is stored
//! before the new fact, so a crash loses no warning, and an accepted one does not return.

mod split_keys;

use crate::changes::Reader;
use crate::{OperatorError, Report, SinkContext, SinkTarget, Spec};
use millstream_task::{DeploymentSpec, TopicView, Topics, matches_pattern};
use millstream_types::{ErrorKind, Offset, TopicId, TopicPartition};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use split_keys::SplitKeys;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Pause of an idle task between two steps of the search for split keys.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);
const TARGET: &str = "id of the target";
/// Name of the [`Origin`]. It outlasts a reset, as the rows do.
const ORIGIN: &str = "lasting origin of the rows";
/// Name of the fact that rows were written by key, which a task may see only in its records.
const KEYED: &str = "rows have keys";

/// The target and the topic of a task, as it has last compared them.
pub struct TargetIdentity {
    /// Handle of the task, from `report_to`.
    pub report: Option<Report>,
    /// Set if the settings, and not the topic, decide whether rows are replaced by their key.
    pub upserts: Option<bool>,
    /// Set once the task has found that the target has, or is to have, one row for each key.
    pub has_key: bool,
    /// The command that refills the target.
    snapshot: String,
    /// The policy at the start of the task, which it keeps to.
    was_compacted: bool,
    connector: String,
    topics: Arc<dyn Topics>,
    topic: String,
    topic_id: TopicId,
    inputs: Vec<String>,
    /// Place of the target, until this task has made it the sink's own.
    unowned: Option<String>,
    has_rows: bool,
    has_envelopes: bool,
    known_target: Option<String>,
    /// The last origin, with `has_rows` and the number of partitions.
    known_origin: Option<(Origin, bool, i32)>,
    known_columns: BTreeSet<String>,
    /// The unfinished search of the first partition's task.
    split_keys: Option<SplitKeys>,
}

/// The topic that the target has rows of. Its field names are stored: never rename.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Origin {
    topic: TopicId,
    /// Set if records replace rows by their key.
    is_table: bool,
    has_envelopes: bool,
}

/// Returns the name of the fact with the form of a topic's keys. The target keeps its rows in a
/// reset, so their ids must not change.
pub(crate) fn key_form_fact(topic_id: impl std::fmt::Display) -> String {
    format!("{}form of the keys of {topic_id}", Report::LASTING)
}

impl TargetIdentity {
    /// Name of the [`Self::fact`] that lists the columns that have got values.
    pub const COLUMNS: &'static str = "fields";

    /// Creates the identity of a target that the task has yet to look at.
    #[must_use]
    pub fn new(context: &SinkContext) -> Self {
        let name = context.target.as_ref().map(SinkTarget::full_name);
        let words = format!("{} {}", context.connector, name.unwrap_or_default());
        Self {
            report: None,
            upserts: None,
            has_key: false,
            snapshot: format!("`millstream connector snapshot {}`", words.trim_end()),
            was_compacted: context.is_compacted,
            connector: context.connector.clone(),
            topics: context.topics.clone(),
            topic: context.topic.clone(),
            topic_id: context.topic_id,
            inputs: context.inputs.clone(),
            unowned: context.target.as_ref().map(SinkTarget::place),
            has_rows: false,
            has_envelopes: false,
            known_target: None,
            known_origin: None,
            known_columns: BTreeSet::new(),
            split_keys: (context.partition == 0).then(SplitKeys::default),
        }
    }

    /// Returns whether earlier rows went to a target. A task that starts then checks the id at
    /// once, because its topic may stay quiet.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn is_stored(&self) -> Result<bool, OperatorError> {
        match &self.report {
            Some(report) => Ok(report.load_fact::<String>(TARGET).await?.is_some()),
            None => Ok(false),
        }
    }

    /// Compares the id that a store has given to the target. `target` is a name such as "index
    /// orders". A missing target has an empty id.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn check(&mut self, target: &str, id: &str) -> Result<(), OperatorError> {
        let is_new = self.known_target.as_deref() != Some(id);
        let Some(report) = self.report.as_ref().filter(|_| is_new) else {
            return Ok(());
        };
        let stored: Option<String> = report.load_fact(TARGET).await?;
        if stored.as_deref() != Some(id) {
            if stored.is_some_and(|stored| !stored.is_empty()) {
                self.stop(TARGET, format!("{target} is not the one that got the earlier records, so it may lack their rows, or keep them after a change or delete")).await?;
            }
            report.store_fact(TARGET, id.to_owned()).await?;
        }
        self.known_target = Some(id.to_owned());
        Ok(())
    }

    /// Stops a sink that keeps rows by key if its target has rows of another writer. The first rows
    /// make the target its own, so call it at the start and before each change of the target.
    /// `has_rows` is awaited only until then, and after the settings have named another target.
    ///
    /// # Errors
    /// The sink must stop, or the target or the store of facts is unavailable.
    pub async fn check_owner(
        &mut self,
        has_rows: impl Future<Output = Result<bool, OperatorError>>,
    ) -> Result<(), OperatorError> {
        let (Some(report), Some(place)) = (&self.report, &self.unowned) else {
            return Ok(());
        };
        let own: Option<String> = report.load_fact(Report::OWN_TARGET).await?;
        let is_keyed = self.is_keyed().await?;
        let has_rows = own.as_ref() != Some(place) && is_keyed && has_rows.await?;
        // Before 0.3, a sink did not note its target. The form of its keys shows that it has written.
        let form = key_form_fact(self.topic_id);
        if has_rows && (own.is_some() || report.load_fact::<IgnoredAny>(&form).await?.is_none()) {
            self.check_rows(report, place).await?;
        }
        report.propose(Report::OWN_TARGET, None).await?;
        if own.as_ref() != Some(place) && (self.has_rows || has_rows || own.is_some()) {
            report.store_fact(Report::OWN_TARGET, place).await?;
        }
        if self.has_rows || own.is_some() {
            let shared = report.shared(&self.topic);
            shared.remember(&written_to(self.topic_id, place)).await?;
        }
        if self.has_rows {
            if is_keyed {
                report.remember(KEYED).await?;
            }
            self.unowned = None;
        }
        Ok(())
    }

    /// Notes that rows are about to be written. Debezium's envelopes count only with a key.
    pub const fn note_rows(&mut self, has_envelopes: bool) {
        self.has_rows = true;
        self.has_envelopes |= has_envelopes;
    }

    /// Compares the topic: its id, its cleanup policy, its partitions and its start. Call it before
    /// each write and at each tick; it reads the store only after a change, or while it compares
    /// the keys.
    ///
    /// # Errors
    /// The log or the store of facts is unavailable.
    pub async fn check_topic(&mut self, reader: &mut Reader) -> Result<(), OperatorError> {
        self.check_keys().await?;
        let topic = self.topics.topic(&self.topic);
        let (Some(report), Some(topic)) = (&self.report, topic.filter(|it| it.id == self.topic_id))
        else {
            return Ok(());
        };
        let is_compacted = topic.is_compacted();
        let declared = reader.declared();
        let is_of_source = declared.as_ref().is_some_and(|it| it.value.is_of_source());
        self.has_envelopes |= declared.is_some_and(|it| it.has_envelopes && it.key.is_declared);
        if self.known_origin == Some((self.origin(is_compacted), self.has_rows, topic.partitions)) {
            return Ok(());
        }
        let stored: Option<Origin> = report.load_fact(ORIGIN).await?;
        self.has_envelopes |= stored.is_some_and(|it| it.topic == topic.id && it.has_envelopes);
        let now = self.origin(is_compacted);
        self.has_key |= now.is_table || stored.is_some_and(|it| it.is_table);
        let name = &topic.name;
        let is_new = stored.is_none_or(|it| it.topic != topic.id);
        if is_new && stored.is_some() && (now.is_table || is_of_source || self.is_keyed().await?) {
            self.stop(ORIGIN, format!("topic {name} was deleted and created again, and the target has the rows of the former one")).await?;
        } else if stored.unwrap_or(self.origin(self.was_compacted)).is_table != now.is_table {
            self.stop(ORIGIN, format!("the rows of topic {name} have switched between one for each key and one for each record, as with another cleanup.policy, and the target has those of the earlier kind")).await?;
        }
        if now.is_table {
            let starts_over = is_new || self.is_at_start().await?;
            self.check_table(report, &topic, starts_over).await?;
        }
        if (self.has_rows || stored.is_some()) && stored != Some(now) {
            report.store_fact(ORIGIN, now).await?;
        }
        self.known_origin = Some((now, self.has_rows, topic.partitions));
        Ok(())
    }

    /// Returns the time at which [`Self::check_topic`] must go on with its search for split keys,
    /// if that has not ended. Otherwise only records, schemas and the topic change its result.
    #[must_use]
    pub fn next_check(&self, now: Duration) -> Option<Duration> {
        self.is_searching().then(|| now + SEARCH_PAUSE)
    }

    fn is_searching(&self) -> bool {
        self.split_keys.is_some() && self.origin(self.was_compacted).is_table
    }

    /// Notes the columns that get values.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn note_columns(&mut self, names: &[&str]) -> Result<(), OperatorError> {
        if names.iter().all(|name| self.known_columns.contains(*name)) {
            return Ok(());
        }
        let mut columns = self.stored_columns().await?;
        let count = columns.len();
        columns.extend(names.iter().map(ToString::to_string));
        if let Some(report) = self.report.as_ref().filter(|_| columns.len() > count) {
            report
                .store_fact(&self.fact(Self::COLUMNS), &columns)
                .await?;
        }
        self.known_columns = columns;
        Ok(())
    }

    /// Returns the columns that had got values at the last change of [`Self::note_columns`].
    #[must_use]
    pub const fn known_columns(&self) -> &BTreeSet<String> {
        &self.known_columns
    }

    /// Returns the columns that any task has noted.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn stored_columns(&self) -> Result<BTreeSet<String>, OperatorError> {
        let Some(report) = &self.report else {
            return Ok(BTreeSet::new());
        };
        let stored = report.load_fact(&self.fact(Self::COLUMNS)).await?;
        Ok(stored.unwrap_or_default())
    }

    /// Stops at noted columns that the target lacks, if there are any, before they are added again.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn check_columns(&self, target: &str, lost: &[&str]) -> Result<(), OperatorError> {
        if lost.is_empty() {
            return Ok(());
        }
        let lost = lost.join(", ");
        self.stop(&self.fact(Self::COLUMNS), format!("{target} has lost the columns ({lost}). When the sink adds them again, earlier rows have NULL there")).await
    }

    /// Returns whether the sink replaces rows by their key.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn is_keyed(&self) -> Result<bool, OperatorError> {
        let is_keyed = self.was_compacted || self.has_envelopes || self.has_key;
        match (self.upserts, &self.report) {
            (None, Some(report)) if !is_keyed => report.remembers(KEYED).await,
            (upserts, _) => Ok(upserts.unwrap_or(is_keyed)),
        }
    }

    /// Stops a sink that keeps rows by key, and warns another. `connector accept` deletes `fact`,
    /// without which the caller must no longer find the difference.
    ///
    /// # Errors
    /// The sink must stop, or the store of facts is unavailable.
    pub async fn stop(&self, fact: &str, difference: String) -> Result<(), OperatorError> {
        let (Some(report), true) = (&self.report, self.is_keyed().await?) else {
            return self.warn(difference).await;
        };
        for fact in [fact, &self.fact(Self::COLUMNS), KEYED] {
            report.propose(fact, Some(Value::Null)).await?;
        }
        let Self {
            connector,
            snapshot,
            ..
        } = self;
        let message = format!(
            "{difference}. The sink has stopped before its next write. If you can undo the cause, do that and run `millstream connector resume {connector}`. Otherwise {snapshot} deletes all rows of the target, also those of other writers, and writes it again; or `millstream connector accept {connector}` goes on with the difference"
        );
        Err(OperatorError::new(ErrorKind::Invalid, message))
    }

    /// Gives a lasting warning that ends with the remedies.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn warn(&self, difference: String) -> Result<(), OperatorError> {
        let message = format!(
            "{difference}; {} deletes all rows of the target and writes it again, and `millstream connector accept {}` ends this warning",
            self.snapshot, self.connector
        );
        match &self.report {
            Some(report) => report.warn(message).await,
            None => Ok(()),
        }
    }

    /// Stops unless the rows in the target come from the sink's topics: through another task, a
    /// former sink, or the cluster that a promoted standby replaces.
    async fn check_rows(&self, report: &Report, place: &str) -> Result<(), OperatorError> {
        let is_promoted =
            self.topics.is_copy(&self.topic) && self.topics.link_of(&self.topic).is_none();
        let mut sources = Vec::from_iter(is_promoted.then_some(self.topic_id));
        for topic in self.topics.topics() {
            let is_read = self
                .inputs
                .iter()
                .any(|it| matches_pattern(it, &topic.name));
            if is_read
                && report
                    .shared(&topic.name)
                    .remembers(&written_to(topic.id, place))
                    .await?
            {
                sources.push(topic.id);
            }
        }
        if sources.is_empty() {
            report
                .propose(Report::OWN_TARGET, Some(place.into()))
                .await?;
            let Self {
                connector,
                snapshot,
                ..
            } = self;
            let message = format!(
                "the target {place} has rows of another writer, such as another cluster with the same project, so the sink has stopped before its first write. Give it a target of its own, with `url` or with its table, index or prefix. Only if that writer is gone or its rows may be lost: `millstream connector accept {connector}` overwrites its rows that have equal keys, and {snapshot} deletes all its rows"
            );
            return Err(OperatorError::new(ErrorKind::Invalid, message));
        }
        // Another task of the topic may have written the rows meanwhile.
        let own: Option<String> = report.load_fact(Report::OWN_TARGET).await?;
        if own.as_deref() != Some(place) && sources.contains(&self.topic_id) {
            self.warn(format!("the target {place} had rows before this sink started, which stay even if the topic does not have them")).await?;
        }
        Ok(())
    }

    /// Warns once of each reason why a read from the start may not give `latest(topic)`.
    async fn check_table(
        &self,
        report: &Report,
        topic: &TopicView,
        is_new: bool,
    ) -> Result<(), OperatorError> {
        let accept = format!(
            "`millstream connector accept {}` ends this warning",
            self.connector
        );
        let start = self.fact("start");
        if is_new && !report.remembers(&start).await? && self.topics.has_lost_start(topic).await? {
            report
                .warn(format!("{}. {accept}", topic.truncation_warning()))
                .await?;
        }
        report.remember(&start).await?;
        let count = topic.partitions;
        let growth = self.fact(&format!("growth to {count} partitions"));
        if self.topics.has_grown(topic.id) && !report.remembers(&growth).await? {
            report
                .warn(self.out_of_order(&format!("has grown to {count} partitions")))
                .await?;
            report.remember(&growth).await?;
        }
        Ok(())
    }

    /// Continues the search for a key in two partitions, which runs once for a new or reset sink.
    async fn check_keys(&mut self) -> Result<(), OperatorError> {
        if !self.is_searching() {
            return Ok(());
        }
        let fact = self.fact("keys are compared");
        let topic = self.topics.topic(&self.topic);
        if let Some(topic) = topic.filter(|it| it.partitions > 1 && !self.topics.has_grown(it.id))
            && let (Some(report), Some(search)) = (&self.report, &mut self.split_keys)
            && !report.remembers(&fact).await?
        {
            let Some(is_found) = search.step(self.topics.as_ref(), &topic).await else {
                return Ok(());
            };
            if is_found {
                let cause = "has a key in two partitions, as after it has got more of them";
                report.warn(self.out_of_order(cause)).await?;
            }
            report.remember(&fact).await?;
        }
        self.split_keys = None;
        Ok(())
    }

    fn out_of_order(&self, cause: &str) -> String {
        let Self {
            topic, connector, ..
        } = self;
        format!(
            "topic {topic} {cause}, so the records of a key can arrive out of order, and deleted or older rows can come back; let the sink read a materialized view over latest(\"{topic}\") instead. `millstream connector accept {connector}` ends this warning"
        )
    }

    /// Returns whether the sink has committed none of the records that its topic has.
    async fn is_at_start(&self) -> Result<bool, OperatorError> {
        let topic = self.topics.topic(&self.topic);
        let partitions = Vec::from_iter(topic.iter().flat_map(TopicView::topic_partitions));
        let offsets = committed(self.topics.as_ref(), &self.connector, &partitions).await?;
        for (partition, offset) in partitions.into_iter().zip(offsets) {
            if offset > Some(self.topics.bounds(partition).await?.log_start) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn origin(&self, is_compacted: bool) -> Origin {
        Origin {
            topic: self.topic_id,
            is_table: self.upserts.unwrap_or(is_compacted || self.has_envelopes),
            has_envelopes: self.has_envelopes,
        }
    }

    /// Returns the name of a fact about the topic. A topic that is created again has no such facts.
    #[must_use]
    pub fn fact(&self, fact: &str) -> String {
        format!("{} {fact}", self.topic_id)
    }
}

/// Returns the shared fact that a sink has written a topic to a place.
fn written_to(topic: TopicId, place: &str) -> String {
    format!("{topic} was written to {place}")
}

pub(crate) async fn committed(
    topics: &dyn Topics,
    connector: &str,
    partitions: &[TopicPartition],
) -> Result<Vec<Option<Offset>>, OperatorError> {
    let group = Spec::key(connector).group();
    Ok(topics.committed(&group, partitions).await?)
}
