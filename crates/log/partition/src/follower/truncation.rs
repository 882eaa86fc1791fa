//! Decides where a follower truncates its log when it differs from the leader's (KIP-101, KIP-279,
//! KIP-595).

use millstream_storage::{EpochEnd, Epochs};
use millstream_types::Offset;

/// Returns the log end offset after the truncation. `leaders` is the leader's newest epoch that is
/// not newer than the follower's last epoch, with its end offset in the leader's log.
///
/// If the follower does not have that epoch, one truncation may not be enough. The next fetch then
/// finds the rest.
pub(super) fn end_after(epochs: &Epochs, log_end: Offset, leaders: EpochEnd) -> Offset {
    let own = epochs
        .end_of(leaders.epoch, log_end)
        .map_or(log_end, |own| own.end_offset);
    own.min(leaders.end_offset).min(log_end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::LeaderEpoch;

    type Case<'a> = (&'a [(i32, i64)], i64, (i32, i64), i64);

    fn epochs(starts: &[(i32, i64)]) -> Epochs {
        let mut epochs = Epochs::default();
        for (epoch, start) in starts {
            epochs.assign(LeaderEpoch(*epoch), Offset(*start));
        }
        epochs
    }

    #[test]
    fn the_common_history_is_kept() {
        // Epochs and log end of the follower, what the leader answered, and the end after the
        // truncation.
        let table: [Case; 6] = [
            // The leader's log is shorter in the same epoch.
            (&[(0, 0)], 10, (0, 7), 7),
            // The leader continued the older epoch further than the follower, who wrote a newer
            // one.
            (&[(0, 0), (2, 5)], 8, (0, 9), 5),
            (&[(0, 0), (2, 5)], 8, (0, 3), 3),
            // The leader answers with an epoch that the follower does not have, and the follower's
            // previous epoch ends earlier.
            (&[(0, 0), (3, 4)], 9, (2, 6), 4),
            // A leader that has appended nothing in its epoch has started the epoch at its log end.
            (&[(0, 0), (5, 8)], 8, (0, 8), 8),
            (&[(4, 0)], 6, (1, 0), 0),
        ];
        for (own, log_end, (epoch, end), expected) in table {
            let leaders = EpochEnd {
                epoch: LeaderEpoch(epoch),
                end_offset: Offset(end),
            };
            assert_eq!(
                end_after(&epochs(own), Offset(log_end), leaders),
                Offset(expected),
                "{own:?} {leaders:?}"
            );
        }
    }

    /// However two logs have diverged, repeated fetches and truncations end at their last common
    /// record.
    #[test]
    fn repeated_truncation_ends_at_the_last_common_record() {
        let random = millstream_runtime::SeededRandom::new(7);
        let draw = |bound: u64| millstream_runtime::Random::below(&random, bound);
        for _ in 0..20_000 {
            let common: Vec<i32> = (0..draw(6))
                .scan(0, |epoch, _| Some(step(epoch, draw(3))))
                .collect();
            // No two leaders write in the same epoch: the logs have different epochs after their
            // common part.
            let last = common.last().copied().unwrap_or(0);
            let tail = |odd: i32| -> Vec<i32> {
                (0..draw(5))
                    .scan(last / 2 + 1, |epoch, _| {
                        Some(step(epoch, draw(3)) * 2 + odd)
                    })
                    .collect()
            };
            let mut follower = [common.clone(), tail(0)].concat();
            let leader = [common.clone(), tail(1)].concat();
            for _ in 0..20 {
                let Some(fetched) = follower.last() else {
                    break;
                };
                let own = starts(&follower);
                let theirs = starts(&leader);
                let answer = theirs.end_of(LeaderEpoch(*fetched), end(&leader));
                // The leader has begun its own epoch, which is newer than every epoch in both logs.
                let answer = answer.unwrap_or(EpochEnd {
                    epoch: theirs.latest().unwrap_or(LeaderEpoch(*fetched)),
                    end_offset: end(&leader),
                });
                if answer.epoch == LeaderEpoch(*fetched) && answer.end_offset >= end(&follower) {
                    break;
                }
                let to = end_after(&own, end(&follower), answer);
                follower.truncate(usize::try_from(to.0).unwrap());
            }
            assert!(leader.starts_with(&follower), "{follower:?} {leader:?}");
            assert!(
                follower.len() >= common.len(),
                "{follower:?} {leader:?} lost some of {common:?}"
            );
        }
    }

    fn step(epoch: &mut i32, by: u64) -> i32 {
        *epoch += i32::try_from(by).unwrap();
        *epoch
    }

    fn end(log: &[i32]) -> Offset {
        Offset(i64::try_from(log.len()).unwrap())
    }

    /// Epochs of a log that has one record per element.
    fn starts(log: &[i32]) -> Epochs {
        let mut epochs = Epochs::default();
        for (epoch, at) in log.iter().zip(0..) {
            epochs.assign(LeaderEpoch(*epoch), Offset(at));
        }
        epochs
    }
}
