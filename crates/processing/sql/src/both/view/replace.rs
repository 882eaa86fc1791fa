//! Compares a view with the one that `OR REPLACE` replaces: by plan, to keep its state, and by
//! columns, to keep its topic.

use super::encoding::COPY;
use super::options::RecordFormat;
use super::rename::is_equal_without_names;
use super::spec::{StateSpec, ViewSpec};
use crate::both::stream::header::Header;
use crate::node::view::ownership::ViewCreation;
use crate::{Engine, Error, Meaning, SqlFunction, StreamSpec};
use millstream_schema::keyword;
use millstream_task::{Backfill, DeploymentStatus, Host, State, Topics};
use serde_json::Value;
use std::collections::BTreeSet;

impl Engine {
    /// Lets `spec` continue the state of `old` if both have the same plan.
    pub(crate) async fn keep_state(
        &self,
        mut spec: StreamSpec,
        old: Option<StreamSpec>,
    ) -> StreamSpec {
        if let Some(old) = old
            && let Some(renames) = self.shares_state(&spec, &old).await
        {
            if let Some(view) = &mut spec.view {
                view.is_renamed = renames || old.is_renamed();
            }
            if let Some(state) = &mut spec.state {
                state.origin = old.origin().cloned();
            }
        }
        spec
    }

    /// Returns `None` unless both have the same state, and otherwise whether `spec` renames columns.
    async fn shares_state(&self, spec: &StreamSpec, old: &StreamSpec) -> Option<bool> {
        let state = spec.state.as_ref()?;
        let old_state = old.state.as_ref()?;
        let program = self.stored_program(spec, state, false).await.ok()?;
        let old_program = self.stored_program(old, old_state, true).await.ok()?;
        // With a newer schema the same text has another plan, because columns have moved.
        let has_same_text = spec.query == old.query
            && spec.semantics == old.semantics
            && state.plain_views == old_state.plain_views
            && state.view_meanings == old_state.view_meanings;
        let has_same_plan = has_same_text || program.plan == old_program.plan;
        let key = |spec: &StreamSpec| spec.view.as_ref()?.key_schema.clone();
        let renames = !has_same_plan
            && key(spec).is_some_and(|schema| Some(schema) == key(old))
            && program.key == old_program.key
            && is_equal_without_names(&old_program.plan, &program.plan);
        let is_same = (has_same_plan || renames)
            && spec.history == old.history
            && program.fingerprint() == old_program.fingerprint()
            && program.layout().text == old_program.layout().text
            && without_queries(spec, state) == without_queries(old, old_state);
        is_same.then_some(renames)
    }
}

impl StreamSpec {
    /// Refuses to compute `old` again from inputs that have lost records, unless the statement of
    /// this view allows that. `old` is the view that it replaces, or one of its readers.
    ///
    /// # Errors
    /// Retention, compaction or a client has deleted records of an input that stays in use.
    pub async fn check_history(&self, old: &Self, host: &Host) -> Result<(), Error> {
        if self
            .state
            .as_ref()
            .is_none_or(|state| state.options.allows_history_loss)
        {
            return Ok(());
        }
        let Some(loss) = self.missing_history(old, host).await? else {
            return Ok(());
        };
        let reason = format!(
            "this would compute the materialized view {:?} again, but {loss}, which the new rows would lack. Nothing was changed. \
             To accept that, run the statement of {:?} with OR REPLACE and WITH (allow_history_loss = true), which also permits a reset; \
             to keep the old rows, create a view with another name",
            old.name, self.name
        );
        Err(Error::Invalid { reason })
    }

    /// Describes the records that a new computation of `old` would miss, as for
    /// [`Self::check_history`].
    ///
    /// # Errors
    /// An input cannot be read.
    pub async fn missing_history(&self, old: &Self, host: &Host) -> Result<Option<String>, Error> {
        let new = if old.name == self.name { self } else { old };
        let backfill = host.backfill(new.starts(false));
        let topics = backfill.topics.as_ref();
        for input in new.inputs() {
            if old.inputs().contains(input)
                && let Some(loss) = new.lost_records(input, topics, Some(&backfill)).await?
            {
                return Ok(Some(loss));
            }
        }
        Ok(None)
    }

