//! Decides which offsets of a group the link writes for one topic.
//!
//! Offsets that the link has left here follow the source in both directions. Once somebody else
//! has committed here, the group has moved: only a newer commit in the source changes its offsets,
//! and only forward.

use millstream_operations::LinkGroupState;
use millstream_record::Crc32c;
use millstream_types::Offset;
use serde::{Deserialize, Serialize};

/// A partition in which the group has committed in the source.
#[derive(Debug, Clone)]
pub struct Commit {
    pub partition: i32,
    pub source: Offset,
    pub metadata: String,
    /// End of the copied records; `None` while it is unknown.
    pub limit: Option<Offset>,
    pub here: Option<Offset>,
}

/// Checksums of the source's offsets at the last complete copy, and of those that the link has left
/// here. Zero stands for none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memo(u32, u32);

#[derive(Debug)]
pub struct Plan {
    /// Indexes of commits, each with the offset to write.
    pub writes: Vec<(usize, Offset)>,
    /// The memo and the state after the writes: `Ready`, `Behind` or `Moved`.
    pub memo: Memo,
    pub state: LinkGroupState,
}

/// Circumstances of the group and the topic.
#[derive(Debug, Clone, Copy)]
pub struct Situation {
    pub has_members_here: bool,
    /// Set if the limits never rise again.
    pub is_promoted: bool,
}

pub fn plan(commits: &[Commit], memo: Memo, situation: Situation) -> Plan {
    let source_sum = checksum(commits, |index| Some(commits[index].source), true);
    let mut after: Vec<Option<Offset>> = commits.iter().map(|one| one.here).collect();
    let has_moved = after.iter().any(Option::is_some)
        && checksum(commits, |index| after[index], false) != memo.1;
    let has_changed = source_sum != memo.0;
    let mut writes = Vec::new();
    let mut is_complete = true;
    let mut is_equal = true;
    let mut is_known = true;
    for (index, one) in commits.iter().enumerate() {
        let Some(wanted) = one.limit.map(|limit| limit.min(one.source)) else {
            is_known = false;
            continue;
        };
        let is_written = match one.here {
            _ if situation.has_members_here => false,
            None => true,
            Some(here) if has_moved => has_changed && wanted > here,
            Some(here) => has_changed || wanted != here,
        };
        if is_written {
            writes.push((index, wanted));
            after[index] = Some(wanted);
        }
        is_complete &= wanted == one.source || situation.is_promoted;
        is_equal &= after[index] == Some(wanted);
    }
    let is_seen = (is_complete && is_known) || situation.has_members_here;
    let is_ours = !has_moved || (is_equal && is_known);
    let left_sum = checksum(commits, |index| after[index], false);
    let state = if situation.has_members_here || (has_moved && !is_equal) {
        LinkGroupState::Moved
    } else if is_complete && is_known {
        LinkGroupState::Ready
    } else {
        LinkGroupState::Behind
    };
    Plan {
        writes,
        memo: Memo(
            if is_seen { source_sum } else { 0 },
            if is_ours { left_sum } else { 0 },
        ),
        state,
    }
}

/// Returns a checksum other than zero.
fn checksum(
    commits: &[Commit],
    offset: impl Fn(usize) -> Option<Offset>,
    has_metadata: bool,
) -> u32 {
    let mut sum = Crc32c::new();
    for (index, one) in commits.iter().enumerate() {
        let Some(offset) = offset(index) else {
            continue;
        };
        sum.update(&one.partition.to_be_bytes());
        sum.update(&offset.0.to_be_bytes());
        if has_metadata {
            sum.update(one.metadata.as_bytes());
        }
    }
    sum.finish().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use LinkGroupState::{Behind, Moved, Ready};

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
                source: Offset(*source),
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
                (55, 90, 70, false, 70, Moved),
                (55, 90, 80, true, 80, Moved),
                (55, 90, -1, false, 80, Moved),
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
                (50, 90, 70, true, 70, Moved),
                (60, 90, -1, false, 70, Moved),
                (80, 90, -1, false, 80, Ready),
                (20, 90, -1, false, 20, Ready),
            ],
        );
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
