//! Compares a stored state with the plan that would continue it.
//!
//! The identity of a state is the layout in its last checkpoint, or without one the fingerprint in its
//! header. A state with another identity is never restored. Its kind decides its [`Fate`]. It is
//! deleted only for a user's statement, or if its inputs give the same results again.

use super::changelog::{
    self, CHECKPOINT, CHECKPOINT_SEARCH_OFFSETS, Changes, Checkpoint, ENTRY, HEADER, Header,
    LAYOUT, RangeReader, SEARCH_OFFSETS,
};
use super::store::Restore;
use super::{StatefulPlan, halt};
use crate::Error;
use crate::context::Halt;
use crate::runner::Runner;
use millstream_record::Columns;
use millstream_types::{ErrorKind, TopicId};
use millstream_upgrade::LEVEL_OF_LAYOUTS;
use millstream_upgrade::state::{Conversion, Entry, layout_in_0_4};
use millstream_upgrade::task::{FUNCTION, function_entry, is_old_function};
use serde::{Deserialize, Serialize};

/// The tables of a state, with their operators, keys and values.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StateLayout {
    /// Readable description, which the changelog stores.
    pub text: String,
    /// Hash of the text and of the statement at which the state began.
    pub id: u64,
    /// Also covers the operators without state, because a failed row is stored under its operator.
    pub id_with_failed_rows: u64,
    /// Fingerprint of a state of 0.2 or 0.1 that steps lead to this layout.
    pub of_format_2: Option<String>,
}

/// The records of a changelog that identify its state.
#[derive(Debug, Clone, Default)]
pub struct StoredState {
    /// [`StatefulPlan::fingerprint`] of the plan that began the state.
    pub fingerprint: String,
    /// [`StatefulPlan::definition`] of that plan.
    pub definition: String,
    /// `None` if no checkpoint has named a layout.
    pub layout_id: Option<u64>,
    /// Text of the layout that `layout_id` names.
    pub layout: Option<String>,
    /// Number of rows on which the query failed at the last commit.
    pub failed_rows: u64,
    /// Topics that it had read until then.
    pub inputs: Vec<TopicId>,
}

/// The end of a state that does not fit its plan.
pub enum Fate {
    /// A user's statement has asked for a new state, so the old one is deleted.
    Replaced,
    /// Steps give it the layout of the plan, once all nodes are upgraded.
    Converted(Conversion),
    /// It is deleted and computed again, unless [`crate::Kind::obstacle`] finds a reason to stop.
    Recomputed,
    /// The deployment fails, and keeps its state and its results.
    Stops,
}

impl StateLayout {
    /// Returns the number that a checkpoint stores.
    #[must_use]
    pub const fn id(&self, failed_rows: u64) -> u64 {
        if failed_rows > 0 {
            self.id_with_failed_rows
        } else {
            self.id
        }
    }
}

impl StoredState {
    /// Takes over the identifying records among the next committed ones of a changelog.
    ///
    /// # Errors
    /// A header or checkpoint does not parse.
    pub fn read(&mut self, records: &Columns) -> Result<(), Error> {
        if let Some(header) = changelog::find::<Header>(records, HEADER)? {
            self.fingerprint = header.fingerprint;
            self.definition = header.definition;
        }
        if let Some(last) = changelog::find::<Checkpoint>(records, CHECKPOINT)? {
            self.set_checkpoint(&last);
        }
        let at = (0..records.len()).rfind(|at| records.keys.get(*at) == Some(LAYOUT));
        if let Some(text) = at.and_then(|at| records.values.get(at)) {
            self.layout = Some(String::from_utf8_lossy(text).into_owned());
        }
        Ok(())
    }

