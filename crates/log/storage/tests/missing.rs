//! Files of a log that were deleted while the node was down: no offset is used twice, and what is
//! missing is reported.
use crate::fixtures::{id, stop_tasks};
use millstream_record::{BatchBuilder, Codec, split};
use millstream_runtime::{Disk, Runtime, SimDisk};
use millstream_storage::{ClosedPartition, Error, Log, Recovery};
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicConfig};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FOLDER: &str = "data/t-0";
/// Records in the log before files are deleted.
const END: i64 = 40;
const RECOVERIES: [Recovery; 3] = [Recovery::CLEAN, Recovery::KILLED, Recovery::POWER_LOST];

struct Node {
    disk: Arc<SimDisk>,
    runtime: Runtime,
}

impl Node {
    /// Creates a log of several segments, ended as `how` says.
    async fn filled(recovery: Recovery) -> Self {
        let disk = Arc::new(SimDisk::new());
        let mut node = Self {
            runtime: Runtime::simulated(1, disk.clone()),
            disk,
        };
        let log = node.open(Recovery::CLEAN).await;
        for _ in 0..END {
            append(&log).await;
        }
        if recovery.clean {
            log.close(None).await.unwrap();
        } else {
            log.flush().await.unwrap();
            log.checkpoint().await.unwrap();
        }
        node.background_ends().await;
        if !recovery.same_boot {
            node.disk.crash(|_| 0);
        }
        assert!(node.bases().len() >= 4, "{:?}", node.bases());
        node
    }

    async fn background_ends(&mut self) {
        stop_tasks(&self.runtime).await;
        self.runtime = Runtime::simulated(1, self.disk.clone());
    }

    async fn open(&self, recovery: Recovery) -> Log {
        self.disk
            .create_dir_durable(Path::new("data"))
            .await
            .unwrap();
        let config = TopicConfig {
            segment_bytes: 1_000,
            ..TopicConfig::default()
        };
        Log::open(self.runtime.clone(), id(), Arc::new(config), recovery)
            .await
            .unwrap()
    }

    /// Files of the folder with their base offsets.
    fn files(&self, suffix: &str) -> Vec<(i64, PathBuf)> {
        let files = self
            .disk
            .files()
            .into_iter()
            .map(|(path, _)| path)
            .filter(|path| path.starts_with(FOLDER));
        let base = |path: &PathBuf| path.file_stem()?.to_str()?.parse().ok();
        let wanted = files
            .filter(|path| suffix.is_empty() || path.extension().is_some_and(|end| end == suffix));
        wanted
            .filter_map(|path| Some((base(&path)?, path)))
            .collect()
    }

    fn bases(&self) -> Vec<i64> {
        self.files("log")
            .into_iter()
            .map(|(base, _)| base)
            .collect()
    }

    /// Deletes segments: only the `.log` files, or all files.
    async fn delete(&self, bases: &[i64], only_logs: bool) {
        for (_, path) in self
            .files(if only_logs { "log" } else { "" })
            .iter()
            .filter(|(base, _)| bases.contains(base))
        {
            self.disk.remove_file(path).await.unwrap();
        }
        self.disk.sync_dir(Path::new(FOLDER)).await.unwrap();
    }
}

async fn append(log: &Log) {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(TimestampMs(1_000), None, Some(&[7; 100]), []);
    log.append(
        &[builder.build(Offset(0), LeaderEpoch(3)).unwrap()],
        LeaderEpoch(3),
    )
    .await
    .unwrap();
}

/// Reads the whole log. Returns the offsets of its records and those of damaged ranges.
async fn read(log: &Log) -> (Vec<i64>, Vec<Range<Offset>>) {
    let mut at = log.log_start();
    let mut read = Vec::new();
    let mut damaged = Vec::new();
    while at < log.log_end() {
        match log.read(at, log.log_end(), 300, true).await {
            Ok(slice) => {
                let batches = split(slice.records.unwrap().read().await.unwrap()).unwrap();
                read.extend(batches.iter().map(|batch| batch.base_offset().0));
                at = slice.next_offset;
            }
            Err(Error::Corrupt {
                offsets: Some(offsets),
                ..
            }) => {
                at = offsets.end;
                damaged.push(offsets);
            }
            Err(error) => panic!("{error}"),
        }
    }
    (read, damaged)
}

