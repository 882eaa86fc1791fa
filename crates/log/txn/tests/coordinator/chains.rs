//! Chained commits: their records, and what the next coordinator makes of them.

use super::*;

fn commit(harness: &mut Harness, epoch: i16, indexes: &[i32]) {
    for index in indexes {
        harness.add(me(epoch), &[*index]).unwrap();
    }
    let request = EndRequest {
        id: ID.to_owned(),
        identity: me(epoch),
        outcome: Outcome::Commit,
        version: Version::EpochBump,
        fresh: None,
    };
    let effects = harness.shard.end_chained(&request, WAITER, harness.now);
    assert_eq!(harness.one(effects), Ok(me(epoch + 1)));
    harness.mark();
}

fn chained() -> Harness {
    let mut harness = Harness::at_epoch(0);
    commit(&mut harness, 0, &[0, 1, 2]);
    harness
}

#[test]
fn a_commit_takes_one_record_and_one_for_each_new_partition() {
    let mut harness = chained();
    let before = harness.log.len();
    commit(&mut harness, 1, &[0, 1, 2]);
    assert_eq!(harness.log.len(), before + 1);
    commit(&mut harness, 2, &[3, 1, 2]);
    assert_eq!(harness.log.len(), before + 3);
}

#[test]
fn the_next_coordinator_aborts_in_partitions_that_joined_without_a_record() {
    for joined in [[0, 1], [3, 1]] {
        let mut harness = chained();
        for index in joined {
            harness.add(me(1), &[index]).unwrap();
        }
        harness.reload();
        harness.mark();
        assert_eq!(harness.init(None), concurrent());
        let ending = &harness.endings[0];
        assert_eq!(ending.marker.outcome, Outcome::Abort);
        assert!(ending.partitions.is_superset(&joined.map(partition).into()));
    }
}

#[test]
fn the_producer_repeats_its_commit_and_continues_at_the_next_coordinator() {
    let mut harness = chained();
    harness.reload();
    harness.mark();
    commit(&mut harness, 0, &[]);
    assert_eq!(harness.state(), TransactionState::Ongoing);
    commit(&mut harness, 1, &[0]);
}

#[test]
fn one_record_ends_the_chain_of_an_idle_producer() {
    let mut harness = chained();
    let before = harness.log.len();
    for ms in [10_000, 20_000] {
        let effects = harness.shard.tick(at(ms));
        harness.run(effects);
        assert_eq!(harness.log.len(), before + 1);
    }
    harness.reload();
    assert_eq!(harness.state(), TransactionState::CompleteCommit);
}