    /// Returns whether this query continues with the state of `old`.
    #[must_use]
    pub fn keeps_state_of(&self, old: &Self) -> bool {
        self.origin().is_some() && self.origin() == old.origin()
    }

    /// Returns a warning if this stream discards the rows that the stream `old` has kept.
    ///
    /// # Errors
    /// Its statement does not allow that.
    pub fn check_kept_rows(&self, old: &Self) -> Result<Option<String>, Error> {
        if old.late_topic.is_none() || self.keeps_state_of(old) {
            return Ok(None);
        }
        let name = &self.name;
        let reset = format!(
            "`millstream stream reset {name} --to earliest` then reads its inputs again, and appends all results"
        );
        if !Header::parse(&self.sql).is_ok_and(|header| header.state.allows_history_loss) {
            let reason = format!(
                "with another query or other columns, the stream {name:?} would lose the rows that wait for the watermark, and the earlier rows and versions that later ones need. \
                 Nothing was changed. To accept that, run the statement with OR REPLACE and WITH (allow_history_loss = true); {reset}"
            );
            return Err(Error::Invalid { reason });
        }
        Ok(Some(format!(
            "{name:?} continues without its state: rows that waited for the watermark are not written, and later rows do not meet earlier ones. If that matters, {reset}"
        )))
    }

    /// Returns the names and queries of the plain views, as they were when the statement ran.
    pub fn copied_views(&self) -> impl Iterator<Item = (&String, &String)> {
        let all = self.state.iter().flat_map(|state| &state.plain_views);
        all.filter(|(name, _)| !self.inlined().contains(name))
    }

    /// Refuses to drop this view with `table` if it may hold the only history of another input.
    ///
    /// # Errors
    /// Another input has lost records.
    pub async fn check_cascade(&self, table: &str, topics: &dyn Topics) -> Result<(), Error> {
        for input in self.inputs() {
            if input != table
                && let Some(loss) = self.lost_records(input, topics, None).await?
            {
                let reason = format!(
                    "dropping {table:?} would drop the materialized view {:?} with its history: {loss}, which a new view would lack. \
                     Nothing was changed. To accept that, run DROP MATERIALIZED VIEW first, or dbt with --full-refresh",
                    self.name
                );
                return Err(Error::Invalid { reason });
            }
        }
        Ok(())
    }

    /// Refuses a new stream or view over a table that has lost records, or over versions that
    /// compaction has thinned out, unless it allows that.
    ///
    /// # Errors
    /// Retention or a client has deleted the first records of a table, or compaction has run.
    pub async fn check_tables(&self, topics: &dyn Topics) -> Result<(), Error> {
        let Some(state) = self
            .state
            .as_ref()
            .filter(|it| !it.options.allows_history_loss)
        else {
            return Ok(());
        };
        for input in &state.version_inputs {
            if state.record_inputs.contains(input)
                && topics.topic(input).is_some_and(|it| it.is_compacted())
                && let Some(loss) = self.lost_records(input, topics, None).await?
            {
                let reason = format!(
                    "{loss} to compaction, so ASOF JOIN could miss versions; keep them in a topic with cleanup.policy=delete. If their time is a part of the key, or the earlier ones do not matter, create the {} WITH (allow_history_loss = true)",
                    self.noun()
                );
                return Err(Error::Invalid { reason });
            }
        }
        for input in &state.table_inputs {
            if let Some(table) = topics
                .topic(input)
                .filter(millstream_task::TopicView::is_table)
                && topics.has_lost_start(&table).await?
            {
                let reason = format!(
                    "{}, or create the {} WITH (allow_history_loss = true)",
                    crate::both::topic::latest::lost_rows(input),
                    self.noun()
                );
                return Err(Error::Invalid { reason });
            }
        }
        Ok(())
    }

    /// Returns the inputs whose records `old` has read under an earlier version of meaning, and of
    /// which this query reads the current rows.
    #[must_use]
    pub fn new_tables(&self, old: &Self) -> Vec<String> {
        let (Some(state), Some(old_state)) = (&self.state, &old.state) else {
            return Vec::new();
        };
        if old.semantics.meaning == self.semantics.meaning
            && old_state.view_meanings == state.view_meanings
        {
            return Vec::new();
        }
        let mut tables = state.table_inputs.clone();
        tables
            .retain(|it| old_state.record_inputs.contains(it) && !state.record_inputs.contains(it));
        tables.dedup();
        tables
    }

