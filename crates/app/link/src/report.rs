//! The status of a link, with its warnings.

use crate::partition::PartitionCopy;
use crate::state::{Presence, State, TopicCopy};
use millstream_operations::{
    LinkGroupCause, LinkGroupState, LinkReport, LinkTopic, LinkTopicState,
};
use millstream_types::Offset;
use std::ops::Range;
use std::time::Duration;

/// Time after which an error that should pass is a warning.
const PASSING_MAX: Duration = Duration::from_secs(30);
const WARNINGS_MAX: usize = 100;

pub fn report(state: &State, link: &str, now: Duration) -> LinkReport {
    let mut report = LinkReport {
        lag: (state.has_topics && state.has_groups).then_some(0),
        groups: state.groups.clone(),
        subjects: state.subjects,
        ..LinkReport::default()
    };
    let mut is_stale = false;
    for (name, copy) in &state.topics {
        let (mut row, is_warning) = topic_row(link, name, copy, now);
        if row.state == LinkTopicState::Copying {
            report.lag = report.lag.zip(row.lag).map(|(a, b)| a.saturating_add(b));
        }
        // An old lag is a lower bound, but an old lag of zero would claim a complete copy.
        if row.lag == Some(0) && copy.partitions.iter().any(|one| one.is_stale(now)) {
            row.lag = None;
            is_stale = true;
        }
        // The error of the link explains those of its partitions.
        let is_explained = state.outage.is_some() && row.state == LinkTopicState::Copying;
        report
            .warnings
            .extend(row.reason.clone().filter(|_| is_warning && !is_explained));
        report.topics.push(row);
    }
    report.lag = report.lag.filter(|lag| *lag > 0 || !is_stale);
    for (name, refusal) in &state.refusals {
        let reason = format!("topic {name:?} is not copied, because {}", refusal.cause);
        report
            .warnings
            .extend(refusal.is_warning.then(|| reason.clone()));
        report.topics.push(LinkTopic {
            topic: name.clone(),
            state: LinkTopicState::NotCopied,
            partitions: 0,
            lag: None,
            late_offsets: 0,
            reason: Some(reason),
            options_left_out: Vec::new(),
        });
    }
    report.topics.sort_by(|a, b| a.topic.cmp(&b.topic));
    let split = state
        .groups
        .iter()
        .filter(|one| one.state == LinkGroupState::Both);
    report.warnings.extend(split.map(|one| {
        format!(
            "group {:?} runs in both clusters, so its consumers process the same records; stop those of one side",
            one.group
        )
    }));
    for one in &state.groups {
        let unclear = (one.reason.as_ref()).filter(|_| one.cause == Some(LinkGroupCause::Unclear));
        let warning = unclear.map(|reason| format!("group {:?}: {reason}", one.group));
        report.warnings.extend(warning);
    }
    report
        .warnings
        .extend(state.schema_warnings.iter().cloned());
    report.warnings.extend(
        state
            .group_warning
            .clone()
            .filter(|_| state.outage.is_none()),
    );
    report.warnings.truncate(WARNINGS_MAX);
    report
}

/// Explains a linked topic that has stopped.
pub fn stop_reason(link: &str, name: &str, copy: &TopicCopy) -> Option<String> {
    let ends = || {
        let end = copy.partitions.first().and_then(|first| first.end);
        end.map_or(String::new(), |end| {
            format!(", whose partition 0 ends at offset {end}")
        })
    };
    let cause = match (copy.presence, copy.stop) {
        (Presence::Other(id), _) => format!(
            "it was created again in the source, where it now has the id {id}; the records of {} stay in the copy{}",
            copy.source_id,
            ends()
        ),
        (_, Some(stop)) => stop.describe(),
        (Presence::Missing, None) => format!(
            "it was deleted in the source, or the link's user may not describe it; nothing is added to the copy{}",
            ends()
        ),
        (Presence::Unknown | Presence::Same(_), None) => return None,
    };
    Some(format!(
        "topic {name:?} is stopped: {cause}. Keep the copy with `millstream link promote {link} {name} --force`, or copy the topic again after `millstream topic delete {name}`"
    ))
}

/// Returns the row of a topic, and whether its reason is a warning.
fn topic_row(link: &str, name: &str, copy: &TopicCopy, now: Duration) -> (LinkTopic, bool) {
    let mut row = LinkTopic {
        topic: name.to_owned(),
        state: LinkTopicState::Copying,
        partitions: copy.partitions.len(),
        lag: None,
        late_offsets: 0,
        reason: None,
        options_left_out: copy.options_left_out.clone(),
    };
    if let Some(promoted_at) = &copy.promoted_at {
        let late = late_offsets(copy, promoted_at);
        row.state = LinkTopicState::Promoted;
        row.late_offsets = late
            .iter()
            .map(|(_, at)| (at.end - at.start).unsigned_abs())
            .sum();
        row.reason = late.first().map(|(index, offsets)| {
            let (first, last) = (offsets.start.0, offsets.end.0 - 1);
            let missing = match row.late_offsets {
                1 => format!("1 offset that is not here: {first}"),
                count => format!("{count} offsets that are not here, such as {first} to {last}"),
            };
            format!(
                "topic {name:?} is promoted, but the source has {missing} of partition {index}. Move its producers to this cluster, and send those records again; deleting the source's topic or the link ends this warning"
            )
        });
        return (row, true);
    }
    if let Some(reason) = stop_reason(link, name, copy) {
        row.state = LinkTopicState::Stopped;
        row.reason = Some(reason);
        return (row, true);
    }
    let lags = copy.partitions.iter().map(PartitionCopy::lag);
    row.lag = lags.sum();
    let mut is_warning = true;
    row.reason = (copy.options_error.as_ref()).map(|cause| {
        format!(
            "topic {name:?} does not get the source's options and new partitions, because {cause}"
        )
    });
    let troubled = copy.partitions.iter().enumerate();
    let troubled = troubled.filter_map(|(index, one)| Some((index, one, one.trouble.as_ref()?)));
    if let Some((index, one, trouble)) = troubled.min_by_key(|(_, _, trouble)| trouble.since) {
        is_warning = !trouble.error.kind.is_retriable() || now >= trouble.since + PASSING_MAX;
        let place = one
            .end
            .map_or(String::new(), |end| format!(" at offset {end}"));
        row.reason = Some(format!(
            "partition {index} of topic {name:?} waits{place}, and the link tries again: {}",
            trouble.error
        ));
    }
    if row.reason.is_none() && copy.has_schema_ids == Some(true) {
        is_warning = false;
        row.reason = Some(format!(
            "the records of topic {name:?} seem to have schema ids, and the link copies no schemas; repeat `millstream link create` with --replace and --registry URL"
        ));
    }
    (row, is_warning)
}

fn late_offsets(copy: &TopicCopy, promoted_at: &[Offset]) -> Vec<(usize, Range<Offset>)> {
    let is_there = matches!(copy.presence, Presence::Same(_));
    let ends = copy.late_ends.iter().filter(|_| is_there);
    let ranges = ends.map(|(index, end)| {
        let start = promoted_at.get(*index).copied().unwrap_or_default();
        (*index, start..*end)
    });
    ranges.filter(|(_, offsets)| !offsets.is_empty()).collect()
}