    /// Returns whether the plan can continue this state as it is.
    #[must_use]
    pub fn fits(&self, plan: &StatefulPlan) -> bool {
        let layout = plan.layout.as_ref();
        match self.layout_id {
            Some(id) => layout.is_some_and(|layout| layout.id(self.failed_rows) == id),
            None => {
                self.fingerprint == plan.fingerprint
                    && layout.is_none_or(|layout| layout_in_0_4(&layout.text) == layout.text)
            }
        }
    }

    fn set_checkpoint(&mut self, last: &Checkpoint) {
        self.layout_id = last.layout;
        self.failed_rows = last.failed_rows;
        self.inputs = last.inputs.iter().map(|(topic, _)| *topic).collect();
    }
}

/// Returns true if the state in the range of `reader`, whose checkpoint is `last`, fits the plan.
/// Returns false after it has deleted or converted the state.
pub(super) async fn reconcile(
    restore: &Restore<'_>,
    reader: &RangeReader,
    last: Option<&Checkpoint>,
) -> Result<bool, Halt> {
    let Restore { runner, plan, .. } = restore;
    let Some(last) = last else { return Ok(true) };
    let topics = runner.context.topics.as_ref();
    let mut stored = StoredState::default();
    stored.set_checkpoint(last);
    if last.layout.is_some() && stored.fits(plan) {
        return Ok(true);
    }
    let mut start = again(reader);
    while stored.fingerprint.is_empty()
        && let Some(records) = start.read(&runner.context).await.map_err(halt)?
    {
        stored.read(&records)?;
    }
    stored.set_checkpoint(last);
    if is_old_function(&stored.fingerprint) && plan.fingerprint == FUNCTION {
        return convert_function(restore, reader, last).await;
    }
    if stored.fits(plan) {
        return Ok(true);
    }
    let search = |key, offsets| changelog::search(topics, restore.shard, key, offsets);
    if last.layout.is_some() {
        let text = search(LAYOUT, SEARCH_OFFSETS).await.map_err(halt)?;
        stored.layout = text.map(|(_, text)| String::from_utf8_lossy(&text).into_owned());
    }
    let name = &restore.job.key.name;
    let fate = runner.kind.fate(&runner.deployment, plan, &stored);
    let mut cause = "because a schema or the version of Millstream has changed".to_owned();
    if matches!(fate, Fate::Recomputed) {
        let obstacle = runner.kind.obstacle(&runner.deployment, &stored).await;
        let Some(obstacle) = obstacle.map_err(halt)? else {
            tracing::info!(name, "a view of an earlier release is computed again");
            let deleted = changelog::delete(topics, &restore.job.key).await;
            return deleted.map(|()| false).map_err(halt);
        };
        cause = format!("that of an earlier release, and is not computed again because {obstacle}");
    }
    match (fate, &plan.layout) {
        (Fate::Replaced, _) => {
            tracing::info!(name, "the state of a replaced statement is deleted");
            let deleted = changelog::delete(topics, &restore.job.key).await;
            deleted.map_err(halt)?;
        }
        (Fate::Converted(_), _) if runner.host.feature_level() < LEVEL_OF_LAYOUTS => {
            let message = "the state is converted when all nodes are upgraded";
            return Err(Halt::Aborted(Error::new(ErrorKind::Unavailable, message)));
        }
        (Fate::Converted(conversion), Some(layout)) => {
            tracing::info!(name, "the state is converted to the layout of this version");
            convert(restore, reader, (last, layout), &conversion).await?;
        }
        (Fate::Stops | Fate::Recomputed | Fate::Converted(_), _) => {
            runner.show_kept_state().await.map_err(halt)?;
            let kind = restore.job.key.kind.as_str();
            let message = format!(
                "the state of {name:?} belongs to another plan, {cause}. \
                 Its state and its results are kept; `millstream {kind} reset {name} --to earliest` computes them again"
            );
            return Err(Error::new(ErrorKind::Invalid, message).into());
        }
    }
    Ok(false)
}