    /// Returns a warning for each table of a new computation whose topic has lost its start.
    pub async fn truncation_warnings(&self, topics: &dyn Topics) -> Vec<String> {
        let mut warnings = Vec::new();
        for input in self.inputs() {
            let is_table = self
                .state
                .iter()
                .any(|it| !it.record_inputs.contains(input));
            if is_table && matches!(self.lost_records(input, topics, None).await, Ok(Some(_))) {
                warnings.extend(topics.topic(input).map(|it| it.truncation_warning()));
            }
        }
        warnings
    }

    /// Describes the records of an input that a new computation would miss. Without `backfill` it
    /// reads only the log, and needs every record.
    pub(crate) async fn lost_records(
        &self,
        input: &str,
        topics: &dyn Topics,
        backfill: Option<&Backfill>,
    ) -> Result<Option<String>, Error> {
        let (Some(state), Some(topic)) = (&self.state, topics.topic(input)) else {
            return Ok(None);
        };
        for partition in topic.topic_partitions() {
            let beginning = topic.beginning.offset(partition.partition);
            let (needed, mut lost_before) = match backfill {
                Some(it) => (
                    it.starts.offset(partition, beginning),
                    it.earliest(partition).await?,
                ),
                None => (beginning, topics.bounds(partition).await?.log_start),
            };
            if state.record_inputs.contains(&topic.name)
                && let Some(compaction) = topics.compaction(partition).await?
            {
                lost_before = lost_before.max(compaction.cleaned_to);
            }
            if lost_before > needed {
                return Ok(Some(format!(
                    "partition {} of {input:?} has lost records before offset {lost_before}",
                    partition.partition.0
                )));
            }
        }
        Ok(None)
    }

    /// Records whether the rows of `old`, which this view replaces, stay readable if it fails.
    /// `status` is that of `old`.
    pub fn inherit_rows(&mut self, old: &Self, status: &DeploymentStatus) {
        let is_complete = status.state != State::Failed
            && !status.partial
            && !status.recomputing
            && status
                .query
                .as_ref()
                .is_some_and(|query| query.failed_rows == 0);
        if let Some(view) = &mut self.view {
            view.replaces_complete_rows = is_complete || old.serves_old_rows(status);
        }
    }

    /// Returns whether the topic still has the complete rows of a replaced view.
    #[must_use]
    pub fn serves_old_rows(&self, status: &DeploymentStatus) -> bool {
        status.recomputing
            && self
                .view
                .as_ref()
                .is_some_and(|view| view.replaces_complete_rows)
    }

    /// Describes the change of a column of `old` that a query reads. `None` stands for all columns.
    #[must_use]
    pub fn changed_column(&self, old: &Self, read: Option<&BTreeSet<String>>) -> Option<String> {
        let after = keyword::view_types(&self.schema);
        let has_same_format = self.view.as_ref()?.format == old.view.as_ref()?.format;
        keyword::view_types(&old.schema)
            .iter()
            .filter(|(name, _)| read.is_none_or(|read| read.contains(*name)))
            .find_map(|(name, old)| match after.get(name) {
                None => Some(format!("lose its column {name:?}")),
                Some(new) if new == old || (is_number(old) && is_number(new)) => None,
                Some(_) if has_same_format => {
                    Some(format!("change the type of its column {name:?}"))
                }
                Some(_) => Some("change its format".to_owned()),
            })
    }

    /// Returns the reason why a new computation of this view cannot write to the topic of `old`.
    #[must_use]
    pub fn needs_new_topic(&self, old: &Self) -> Option<String> {
        let name = &self.name;
        let view = self.view.as_ref()?;
        if !has_same_placement(old, self) {
            return Some(format!(
                "{name:?} gets another key, format or partition count"
            ));
        }
        if let Some(column) = retyped_column(old, self) {
            return Some(format!(
                "the column {column:?} of {name:?} gets another type, precision or scale, which a cast would avoid"
            ));
        }
        view.key_schema
            .is_none()
            .then(|| format!("{name:?} has no key by which to replace its rows"))
    }

    /// Returns whether the task creates the new topic of this view itself, so that queries find
    /// the view at every moment of its replacement. It does so for rows without a key.
    #[must_use]
    pub fn renews_own_topic(&self, old: &Self) -> bool {
        let view = self.view.as_ref();
        has_same_placement(old, self) && view.is_some_and(|view| view.key_schema.is_none())
    }