#[tokio::test]
async fn a_missing_segment_is_reported_and_its_offsets_are_not_reused() {
    for recovery in RECOVERIES {
        for only_logs in [true, false] {
            let count = Node::filled(recovery).await.bases().len();
            for gone in [
                0..1,
                1..2,
                1..3,
                count - 1..count,
                count - 2..count,
                0..count,
            ] {
                let mut node = Node::filled(recovery).await;
                let mut ends = node.bases();
                ends.push(END);
                let lost = Offset(ends[gone.start])..Offset(ends[gone.end]);
                node.delete(&ends[gone.clone()], only_logs).await;
                for round in 0..2 {
                    let case = format!("{recovery:?} {only_logs} {gone:?} {round}");
                    let log = node
                        .open(if round == 0 {
                            recovery
                        } else {
                            Recovery::KILLED
                        })
                        .await;
                    assert_eq!(log.log_end(), Offset(END + round), "{case}");
                    assert_eq!(log.missing(), std::slice::from_ref(&lost), "{case}");
                    append(&log).await;
                    let (found, damaged) = read(&log).await;
                    let expected: Vec<i64> = (0..=END + round)
                        .filter(|at| !lost.contains(&Offset(*at)))
                        .collect();
                    assert_eq!(found, expected, "{case}");
                    assert_eq!(
                        damaged.is_empty(),
                        gone.start == 0,
                        "{case}: below the log start, reads are out of range"
                    );
                    node.background_ends().await;
                }
            }
        }
    }
}

#[tokio::test]
async fn restored_files_are_read_again() {
    for gone in [0, 1, 3] {
        let mut node = Node::filled(Recovery::CLEAN).await;
        let base = node.bases()[gone];
        let mut kept = Vec::new();
        for (_, path) in node.files("").into_iter().filter(|(at, _)| *at == base) {
            kept.push((path.clone(), node.disk.read(&path).await.unwrap()));
        }
        node.delete(&[base], false).await;
        append(&node.open(Recovery::CLEAN).await).await;
        node.background_ends().await;
        for (path, content) in kept {
            node.disk.write_atomic(&path, content).await.unwrap();
        }
        let log = node.open(Recovery::KILLED).await;
        assert_eq!(
            (log.missing(), read(&log).await),
            (vec![], ((0..=END).collect(), vec![])),
            "segment {gone}"
        );
    }
}

#[tokio::test]
async fn a_follower_truncates_before_missing_records() {
    for gone in [0, 2] {
        let node = Node::filled(Recovery::CLEAN).await;
        let base = node.bases()[gone];
        node.delete(&[base], true).await;
        let log = node.open(Recovery::CLEAN).await;
        assert_eq!(log.truncate_before_missing().await.unwrap(), Offset(base));
        assert_eq!((log.log_end(), log.missing()), (Offset(base), vec![]));
        append(&log).await;
        assert_eq!(read(&log).await, ((0..=base).collect(), vec![]));
    }
}

#[tokio::test]
async fn a_log_continues_after_records_that_its_folder_does_not_show() {
    for is_deleted in [true, false] {
        let mut node = Node::filled(Recovery::CLEAN).await;
        let log = node.open(Recovery::CLEAN).await;
        log.continue_at(Offset(END + 10), is_deleted).await.unwrap();
        append(&log).await;
        let lost = Offset(END)..Offset(END + 10);
        let expected: Vec<i64> = (0..END).chain([END + 10]).collect();
        let missing = if is_deleted { vec![lost] } else { vec![] };
        assert_eq!(
            (log.missing(), read(&log).await),
            (missing.clone(), (expected.clone(), missing.clone()))
        );
        node.background_ends().await;
        let log = node.open(Recovery::KILLED).await;
        assert_eq!(
            (log.missing(), read(&log).await),
            (missing.clone(), (expected, missing))
        );
    }
}

