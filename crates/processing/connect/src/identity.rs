//! Finds *drift*: a change after which the rows that a sink has written no longer match its topic,
//! such as a topic that was created again or a target that was replaced. The sink cannot repair
//! these rows, so it gives a warning that lasts until a user acts.
//!
//! Each check compares a stored fact with the present, stores the warning, and only then stores the
//! new fact. So a crash loses no warning, and a warning that the user has accepted does not return.

mod split_keys;

use crate::changes::Reader;
use crate::{OperatorError, Report, SinkContext, Spec};
use millstream_task::{DeploymentSpec, TopicView, Topics};
use millstream_types::{Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use split_keys::SplitKeys;
use std::collections::BTreeSet;
use std::sync::Arc;

const TARGET: &str = "id of the target";
/// Name of the [`Origin`]. It outlasts a reset, as the rows do.
const ORIGIN: &str = "lasting origin of the rows";

/// The target and the topic of a task, as it has last compared them.
pub struct TargetIdentity {
    /// Handle of the task, from `report_to`.
    pub report: Option<Report>,
    /// Set if the settings, and not the topic, decide whether rows are replaced by their key.
    pub upserts: Option<bool>,
    /// End of each warning.
    pub remedy: String,
    /// The policy at the start of the task, which it keeps to.
    was_compacted: bool,
    connector: String,
    topics: Arc<dyn Topics>,
    topic: String,
    topic_id: TopicId,
    has_checked_start: bool,
    started: Arc<Started>,
    has_rows: bool,
    has_envelopes: bool,
    known_target: Option<String>,
    /// The last origin, with `has_rows` and the number of partitions.
    known_origin: Option<(Origin, bool, i32)>,
    known_columns: BTreeSet<String>,
    /// The unfinished search of the first partition's task.
    split_keys: Option<SplitKeys>,
}

/// The targets that the tasks of a connector have begun to write. Several topics can share one.
#[derive(Default)]
struct Started(tokio::sync::Mutex<BTreeSet<String>>);

/// The topic that the target has rows of. Its field names are stored: never rename.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Origin {
    topic: TopicId,
    /// Set if records replace rows by their key.
    is_table: bool,
    has_envelopes: bool,
}

impl TargetIdentity {
    /// Creates the identity of a target that the task has yet to look at.
    #[must_use]
    pub fn new(context: &SinkContext) -> Self {
        Self {
            report: None,
            upserts: None,
            remedy: format!(
                "`millstream connector snapshot {0}` empties the target and writes it again, and `millstream connector accept {0}` ends this warning",
                context.connector
            ),
            was_compacted: context.is_compacted,
            connector: context.connector.clone(),
            topics: context.topics.clone(),
            topic: context.topic.clone(),
            topic_id: context.topic_id,
            has_checked_start: false,
            started: context.shared.get_or_init(Started::default),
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
                self.warn(format!("{target} is not the one that got the earlier records, so it may lack their rows, or keep them after a change or delete")).await?;
            }
            report.store_fact(TARGET, id.to_owned()).await?;
        }
        self.known_target = Some(id.to_owned());
        Ok(())
    }

    /// Warns if the copy of a table starts with rows, as after a view has got another key and a new
    /// sink. Call it before each write; only the first call of a new sink awaits `has_rows`.
    ///
    /// # Errors
    /// The log or the store of facts is unavailable.
    pub async fn check_start(
        &mut self,
        target: &str,
        has_rows: impl Future<Output = bool>,
    ) -> Result<(), OperatorError> {
        let Some(report) = self.report.as_ref().filter(|_| !self.has_checked_start) else {
            return Ok(());
        };
        let fact = format!("{}has started", Report::PERMANENT);
        if self.was_compacted
            && !report.remembers(&fact).await?
            && self.is_at_start().await?
            && has_rows.await
            // Another task may have written those rows meanwhile.
            && !self.started.0.lock().await.contains(target)
            && !report.remembers(&fact).await?
        {
            self.warn(format!("{target} had rows before this sink started, which stay even if the topic does not have them")).await?;
        }
        report.remember(&fact).await?;
        self.started.0.lock().await.insert(target.to_owned());
        self.has_checked_start = true;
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
        let name = &topic.name;
        let is_new = stored.is_none_or(|it| it.topic != topic.id);
        if is_new && stored.is_some() && (now.is_table || is_of_source) {
            self.warn(format!("topic {name} was deleted and created again, and the target has the rows of the former one")).await?;
        } else if stored.unwrap_or(self.origin(self.was_compacted)).is_table != now.is_table {
            self.warn(format!("the rows of topic {name} have switched between one for each key and one for each record, as with another cleanup.policy, and the target has those of the earlier kind")).await?;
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
            report.store_fact(&self.fact("fields"), &columns).await?;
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
        let stored = report.load_fact(&self.fact("fields")).await?;
        Ok(stored.unwrap_or_default())
    }

    /// Warns of noted columns that the target lacks, if there are any, before they are added again.
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn warn_of_columns(&self, target: &str, lost: &[&str]) -> Result<(), OperatorError> {
        if lost.is_empty() {
            return Ok(());
        }
        let lost = lost.join(", ");
        self.warn(format!("{target} has lost the columns ({lost}). The sink adds them again, and earlier rows have NULL there")).await
    }

    /// Gives a lasting warning that ends with [`Self::remedy`].
    ///
    /// # Errors
    /// The store of facts is unavailable.
    pub async fn warn(&self, difference: String) -> Result<(), OperatorError> {
        let message = format!("{difference}; {}", self.remedy);
        match &self.report {
            Some(report) => report.warn(message).await,
            None => Ok(()),
        }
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
        if is_new
            && !report.remembers(&start).await?
            && is_truncated(self.topics.as_ref(), topic).await?
        {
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
        if self.split_keys.is_none() || !self.origin(self.was_compacted).is_table {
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

pub(crate) async fn committed(
    topics: &dyn Topics,
    connector: &str,
    partitions: &[TopicPartition],
) -> Result<Vec<Option<Offset>>, OperatorError> {
    let group = Spec::key(connector).group();
    Ok(topics.committed(&group, partitions).await?)
}

/// Returns whether any partition of a topic is truncated.
pub(crate) async fn is_truncated(
    topics: &dyn Topics,
    topic: &TopicView,
) -> Result<bool, OperatorError> {
    for partition in topic.topic_partitions() {
        if topics.bounds(partition).await?.is_truncated() {
            return Ok(true);
        }
    }
    Ok(false)
}
