//! Tests what a start after a kill reads. Records below the recovery point are not read if the
//! recovery point and the index files match the log, and they are checked before they are served.
mod node;
mod preallocation;

use bytes::Bytes;
use millstream_runtime::{Disk, OpenMode, Random, SeededRandom};
use millstream_storage::{ClosedPartition, Error, Log, Pace, Recovery};
use millstream_types::{LeaderEpoch, Offset};
use node::{CHECKPOINT, FIRST, INDEX, KEPT, Node, RECORDS, TIMES, fill};
use std::path::Path;

/// Number of batches below and above the recovery point.
const SYNCED: i64 = 2000;
const AFTER: i64 = 10;
/// Maximum number of bytes read below the recovery point to locate it: headers and the batches
/// since the last index entry.
const BELOW_MAX: u64 = 2048;

#[tokio::test]
async fn nothing_below_the_recovery_point_is_read_after_a_kill() {
    let mut node = Node::new();
    let point = node.fill_and_kill(SYNCED, AFTER).await;
    node.disk.record_reads();
    let log = node.open(Recovery::KILLED).await;
    let reads: Vec<_> = node
        .disk
        .take_reads()
        .into_iter()
        .filter(|(path, _)| path == Path::new(FIRST))
        .map(|(_, range)| range)
        .collect();
    let below: u64 = reads
        .iter()
        .map(|range| range.end.min(point).saturating_sub(range.start))
        .sum();
    assert!(point > 100 * BELOW_MAX, "{point}");
    assert!(below < BELOW_MAX, "{below} of {point} bytes: {reads:?}");
    assert!(
        reads
            .iter()
            .any(|range| range.start <= point && range.end >= node.len(FIRST)),
        "what follows is checked"
    );
    assert_eq!(log.log_end(), Offset((SYNCED + AFTER) * RECORDS));
    assert!(log.has_unchecked());
}

#[tokio::test]
async fn a_power_cut_leaves_nothing_unchecked() {
    let mut node = Node::new();
    let point = node.fill_and_kill(SYNCED, AFTER).await;
    node.disk.crash(|_| 0);
    node.disk.record_reads();
    let log = node.open(Recovery::POWER_LOST).await;
    let reads = node
        .disk
        .take_reads()
        .into_iter()
        .filter(|(path, _)| path == Path::new(FIRST));
    assert!(reads.map(|(_, range)| range.end - range.start).sum::<u64>() >= point);
    assert_eq!(
        (log.log_end(), log.has_unchecked()),
        (Offset(SYNCED * RECORDS), false)
    );
}

/// Readers must get the same results as after a check of every batch with rebuilt indexes.
#[tokio::test]
async fn a_resumed_recovery_equals_a_full_scan() {
    for seed in 0..150 {
        let random = SeededRandom::new(seed);
        let below = |bound| i64::try_from(random.below(bound)).unwrap();
        let mut node = Node::with_interval(i32::try_from(random.below(900)).unwrap());
        let mut recovery = Recovery::CLEAN;
        for _ in 0..6 {
            let log = node.open(recovery).await;
            for _ in 0..1 + below(4) {
                fill(
                    &log,
                    1 + below(40),
                    LeaderEpoch(i32::try_from(below(6)).unwrap()),
                )
                .await;
                match below(4) {
                    0 => drop(
                        log.truncate_to(Offset(below(60) + log.log_end().0 - 60).max(Offset(0)))
                            .await
                            .unwrap(),
                    ),
                    1 => log.flush().await.unwrap(),
                    2 => {
                        log.flush().await.unwrap();
                        log.checkpoint().await.unwrap();
                    }
                    _ => {}
                }
            }
            node.background_ends().await;
            let resumed = node.facts(Recovery::KILLED).await;
            let checked = node.facts(Recovery::POWER_LOST).await;
            assert!(resumed == checked, "seed {seed}: {resumed:?}\n{checked:?}");
            recovery = Recovery::KILLED;
        }
    }
}

#[tokio::test]
async fn a_recovery_point_where_no_batch_ends_is_not_trusted() {
    for (synced, beyond) in [(SYNCED, false), (SYNCED, true), (8, false), (8, true)] {
        // In the middle of a batch, or after the log end offset, as if records were missing there.
        let end = (synced + AFTER) * RECORDS;
        let point = if beyond {
            end + 1000
        } else {
            synced * RECORDS - 1
        };
        let mut node = Node::new();
        node.fill_and_kill(synced, AFTER).await;
        let lines = format!("0\nlog-start-offset 0\nrecovery-point-offset {point}\n");
        let crc = millstream_record::crc32c(&[lines.as_bytes()]);
        node.replace(CHECKPOINT, format!("{lines}crc32c {crc}\n").into())
            .await;
        let log = node.open(Recovery::KILLED).await;
        assert!(!log.has_unchecked(), "{point}");
        assert_eq!(log.log_end(), Offset(if beyond { point } else { end }));
        assert!(log.recovery_point() <= log.log_end());
        assert_eq!(node::served(&log).await.len() as i64, synced + AFTER);
        node.background_ends().await;
        assert!(node.disk.flip(Path::new(FIRST), 500, 1));
        let refused = node
            .try_open(Recovery::KILLED)
            .await
            .map(|log| log.log_end());
        // The recovery point was beyond the log end offset. Lowering it to that offset made it
        // valid again.
        assert!(
            beyond || matches!(refused, Err(Error::Corrupt { .. })),
            "{point}: {refused:?}"
        );
    }
}