#[tokio::test]
async fn a_closed_segment_that_was_cut_between_batches_is_reported() {
    for (recovery, kept) in RECOVERIES
        .into_iter()
        .flat_map(|recovery| [(recovery, 0), (recovery, 2)])
    {
        let mut node = Node::filled(recovery).await;
        let bases = node.bases();
        let (_, path) = node.files("log").remove(1);
        let content = node.disk.read(&path).await.unwrap();
        let bytes: usize = split(content.clone())
            .unwrap()
            .iter()
            .take(kept)
            .map(millstream_record::Batch::size)
            .sum();
        node.disk
            .write_atomic(&path, content.slice(..bytes))
            .await
            .unwrap();
        let lost = Vec::from_iter(Some(
            Offset(bases[1] + i64::try_from(kept).unwrap())..Offset(bases[2]),
        ));
        let others: Vec<i64> = (0..END)
            .filter(|at| !lost[0].contains(&Offset(*at)))
            .collect();
        for _ in 0..2 {
            let log = node.open(recovery).await;
            assert_eq!(
                (log.missing(), read(&log).await),
                (lost.clone(), (others.clone(), lost.clone())),
                "{recovery:?} {kept}"
            );
            log.close(None).await.unwrap();
            node.background_ends().await;
        }
        let partition = ClosedPartition::open(&node.runtime, Path::new(FOLDER))
            .await
            .unwrap();
        assert_eq!(
            partition
                .repair(&partition.damages().await.unwrap())
                .await
                .unwrap()
                .len(),
            1
        );
        let log = node.open(Recovery::CLEAN).await;
        assert_eq!(
            (log.missing(), read(&log).await),
            (vec![], (others, vec![])),
            "{recovery:?} {kept}"
        );
    }
}

#[tokio::test]
async fn damaged_checkpoints_are_derived_from_the_log() {
    let garbage: [&[u8]; 4] = [b"", b"\xff\x00garbage", b"0\n", &[0; 80]];
    for (recovery, garbage) in RECOVERIES
        .into_iter()
        .flat_map(|recovery| garbage.map(|garbage| (recovery, garbage)))
    {
        for names in [
            &["millstream.checkpoint"][..],
            &["leader-epoch-checkpoint"],
            &["millstream.checkpoint", "leader-epoch-checkpoint"],
        ] {
            let mut node = Node::filled(recovery).await;
            for name in names {
                node.disk
                    .write_atomic(&Path::new(FOLDER).join(name), garbage.to_vec().into())
                    .await
                    .unwrap();
            }
            for _ in 0..2 {
                let log = node.open(recovery).await;
                assert_eq!(
                    (log.missing(), read(&log).await),
                    (vec![], ((0..END).collect(), vec![])),
                    "{recovery:?} {names:?}"
                );
                assert_eq!(log.epochs().text(), "0\n1\n3 0\n");
                log.close(None).await.unwrap();
                node.background_ends().await;
            }
        }
    }
}

#[tokio::test]
async fn a_repair_accepts_missing_records() {
    for (gone, is_restarted) in [(1, false), (1, true), (4, false), (4, true), (0, true)] {
        let mut node = Node::filled(Recovery::CLEAN).await;
        let mut ends = node.bases();
        ends.push(END);
        let lost = Offset(ends[gone])..Offset(ends[gone + 1]);
        node.delete(&[ends[gone]], true).await;
        if is_restarted {
            node.open(Recovery::CLEAN).await.close(None).await.unwrap();
            node.background_ends().await;
        }
        let folder = Path::new(FOLDER);
        let partition = ClosedPartition::open(&node.runtime, folder).await.unwrap();
        let damages = partition.damages().await.unwrap();
        assert_eq!(
            damages
                .iter()
                .map(|damage| &damage.offsets)
                .collect::<Vec<_>>(),
            [&lost]
        );
        assert_eq!(partition.repair(&damages).await.unwrap().len(), 1);
        let partition = ClosedPartition::open(&node.runtime, folder).await.unwrap();
        assert_eq!(partition.damages().await.unwrap(), []);
        let log = node.open(Recovery::CLEAN).await;
        append(&log).await;
        let expected = (0..=END)
            .filter(|at| !lost.contains(&Offset(*at)))
            .collect();
        assert_eq!(
            (log.missing(), read(&log).await),
            (vec![], (expected, vec![])),
            "{gone} {is_restarted}"
        );
    }
}
