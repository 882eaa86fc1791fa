//! Moves the positions of a stopped deployment, and keeps its state.

use super::changelog::{self, CHECKPOINT, Changes, Checkpoint};
use super::shards::Assignment;
use super::sorting::Sorted;
use crate::context::Context;
use crate::input::start::{self, ResetTo};
use crate::{CommittedOffset, DeploymentKey, Error, TopicView};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};

/// Returns the next position for the checkpoint: `to`, or without it that after the next record.
/// If the function sorts its records, the unchanged position stands for giving up the next one.
pub(crate) async fn plan_skip(
    context: &Context,
    key: &DeploymentKey,
    (topic, partition): (&str, TopicPartition),
    to: Option<ResetTo>,
) -> Result<CommittedOffset, Error> {
    let topics = context.topics.as_ref();
    let kind = key.kind.as_str();
    let name = &key.name;
    let place = format!("{topic}-{}", partition.partition);
    let unread = || {
        let message = format!(
            "{kind} {name:?} has not read {place} yet, so its state has no position there: resume it first"
        );
        Error::new(ErrorKind::Conflict, message)
    };
    let (shard, index) = reader(context, key, partition).ok_or_else(unread)?;
    let (_, mut checkpoint) = changelog::last_checkpoint(context, &shard).await?;
    // A held record that is read again replaces itself.
    let may_go_back = checkpoint
        .as_ref()
        .is_some_and(|last| last.waiting.is_some());
    let is_sorted = sorted_in(&mut checkpoint, partition).is_some_and(|it| it.next.is_some());
    let (position, _) = position_in(&mut checkpoint, partition, index).ok_or_else(unread)?;
    let is_move = to.is_some();
    let offset = if is_sorted && !is_move {
        *position
    } else {
        start::moved(context, (topic, partition), Some(*position), to).await?
    };
    if offset < *position && !may_go_back || offset == *position && is_sorted && is_move {
        let message = format!(
            "the state of function {name:?} contains the records of {place} before offset {position}, so it can't go back to {offset}: name a later position, or reset all of it, which deletes the state"
        );
        return Err(Error::new(ErrorKind::Invalid, message));
    }
    let epoch = topics.bounds(partition).await?.leader_epoch;
    Ok(start::progress(partition, offset, epoch))
}

/// Stores the position that [`plan_skip`] has returned.
pub(crate) async fn move_checkpoint(
    context: &Context,
    key: &DeploymentKey,
    to: &CommittedOffset,
) -> Result<(), Error> {
    let Some((shard, index)) = reader(context, key, to.partition) else {
        return Ok(());
    };
    let (changelog, mut checkpoint) = changelog::last_checkpoint(context, &shard).await?;
    if let Some((position, epoch)) = position_in(&mut checkpoint, to.partition, index) {
        let is_unchanged = std::mem::replace(position, to.offset) == to.offset;
        *epoch = to.leader_epoch;
        if let Some(sorted) = sorted_in(&mut checkpoint, to.partition) {
            let next = sorted.next.take();
            sorted.done.extend(next.filter(|_| is_unchanged));
        }
        store(context, changelog, checkpoint).await?;
    }
    Ok(())
}

/// Moves the positions in the checkpoints past deleted records, and forgets their tombstone watches
/// and their times. No transaction may be open.
pub(crate) async fn accept_loss(
    context: &Context,
    key: &DeploymentKey,
    inputs: &[TopicView],
) -> Result<(), Error> {
    let count = changelog::stored_shards(context.topics.as_ref(), key);
    for index in 0..count {
        let last = changelog::last_checkpoint(context, &key.shard(index)).await?;
        let (changelog, Some(mut checkpoint)) = last else {
            continue;
        };
        let assignment = Assignment { index, count };
        for (at, epochs) in checkpoint.epochs.iter_mut().enumerate() {
            let (id, offsets) = &mut checkpoint.inputs[at];
            let is_table = checkpoint.tables.contains(&at);
            let topic = inputs.iter().find(|topic| topic.id == *id);
            let mut partitions =
                Vec::from_iter(topic.into_iter().flat_map(TopicView::topic_partitions));
            partitions.retain(|one| assignment.slot(one.partition.0, is_table).is_some());
            for ((offset, epoch), partition) in offsets.iter_mut().zip(epochs).zip(partitions) {
                let start = context.backfill.earliest(partition).await?;
                if *offset < start {
                    *offset = start;
                    *epoch = context.topics.bounds(partition).await?.leader_epoch;
                }
            }
        }
        checkpoint.tombstones.clear();
        checkpoint.stored_time = None;
        store(context, changelog, Some(checkpoint)).await?;
    }
    Ok(())
}

/// Returns the shard that reads a partition, and the index of the partition in its checkpoint.
fn reader(
    context: &Context,
    key: &DeploymentKey,
    partition: TopicPartition,
) -> Option<(DeploymentKey, usize)> {
    let count = changelog::stored_shards(context.topics.as_ref(), key);
    (0..count).find_map(|index| {
        let slot = Assignment { index, count }.slot(partition.partition.0, false)?;
        Some((key.shard(index), slot))
    })
}

fn sorted_in(
    checkpoint: &mut Option<Checkpoint>,
    partition: TopicPartition,
) -> Option<&mut Sorted> {
    let mut all = checkpoint.as_mut()?.sorted.iter_mut();
    all.find(|it| it.is_of(partition))
}

fn position_in(
    checkpoint: &mut Option<Checkpoint>,
    partition: TopicPartition,
    index: usize,
) -> Option<(&mut Offset, &mut LeaderEpoch)> {
    let checkpoint = checkpoint.as_mut()?;
    let input = (0..checkpoint.inputs.len()).find(|at| {
        checkpoint.inputs[*at].0 == partition.topic && !checkpoint.tables.contains(at)
    })?;
    let offset = checkpoint.inputs[input].1.get_mut(index)?;
    Some((offset, checkpoint.epochs.get_mut(input)?.get_mut(index)?))
}

async fn store(
    context: &Context,
    changelog: TopicPartition,
    checkpoint: Option<Checkpoint>,
) -> Result<(), Error> {
    let mut changes = Changes::new(context.runtime.clock.now());
    changes.push_json(CHECKPOINT, &checkpoint.as_ref().map(Checkpoint::short))?;
    for batch in &changes.batches {
        context.topics.append(changelog, batch).await?;
    }
    Ok(())
}