#[tokio::test]
async fn an_inconsistent_index_is_rebuilt() {
    for (path, damage) in [INDEX, TIMES]
        .into_iter()
        .flat_map(|path| (0..5).map(move |damage| (path, damage)))
    {
        let mut node = Node::new();
        node.fill_and_kill(SYNCED, AFTER).await;
        let content = node.disk.read(Path::new(path)).await.unwrap();
        let end = content.len();
        match damage {
            0 => node.disk.remove_file(Path::new(path)).await.unwrap(),
            1 => node.replace(path, content.slice(..end - 3)).await,
            2 => node.replace(path, Bytes::from(vec![0; end])).await,
            3 => {
                node.replace(path, [&content[..], &[0xff; 5]].concat().into())
                    .await
            }
            _ => assert!(node.disk.flip(Path::new(path), end - 6, 1)),
        }
        let resumed = node.facts(Recovery::KILLED).await;
        assert!(
            resumed == node.facts(Recovery::POWER_LOST).await,
            "{path} {damage}"
        );
    }
}

#[tokio::test]
async fn missing_epochs_force_a_full_scan() {
    let mut node = Node::new();
    node.fill_and_kill(SYNCED, AFTER).await;
    node.disk
        .remove_file(Path::new("data/t-0/leader-epoch-checkpoint"))
        .await
        .unwrap();
    let log = node.open(Recovery::KILLED).await;
    assert!(!log.has_unchecked());
    assert_eq!(log.epochs().at(Offset(0)), Some(LeaderEpoch(0)));
}

#[tokio::test]
async fn damage_below_the_recovery_point_is_not_served() {
    for byte in [8, 30, 70, 120] {
        for scrubs in [false, true] {
            let mut node = Node::new();
            node.fill_and_kill(SYNCED, AFTER).await;
            let batch = 700;
            let size = node.batch_size();
            assert!(node.disk.flip(Path::new(FIRST), batch * size + byte, 4));
            let log = node.open(Recovery::KILLED).await;
            if scrubs {
                let pace = Pace::new(&node.runtime, node.runtime.tasks.shutdown(), f64::MAX);
                let scrubbed = log.scrub_unchecked(&pace).await.unwrap().unwrap();
                assert_eq!(
                    scrubbed.damages[0].bytes.start,
                    (batch * size) as u64,
                    "byte {byte}"
                );
                assert!(!log.has_unchecked());
            }
            let served = node::served(&log).await;
            let expected: Vec<i64> = (0..(SYNCED + AFTER))
                .map(|number| number * RECORDS)
                .collect();
            let before = &expected[..batch];
            assert_eq!(&served[..batch], before, "byte {byte}");
            assert!(!served.contains(&expected[batch]), "byte {byte}");
            assert!(
                served.ends_with(&expected[expected.len() - usize::try_from(AFTER).unwrap()..]),
                "byte {byte}"
            );
            if byte > 16 {
                assert_eq!(
                    served.len(),
                    expected.len() - 1,
                    "what lies around it is served"
                );
            }
        }
    }
}

#[tokio::test]
async fn a_changed_offset_or_epoch_of_the_last_batch_is_damage() {
    let (base_offset, epoch) = (6, 14);
    for (byte, unsynced, recovery) in [
        (base_offset, 0, Recovery::CLEAN),
        (base_offset, 0, Recovery::KILLED),
        (base_offset, 0, Recovery::POWER_LOST),
        (base_offset, 2, Recovery::KILLED),
        (epoch, 0, Recovery::CLEAN),
        (epoch, 0, Recovery::KILLED),
    ] {
        // The last batch is the first one, has an index entry, or follows one.
        for synced in 1..7 {
            let case = format!("byte {byte}, {synced} + {unsynced} batches, {recovery:?}");
            let mut node = Node::new();
            node.fill_and_kill(synced, unsynced).await;
            let last = synced + unsynced - 1;
            let position = usize::try_from(last).unwrap() * node.batch_size() + byte;
            assert!(node.disk.flip(Path::new(FIRST), position, 1));
            let opened = node.try_open(recovery).await.map(|log| log.log_end());
            assert!(
                matches!(opened, Err(Error::Corrupt { .. })),
                "{case}: {opened:?}"
            );
            let closed = ClosedPartition::open(&node.runtime, Path::new("data/t-0"))
                .await
                .unwrap();
            let damages = closed.damages().await.unwrap();
            let end = Offset((last + 1) * RECORDS);
            assert_eq!(damages.len(), 1, "{case}");
            assert_eq!(damages[0].offsets, Offset(last * RECORDS)..end, "{case}");
            closed.repair(&damages).await.unwrap();
            assert_eq!(node.open(Recovery::KILLED).await.log_end(), end, "{case}");
        }
    }
}