impl Runner {
    /// Shows the time of the last commit, for a deployment that stops and keeps its results.
    pub(crate) async fn show_kept_state(&self) -> Result<(), Error> {
        let topics = self.context.topics.as_ref();
        let found = changelog::search(
            topics,
            &self.shard.key,
            CHECKPOINT,
            CHECKPOINT_SEARCH_OFFSETS,
        );
        let time = found.await?.map(|(time, _)| time);
        self.board.update(|head| head.stopped_at = time);
        Ok(())
    }
}

/// Replaces all entries in one transaction. It deletes them first, because the new key of one entry
/// can be the old key of another.
async fn convert(
    restore: &Restore<'_>,
    reader: &RangeReader,
    (last, layout): (&Checkpoint, &StateLayout),
    conversion: &Conversion,
) -> Result<(), Halt> {
    rewrite(restore, again(reader), |(key, _)| (key, None)).await?;
    rewrite(restore, again(reader), |entry| conversion.entry(entry)).await?;
    let next = Checkpoint {
        id: restore.job.context.runtime.random.next_u64(),
        layout: Some(layout.id(last.failed_rows)),
        ..last.clone()
    };
    let mut changes = Changes::new(restore.job.context.runtime.clock.now());
    changes.push(LAYOUT, &[], Some(layout.text.as_bytes()));
    changes.push_json(CHECKPOINT, &next.short())?;
    append(restore, reader, changes).await?;
    restore.transaction.commit_offsets(&[]).await.map_err(halt)
}

/// Like [`convert`] for a function of format 1, whose new header marks the conversion. Returns true
/// if the state has that header already: the old one stays before it until a compaction.
async fn convert_function(
    restore: &Restore<'_>,
    reader: &RangeReader,
    last: &Checkpoint,
) -> Result<bool, Halt> {
    let context = &restore.job.context;
    let header = format!(r#"{{"fingerprint":"{FUNCTION}","definition":""}}"#);
    let found = changelog::search(&*context.topics, restore.shard, HEADER, SEARCH_OFFSETS);
    let found = found.await.map_err(halt)?;
    if found.is_some_and(|(_, found)| found == header.as_bytes()) {
        return Ok(true);
    }
    rewrite(restore, again(reader), |(key, _)| (key, None)).await?;
    rewrite(restore, again(reader), function_entry).await?;
    let next = Checkpoint {
        id: context.runtime.random.next_u64(),
        ..last.clone()
    };
    let mut changes = Changes::new(context.runtime.clock.now());
    changes.push(HEADER, &[], Some(header.as_bytes()));
    changes.push_json(CHECKPOINT, &next.short())?;
    append(restore, reader, changes).await?;
    let committed = restore.transaction.commit_offsets(&[]).await;
    committed.map(|()| false).map_err(halt)
}

async fn rewrite(
    restore: &Restore<'_>,
    mut reader: RangeReader,
    change: impl Fn(Entry) -> Entry,
) -> Result<(), Halt> {
    let context = &restore.job.context;
    while let Some(records) = reader.read(context).await.map_err(halt)? {
        let mut changes = Changes::new(context.runtime.clock.now());
        for (key, value) in records.keys.iter().zip(records.values.iter()) {
            if let Some(key) = key.and_then(|key| key.strip_prefix(ENTRY)) {
                let (key, value) = change((key.to_vec(), value.map(<[u8]>::to_vec)));
                changes.push(ENTRY, &key, value.as_deref());
            }
        }
        append(restore, &reader, changes).await?;
    }
    Ok(())
}

async fn append(restore: &Restore<'_>, to: &RangeReader, changes: Changes) -> Result<(), Halt> {
    for batch in &changes.batches {
        let appended = restore.transaction.append(to.input.partition, batch).await;
        appended.map_err(halt)?;
    }
    Ok(())
}

fn again(reader: &RangeReader) -> RangeReader {
    let input = &reader.input;
    RangeReader::new(input.topic.clone(), input.partition, reader.range.clone())
}
