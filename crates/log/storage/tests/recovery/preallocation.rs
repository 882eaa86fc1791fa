//! The file of a fast-growing log is longer than its records, which must not be visible to readers.

use super::node::{self, FIRST, Node, RECORDS, fill};
use crate::fixtures::id_in;
use millstream_runtime::{Random, Runtime, SeededRandom};
use millstream_storage::{Log, Recovery};
use millstream_types::{LeaderEpoch, Offset, TopicConfig};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

/// Number of batches that make a log fast-growing: more than 256 KiB.
const FAST: i64 = 2_000;

#[tokio::test]
async fn an_idle_log_trims_its_preallocation() {
    let node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, FAST, LeaderEpoch(0)).await;
    assert!(node.len(FIRST) > log.size(), "preallocated");
    log.trim_preallocation().await.unwrap();
    assert!(
        node.len(FIRST) > log.size(),
        "it grew since the previous check"
    );
    log.trim_preallocation().await.unwrap();
    assert_eq!(node.len(FIRST), log.size());
    fill(&log, 1, LeaderEpoch(0)).await;
    assert_eq!(
        (node.len(FIRST), node::served(&log).await.len() as i64),
        (log.size(), FAST + 1),
        "and grows slowly"
    );
}

#[tokio::test]
async fn closing_or_rolling_trims_the_preallocation() {
    let node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, FAST, LeaderEpoch(0)).await;
    let size = log.size();
    log.roll().await.unwrap();
    assert_eq!(node.len(FIRST), size);
    fill(&log, FAST, LeaderEpoch(0)).await;
    log.close(None).await.unwrap();
    let files = node
        .disk
        .files()
        .into_iter()
        .filter(|(path, _)| path.extension().is_some_and(|end| end == "log"));
    assert_eq!(files.map(|(_, len)| len).sum::<u64>(), log.size());
}

/// Uses a real disk, which can allocate space after the end of a file.
#[tokio::test]
async fn space_is_preallocated_during_growth_and_released() {
    let folder = tempfile::tempdir().unwrap();
    let runtime = Runtime::real();
    let id = id_in(folder.path(), 0);
    let file = id.folder().join("00000000000000000000.log");
    let beyond = || {
        std::fs::metadata(&file)
            .map(|file| (file.blocks() * 512).saturating_sub(file.len()))
            .unwrap()
    };
    let log = Log::open(
        runtime.clone(),
        id,
        Arc::new(TopicConfig::default()),
        Recovery::CLEAN,
    )
    .await
    .unwrap();
    fill(&log, 30 * FAST, LeaderEpoch(0)).await;
    assert!(runtime.tasks.stop_and_wait(Duration::from_secs(10)).await);
    let reserved = beyond();
    log.close(None).await.unwrap();
    if millstream_os::IS_PORTABLE {
        return assert!(beyond() < 1 << 16, "{}", beyond());
    }
    // Some file systems cannot preallocate space.
    assert!(
        reserved == 0 || reserved > 1 << 20 && beyond() < 1 << 16,
        "{reserved}, then {}",
        beyond()
    );
}

#[tokio::test]
async fn after_a_kill_zeros_are_no_damage() {
    let mut node = Node::new();
    node.fill_and_kill(FAST, 10).await;
    let before = node.len(FIRST);
    let log = node.open(Recovery::KILLED).await;
    assert_eq!(
        (log.log_end(), &log.recovery_report().problem),
        (Offset((FAST + 10) * RECORDS), &None)
    );
    assert!(node.len(FIRST) == log.size() && log.size() < before);
}

/// After any kind of stop a fast-growing log has all synced records in order and accepts appends.
#[tokio::test]
async fn no_crash_loses_synced_records_or_serves_zeros() {
    let mut cuts = 0;
    for seed in 0..60 {
        let random = SeededRandom::new(seed);
        let below = |bound: u64| i64::try_from(random.below(bound)).unwrap();
        let mut node = Node::new();
        let mut recovery = Recovery::CLEAN;
        let mut synced = 0;
        for _ in 0..4 {
            let log = node.open(recovery).await;
            let offsets = node::served(&log).await;
            assert!(
                offsets.len() as i64 >= synced,
                "seed {seed}: {} of {synced} batches",
                offsets.len()
            );
            assert!(
                offsets
                    .iter()
                    .zip(0..)
                    .all(|(offset, place)| *offset == place * RECORDS),
                "seed {seed}"
            );
            fill(&log, FAST + below(400), LeaderEpoch(0)).await;
            log.flush().await.unwrap();
            synced = log.log_end().0 / RECORDS;
            fill(&log, below(400), LeaderEpoch(0)).await;
            let kept = log.log_end().0 / RECORDS;
            node.background_ends().await;
            if below(2) == 0 {
                node.disk.crash(|most| random.below(most + 1));
                (recovery, cuts) = (Recovery::POWER_LOST, cuts + 1);
            } else {
                (recovery, synced) = (Recovery::KILLED, kept);
            }
        }
    }
    assert!(cuts > 80, "{cuts}");
}
