//! Decides which offsets of a group the link writes for one topic.
//!
//! Offsets that the link has left here follow the source in both directions. Once somebody else
//! has committed here, the group has moved: only a newer commit in the source changes its offsets,
//! and only forward. If they still differ then, the link can't know which ones are right.

use millstream_operations::LinkGroupState;
use millstream_record::Crc32c;
use millstream_types::Offset;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Time after a commit without members for which a group counts as running. Clients commit every
/// five seconds by default.
const ACTIVE_FOR: Duration = Duration::from_secs(10);

/// A partition in which the group has committed in one of the clusters.
#[derive(Debug, Clone)]
pub struct Commit {
    pub partition: i32,
    pub source: Option<Offset>,
    pub metadata: String,
    /// End of the copied records; `None` while it is unknown.
    pub limit: Option<Offset>,
    pub here: Option<Offset>,
}

/// Checksums of the source's offsets at the last complete copy and of ours after the last round, and
/// the origin of ours. Zero stands for none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memo(u32, u32, Origin);

impl Memo {
    /// Returns whether the group has offsets here that the link did not write.
    pub fn has_moved(self, commits: &[Commit]) -> bool {
        let here_sum = checksum(commits, |index| commits[index].here, false);
        here_sum != 0 && (self.2 != Origin::Link || here_sum != self.1)
    }
}

/// The origin of the offsets here.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Origin {
    #[default]
    Link,
    /// The group has committed here after its last commit in the source.
    Group,
    /// The commit in the source is the later one, or the order is unknown.
    Unclear,
}

#[derive(Debug)]
pub struct Plan {
    /// Indexes of commits, each with the offset to write.
    pub writes: Vec<(usize, Offset)>,
    /// The memo and the state after the writes: `Ready`, `Behind`, `Moved` or `NotCopied`.
    pub memo: Memo,
    pub state: LinkGroupState,
    /// Index of a commit whose offset here stays different from that of the source.
    pub differing: Option<usize>,
}

/// Circumstances of the group and the topic.
#[derive(Debug, Clone, Copy)]
pub struct Situation {
    pub has_members_here: bool,
    /// Set if the limits never rise again.
    pub is_promoted: bool,
}

/// Shows consumers in the source that commit without joining their group, as those of Flink do.
#[derive(Debug, Clone, Copy)]
pub struct Activity {
    /// Checksum of the offsets; `None` while the group has members.
    sum: Option<u32>,
    /// Time of the last change without members.
    pub changed_at: Option<Duration>,
}

impl Activity {
    pub fn after(before: Option<Self>, sum: Option<u32>, now: Duration) -> Self {
        let changed_at = match before.and_then(|before| before.sum).zip(sum) {
            Some((old, new)) if old != new => Some(now),
            Some(_) => before.and_then(|before| before.changed_at),
            None => None,
        };
        Self { sum, changed_at }
    }

    pub fn is_running(self, now: Duration) -> bool {
        self.sum.is_none() || self.changed_at.is_some_and(|at| now < at + ACTIVE_FOR)
    }
}

pub fn plan(commits: &[Commit], memo: Memo, situation: Situation) -> Plan {
    let source_sum = checksum(commits, |index| commits[index].source, true);
    let here_sum = checksum(commits, |index| commits[index].here, false);
    let has_changed = source_sum != memo.0;
    let mut origin = match memo.2 {
        _ if here_sum == 0 => Origin::Link,
        Origin::Link if here_sum == memo.1 => Origin::Link,
        _ if has_changed && source_sum != 0 => Origin::Unclear,
        _ if here_sum != memo.1 => Origin::Group,
        origin => origin,
    };
    let mut after: Vec<Option<Offset>> = commits.iter().map(|one| one.here).collect();
    let mut writes = Vec::new();
    let mut differing = None;
    let mut is_complete = true;
    let mut is_known = true;
    for (index, one) in commits.iter().enumerate() {
        let Some((source, limit)) = one.source.zip(one.limit) else {
            is_known &= one.source.is_none();
            differing = differing.or(one.source.is_none().then_some(index));
            continue;
        };
        let wanted = source.min(limit);
        let is_written = match one.here {
            _ if situation.has_members_here => false,
            None => true,
            Some(here) if origin == Origin::Link => has_changed || wanted != here,
            Some(here) => origin == Origin::Unclear && wanted > here,
        };
        if is_written {
            writes.push((index, wanted));
            after[index] = Some(wanted);
        }
        is_complete &= wanted == source || situation.is_promoted;
        differing = differing.or((after[index] != Some(wanted)).then_some(index));
    }
    if differing.is_none() && is_known {
        origin = Origin::Link;
    }
    let is_copied = is_complete && is_known;
    let state = match (origin, differing) {
        (Origin::Unclear, Some(_)) => LinkGroupState::NotCopied,
        _ if situation.has_members_here => LinkGroupState::Moved,
        (Origin::Group, _) => LinkGroupState::Moved,
        // The source has lost an offset that the link has copied.
        (_, Some(_)) => LinkGroupState::NotCopied,
        _ if is_copied => LinkGroupState::Ready,
        _ => LinkGroupState::Behind,
    };
    let is_seen = is_copied || situation.has_members_here;
    let left_sum = checksum(commits, |index| after[index], false);
    Plan {
        writes,
        memo: Memo(if is_seen { source_sum } else { memo.0 }, left_sum, origin),
        state,
        differing,
    }
}