    /// Refuses a rollback from `current` to this view that would lose history, or columns that
    /// others may read.
    pub(crate) async fn check_rollback(&self, current: &Self, host: &Host) -> Result<(), Error> {
        let identity = |spec: &Self| {
            let state = spec.state.as_ref()?;
            Some((
                state.origin.clone(),
                state.schema_ids.clone(),
                spec.names_id(),
            ))
        };
        if identity(self) == identity(current) {
            return Ok(());
        }
        if compare(current, self) == ViewCreation::Recreate
            || self.changed_column(current, None).is_some()
        {
            let reason = format!(
                "a rollback can't remove or change columns of the materialized view {:?}; run the earlier statement with OR REPLACE",
                self.name
            );
            return Err(Error::Invalid { reason });
        }
        self.check_history(current, host).await
    }
}

/// Decides what remains of the view `old`.
pub(crate) fn compare(old: &StreamSpec, new: &StreamSpec) -> ViewCreation {
    if !has_same_placement(old, new) {
        return ViewCreation::Recreate;
    }
    if new.keeps_state_of(old) {
        return ViewCreation::Continue;
    }
    let before = keyword::view_types(&old.schema);
    let after = keyword::view_types(&new.schema);
    // With the same columns the schemas stay, and the task creates a new topic itself.
    if before != after && new.needs_new_topic(old).is_some() {
        return ViewCreation::Recreate;
    }
    ViewCreation::Recompute
}

/// Returns whether both views give a row the same partition and a compatible key.
fn has_same_placement(old: &StreamSpec, new: &StreamSpec) -> bool {
    let views = old.view.as_ref().zip(new.view.as_ref());
    old.output_topic().partitions == new.output_topic().partitions
        && views.is_some_and(|(old, new)| has_compatible_keys(old, new))
}

fn retyped_column(old: &StreamSpec, new: &StreamSpec) -> Option<String> {
    let after = keyword::view_types(&new.schema);
    keyword::view_types(&old.schema)
        .into_iter()
        .find(|(name, old)| after.get(name).is_some_and(|new| new != old))
        .map(|(name, _)| name)
}

/// Returns whether a column of a JSON Schema or an Avro schema is a number of any type.
fn is_number([stored, _]: &[Value; 2]) -> bool {
    let names = ["integer", "number", "long", "float", "double"];
    let is_numeric =
        |one: &Value| one["logicalType"] == "decimal" || names.iter().any(|name| one == name);
    match &stored["type"] {
        Value::Array(union) => union.iter().any(is_numeric),
        single => is_numeric(single),
    }
}

/// Returns whether a lookup in the new view also finds the old records.
fn has_compatible_keys(old: &ViewSpec, new: &ViewSpec) -> bool {
    let appends_columns = match (old.key_columns.split_last(), new.key_columns.split_last()) {
        (Some((old_last, before)), Some((last, after))) => {
            old_last == COPY && last == COPY && after.starts_with(before)
        }
        _ => false,
    };
    old.format == new.format
        && (old.key_schema == new.key_schema
            || (appends_columns && new.format == RecordFormat::Json))
}

/// Returns the parts of a definition that a plan does not show.
fn without_queries<'a>(spec: &'a StreamSpec, state: &'a StateSpec) -> WithoutQueries<'a> {
    let options = &state.options;
    let is_view = spec.view.is_some();
    WithoutQueries {
        lateness_ms: options.lateness_ms.filter(|_| is_view),
        retention_ms: options.retention_ms,
        emits_final: options.emits_final,
        key: &options.key,
        functions: &spec.functions,
        processes_repeats: is_view && spec.processes_repeats(),
        has_forms_of_0_1: spec.semantics.meaning <= Meaning::OF_0_1,
    }
}

#[derive(PartialEq)]
struct WithoutQueries<'a> {
    /// A view is computed again with another lateness. A stream goes on from its stored watermark,
    /// which never goes back.
    lateness_ms: Option<i64>,
    retention_ms: Option<i64>,
    emits_final: bool,
    key: &'a [String],
    functions: &'a [SqlFunction],
    processes_repeats: bool,
    /// Another spelling of a key is another key.
    has_forms_of_0_1: bool,
}
