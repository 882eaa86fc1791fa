//! Keeps a reprocessing from bringing back the rows that were erased in Iceberg tables.
//!
//! An erasure changes no log, and stores only the position of its last row. So a replay is safe if
//! the logs of its inputs have passed these positions. Only the user knows whether the rows that were
//! erased in an output stem from those that were erased in the inputs.

use super::history::has_table;
use super::scope::{Pipeline, Scope};
use crate::Node;
use millstream_task::object::{Harm, Loss};
use millstream_task::{Error, HistoryOf, Starts};
use millstream_types::Offset;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Erased {
    Nothing,
    /// Rows whose records the log has deleted too.
    Everywhere,
    OnlyInTable,
}

/// Returns the losses with which the user vouches for the erasures, or the reason to refuse the scope.
pub async fn check(
    node: &Node,
    pipeline: &Pipeline<'_>,
    scope: &Scope,
) -> Result<Result<Vec<Loss>, String>, Error> {
    let mut has_erased_input = false;
    let mut inputs = Vec::new();
    for member in scope.reruns() {
        let starts = node.host.starts(&member.key);
        let part = pipeline.part(&member.id);
        let read = part.map_or(&[][..], |part| part.footprint.inputs.as_slice());
        for input in read.iter().filter(|it| !scope.replaced.contains(it)) {
            let erased = erased(node, input).await?;
            // A reader of the whole history takes the table's rows in the place of the log's.
            if erased == Erased::OnlyInTable && starts.inputs.get(input) != Some(&true) {
                return Ok(Err(format!(
                    "the log of topic/{input} still has rows that were erased in its table, and {} would write them again. Wait for its retention, or delete its records with `millstream topic empty {input}`; the replay then reads the table",
                    member.id
                )));
            }
            has_erased_input |= erased != Erased::Nothing;
            inputs.push(format!("topic/{input}"));
        }
    }
    inputs.sort();
    inputs.dedup();
    let inputs = inputs.join(", ");
    let mut losses = Vec::new();
    for output in &scope.replaced {
        if erased(node, output).await? == Erased::Nothing {
            continue;
        }
        if !has_erased_input {
            return Ok(Err(format!(
                "the rows that were erased in the table of topic/{output} would return. First erase them in the table of their input too ({inputs})"
            )));
        }
        let text = format!(
            "rows were erased in its table. Accept this only if you have erased each of them in {inputs} too, or it returns"
        );
        let ids = [format!("erasure/{output}"), format!("topic/{output}")];
        losses.push(Loss::new([&ids[0], &ids[1]], Harm::Deleted, text));
    }
    Ok(Ok(losses))
}

/// Reads the table itself, because the status of its writer lags behind an erasure.
async fn erased(node: &Node, name: &str) -> Result<Erased, Error> {
    let topic = node.topics.topic(name);
    let Some(topic) = topic.filter(|it| has_table(it) && !it.is_compacted()) else {
        return Ok(Erased::Nothing);
    };
    let tables = node.host.backfill(Starts::default());
    let mut erased = Erased::Nothing;
    for partition in topic.topic_partitions() {
        let of = HistoryOf {
            topic: topic.clone(),
            partition,
            log_start: node.topics.bounds(partition).await?.log_start,
            is_whole: true,
        };
        erased = erased.max(match tables.erased_to(&of).await? {
            end if end > of.log_start => Erased::OnlyInTable,
            end if end > Offset::ZERO => Erased::Everywhere,
            _ => Erased::Nothing,
        });
    }
    Ok(erased)
}
