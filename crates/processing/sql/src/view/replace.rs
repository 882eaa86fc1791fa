//! Compares a view with the one that `OR REPLACE` replaces: by plan, to keep its state, and by
//! columns, to keep its topic.

use super::compile::definition;
use super::encoding::COPY;
use super::options::RecordFormat;
use super::{StateSpec, ViewCreation, ViewSpec, column_types};
use crate::{Engine, Error, StreamSpec};
use millstream_task::Topics;
use millstream_types::Offset;
use serde_json::Value;

impl Engine {
    /// Lets `spec` continue the state of the view `old` if both have the same plan.
    pub(crate) async fn keep_state(
        &self,
        mut spec: StreamSpec,
        old: Option<StreamSpec>,
    ) -> StreamSpec {
        if let Some(old) = old {
            let shared = self.shared_definition(&spec, &old).await;
            if let Some(state) = &mut spec.state {
                state.continues = shared;
            }
        }
        spec
    }

    async fn shared_definition(&self, spec: &StreamSpec, old: &StreamSpec) -> Option<Value> {
        let state = spec.state.as_ref()?;
        let old_state = old.state.as_ref()?;
        let program = self.stored_program(spec, state).await.ok()?;
        let old_program = self.stored_program(old, old_state).await.ok()?;
        // With a newer schema the same text has another plan, because columns have moved.
        let has_same_text = spec.query == old.query
            && spec.semantics == old.semantics
            && state.plain_views == old_state.plain_views;
        let is_same = (has_same_text || program.plan == old_program.plan)
            && program.fingerprint() == old_program.fingerprint()
            && without_queries(spec, state) == without_queries(old, old_state);
        is_same.then(|| definition(old, old_state))
    }
}

impl StreamSpec {
    /// Refuses to compute a view again from inputs that have lost records, unless its statement
    /// allows that.
    ///
    /// # Errors
    /// Retention, compaction or a client has deleted records of an input that `old` reads too.
    pub async fn check_history(&self, old: &Self, topics: &dyn Topics) -> Result<(), Error> {
        let Some(state) = self
            .state
            .as_ref()
            .filter(|state| !state.options.allows_history_loss)
        else {
            return Ok(());
        };
        for name in self.inputs() {
            let Some(topic) = topics.topic(name).filter(|_| old.inputs().contains(name)) else {
                continue;
            };
            for partition in topic.topic_partitions() {
                let mut lost_before = topics.bounds(partition).await?.log_start;
                if state.record_inputs.contains(name)
                    && let Some(compaction) = topics.compaction(partition).await?
                {
                    lost_before = lost_before.max(compaction.cleaned_to);
                }
                if lost_before > Offset::ZERO {
                    let reason = format!(
                        "this would compute the materialized view {:?} again, but partition {} of {name:?} has lost records before offset {lost_before}, \
                         which the new rows would lack. Nothing was changed. To accept that, run its statement with OR REPLACE and WITH (allow_history_loss = true), which also permits a reset; \
                         to keep the old rows, create a view with another name",
                        self.name, partition.partition.0
                    );
                    return Err(Error::Invalid { reason });
                }
            }
        }
        Ok(())
    }

    /// Refuses a rollback from `current` to this view that would lose history, or columns that
    /// others may read.
    pub(crate) async fn check_rollback(
        &self,
        current: &Self,
        topics: &dyn Topics,
    ) -> Result<(), Error> {
        let identity = |spec: &Self| {
            let state = spec.state.as_ref()?;
            Some((definition(spec, state), state.schema_ids.clone()))
        };
        if identity(self) == identity(current) {
            return Ok(());
        }
        if let ViewCreation::Recreate
        | ViewCreation::Recompute {
            drops_columns: true,
        } = compare(current, self)
        {
            let reason = format!(
                "a rollback can't remove or change columns of the materialized view {:?}; run the earlier statement with OR REPLACE",
                self.name
            );
            return Err(Error::Invalid { reason });
        }
        self.check_history(current, topics).await
    }
}

/// Decides what remains of the view `old`.
pub(super) fn compare(old: &StreamSpec, new: &StreamSpec) -> ViewCreation {
    let (Some(old_view), Some(view)) = (&old.view, &new.view) else {
        return ViewCreation::Recreate;
    };
    if old.output_topic().partitions != new.output_topic().partitions
        || !has_compatible_keys(old_view, view)
    {
        return ViewCreation::Recreate;
    }
    let continued = new.state.as_ref().and_then(|state| state.continues.clone());
    if continued == old.state.as_ref().map(|state| definition(old, state)) {
        return ViewCreation::Continue;
    }
    let before = column_types::by_name(&old.schema);
    let after = column_types::by_name(&new.schema);
    let changes_type = before
        .iter()
        .any(|(name, old)| after.get(name).is_some_and(|new| new != old));
    // Rows without a key cannot be replaced in their topic.
    if changes_type || (view.key_schema.is_none() && before != after) {
        return ViewCreation::Recreate;
    }
    ViewCreation::Recompute {
        drops_columns: before.keys().any(|name| !after.contains_key(name)),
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
fn without_queries(spec: &StreamSpec, state: &StateSpec) -> Value {
    definition(
        &StreamSpec {
            query: String::new(),
            semantics: Default::default(),
            ..spec.clone()
        },
        &StateSpec {
            plain_views: Default::default(),
            continues: None,
            ..state.clone()
        },
    )
}