#[tokio::test]
async fn the_producer_checkpoint_matches_the_current_log() {
    let mut node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 5, LeaderEpoch(0)).await;
    log.store_producer_state(Offset(99), Bytes::from_static(b"of another log"))
        .await
        .unwrap();
    assert!(
        node.file(KEPT).is_none(),
        "nothing is kept of what there is not"
    );
    // Without a checkpoint of the log, the producer state would be rebuilt together with the
    // transaction indexes.
    log.flush().await.unwrap();
    log.checkpoint().await.unwrap();
    log.store_producer_state(log.log_end(), Bytes::from_static(b"five"))
        .await
        .unwrap();
    fill(&log, 5, LeaderEpoch(0)).await;
    node.background_ends().await;
    let log = node.open(Recovery::KILLED).await;
    assert_eq!(
        log.take_producer_state(),
        Some((Offset(5 * RECORDS), Bytes::from_static(b"five")))
    );
    assert_eq!(log.take_producer_state(), None, "it is given out once");
    log.truncate_to(Offset(3 * RECORDS)).await.unwrap();
    fill(&log, 9, LeaderEpoch(1)).await;
    node.background_ends().await;
    assert_eq!(
        node.open(Recovery::KILLED).await.take_producer_state(),
        None,
        "it covered truncated records"
    );
}

#[tokio::test]
async fn a_checkpoint_of_records_lost_in_a_power_cut_is_discarded() {
    let node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 5, LeaderEpoch(0)).await;
    log.flush().await.unwrap();
    log.checkpoint().await.unwrap();
    fill(&log, 5, LeaderEpoch(0)).await;
    log.store_producer_state(log.log_end(), Bytes::from_static(b"ten"))
        .await
        .unwrap();
    node.disk.crash(|_| 0);
    let log = node.open(Recovery::POWER_LOST).await;
    assert_eq!(
        (log.log_end(), log.take_producer_state()),
        (Offset(5 * RECORDS), None)
    );
    fill(&log, 9, LeaderEpoch(1)).await;
    log.flush().await.unwrap();
    node.disk.crash(|_| 0);
    let log = node.open(Recovery::POWER_LOST).await;
    assert_eq!(
        (log.log_end(), log.take_producer_state()),
        (Offset(14 * RECORDS), None)
    );
}

#[tokio::test]
async fn grouped_checkpoints_survive_a_power_cut() {
    let node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 5, LeaderEpoch(0)).await;
    let logs = [log];
    Log::flush_all(&logs)
        .await
        .into_iter()
        .for_each(|outcome| outcome.unwrap());
    let kept = (Offset(5 * RECORDS), Bytes::from_static(b"five"));
    Log::checkpoint_all(&logs, vec![Some(kept.clone())])
        .await
        .into_iter()
        .for_each(|outcome| outcome.unwrap());
    node.disk.crash(|_| 0);
    assert_eq!(
        node.open(Recovery::POWER_LOST).await.take_producer_state(),
        Some(kept)
    );
    let file = node
        .disk
        .open(Path::new(KEPT), OpenMode::Append)
        .await
        .unwrap();
    file.append(&[Bytes::from_static(b"x")]).await.unwrap();
    assert_eq!(
        node.open(Recovery::KILLED).await.take_producer_state(),
        None,
        "it is damaged"
    );
}

/// Thousands of partitions must fit into the default limit of open files.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_log_takes_one_open_file() {
    let folder = tempfile::tempdir().unwrap();
    let open = || {
        let links = std::fs::read_dir("/proc/self/fd")
            .unwrap()
            .filter_map(|link| std::fs::read_link(link.ok()?.path()).ok());
        let mut files: Vec<_> = links
            .filter(|path| path.starts_with(folder.path()))
            .collect();
        files.sort();
        files
    };
    let runtime = millstream_runtime::Runtime::real();
    for recovery in [Recovery::CLEAN, Recovery::KILLED] {
        let log = Log::open(
            runtime.clone(),
            crate::fixtures::id_in(folder.path(), 0),
            Default::default(),
            recovery,
        )
        .await
        .unwrap();
        fill(&log, 300, LeaderEpoch(0)).await;
        log.flush().await.unwrap();
        log.checkpoint().await.unwrap();
        assert_eq!(open(), [folder.path().join("t-0/00000000000000000000.log")]);
    }
    assert_eq!(
        open(),
        [] as [std::path::PathBuf; 0],
        "dropped, it takes none"
    );
}