/// Returns zero only if there is no offset.
fn checksum(
    commits: &[Commit],
    offset: impl Fn(usize) -> Option<Offset>,
    has_metadata: bool,
) -> u32 {
    let mut sum = Crc32c::new();
    let mut least = 0;
    for (index, one) in commits.iter().enumerate() {
        let Some(offset) = offset(index) else {
            continue;
        };
        least = 1;
        sum.update(&one.partition.to_be_bytes());
        sum.update(&offset.0.to_be_bytes());
        if has_metadata {
            sum.update(one.metadata.as_bytes());
        }
    }
    sum.finish().max(1) * least
}

#[cfg(test)]
mod tests {
    use super::*;
    use LinkGroupState::{Behind, Moved, NotCopied, Ready};

    /// A round: the source's offset, our end, a commit here before it, and members here. Then the
    /// offset here and the state after it. -1 stands for none.
    type Round = (i64, i64, i64, bool, i64, LinkGroupState);

    fn play(is_promoted: bool, rounds: &[Round]) {
        let some = |offset: i64| (offset >= 0).then_some(Offset(offset));
        let mut memo = Memo::default();
        let mut here = None;
        for (number, (source, end, commit, has_members_here, after, state)) in
            rounds.iter().enumerate()
        {
            here = some(*commit).or(here);
            let commit = Commit {
                partition: 0,
                source: some(*source),
                metadata: String::new(),
                limit: some(*end),
                here,
            };
            let situation = Situation {
                has_members_here: *has_members_here,
                is_promoted,
            };
            let plan = plan(&[commit], memo, situation);
            here = plan.writes.first().map(|(_, offset)| *offset).or(here);
            memo = plan.memo;
            assert_eq!((here, plan.state), (some(*after), *state), "round {number}");
        }
    }

    #[test]
    fn offsets_follow_the_source_as_far_as_its_records_are_here() {
        play(
            false,
            &[
                (50, -1, -1, false, -1, Behind),
                (50, 30, -1, false, 30, Behind),
                (50, 90, -1, false, 50, Ready),
                (10, 90, -1, false, 10, Ready),
            ],
        );
    }

    #[test]
    fn a_group_that_has_moved_is_never_set_back() {
        play(
            false,
            &[
                (50, 90, -1, false, 50, Ready),
                // The link has seen neither the last commit in the source nor the members here.
                (55, 90, 70, false, 70, NotCopied),
                (55, 90, 80, true, 80, Moved),
                (55, 90, -1, false, 80, Moved),
                // An outage, and the expiry of the group in the source.
                (55, -1, -1, false, 80, Moved),
                (55, 90, -1, false, 80, Moved),
                (-1, 90, -1, false, 80, Moved),
                (55, 90, 81, true, 81, NotCopied),
                (55, 90, 82, true, 82, Moved),
                // A reset here stays.
                (55, 90, 0, false, 0, Moved),
                (55, 90, -1, false, 0, Moved),
            ],
        );
    }

    #[test]
    fn a_trial_here_ends_when_the_source_passes_it() {
        play(
            false,
            &[
                (50, 90, -1, false, 50, Ready),
                (50, 90, 70, true, 70, Moved),
                (60, 90, -1, false, 70, NotCopied),
                (60, 90, -1, false, 70, NotCopied),
                (60, 90, -1, true, 70, NotCopied),
                (80, 90, -1, false, 80, Ready),
                (20, 90, -1, false, 20, Ready),
            ],
        );
    }

    #[test]
    fn a_group_that_is_deleted_in_the_source_is_followed_when_it_returns() {
        play(
            false,
            &[
                (8, 90, -1, false, 8, Ready),
                (-1, 90, -1, false, 8, NotCopied),
                (1, 90, -1, false, 1, Ready),
            ],
        );
    }

    #[test]
    fn offsets_without_a_memo_are_only_moved_forward() {
        play(false, &[(1, 90, 8, false, 8, NotCopied)]);
        play(false, &[(9, 90, 8, false, 9, Ready)]);
    }

    #[test]
    fn commits_without_members_show_a_running_group() {
        let mut before = None;
        for (second, sum, is_running) in [
            (0, Some(1), false),
            (5, Some(2), true),
            (14, Some(2), true),
            (15, Some(2), false),
            (20, None, true),
            // The last commit of a member.
            (25, Some(3), false),
        ] {
            let now = Duration::from_secs(second);
            let activity = Activity::after(before, sum, now);
            assert_eq!(activity.is_running(now), is_running, "{second}");
            before = Some(activity);
        }
    }

    #[test]
    fn members_that_leave_without_a_commit_change_nothing() {
        play(
            false,
            &[
                (50, 90, -1, false, 50, Ready),
                (60, 90, -1, true, 50, Moved),
                (60, 90, -1, false, 60, Ready),
            ],
        );
    }

    #[test]
    fn offsets_end_at_the_promotion() {
        play(
            true,
            &[
                (50, 90, -1, false, 50, Ready),
                (99, 90, -1, false, 90, Ready),
            ],
        );
    }
}
