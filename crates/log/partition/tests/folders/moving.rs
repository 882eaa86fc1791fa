//! Replicas that move between data folders while they are served.

use super::node::{at, sequenced, set};
use super::*;
use millstream_txn::{Marker, Outcome, VerificationRequest, Version};
use millstream_types::{ProducerEpoch, ProducerId};
use std::cell::Cell;
use std::time::Duration;

/// Small segments, so that the log has several.
const SMALL: &[(&str, &str)] = &[("segment.bytes", "300")];

/// Creates a topic t0 in the folder `data`.
fn one_topic(overrides: &[(&str, &str)]) -> Image {
    let mut image = topics(0);
    add_topic(&mut image, topic(0), "t0", overrides);
    image
}

async fn names(disk: &SimDisk, folder: &str) -> Vec<String> {
    let entries = disk.read_dir(Path::new(folder)).await.unwrap();
    entries
        .into_iter()
        .map(|(name, _)| name)
        .filter(|name| name.starts_with('t'))
        .collect()
}

impl Node {
    fn send(&self, number: u128, folder: &str) {
        self.partitions
            .move_replica(&self.of(number).unwrap(), Path::new(folder));
    }

    /// Target folders of the current moves.
    fn move_targets(&self) -> Vec<String> {
        self.partitions
            .moving()
            .into_iter()
            .map(|moving| moving.folder.display().to_string())
            .collect()
    }

    /// Appends until it succeeds. A client with an old handle fetches the new one.
    async fn retry(&self, number: u128, value: &str) -> Appended {
        loop {
            match self.write(number, value).await {
                Ok(appended) => return appended,
                Err(error) => assert_eq!(error.kind(), ErrorKind::NotLeader, "{error}"),
            }
            tokio::task::yield_now().await;
        }
    }

    /// Waits until all moves and their cleanup are complete.
    pub(super) async fn settled(&self) {
        for _ in 0..600 {
            self.runtime.clock.sleep(Duration::from_millis(100)).await;
            if self.partitions.moving().is_empty() && !self.has_remains().await {
                return;
            }
        }
        let mut all = Vec::new();
        for folder in self.partitions.folders() {
            all.push((
                folder.failure,
                self.runtime.disk.read_dir(&folder.path).await.unwrap(),
            ));
        }
        panic!("{:?} still move: {all:?}", self.move_targets());
    }

    async fn has_remains(&self) -> bool {
        for folder in self
            .partitions
            .folders()
            .into_iter()
            .filter(|folder| folder.failure.is_none())
        {
            let entries = self.runtime.disk.read_dir(&folder.path).await.unwrap();
            if entries
                .iter()
                .any(|(name, _)| name.ends_with("-future") || name.ends_with("-delete"))
            {
                return true;
            }
        }
        false
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_under_writes_keeps_records_and_state() {
    let disk = Arc::new(SimDisk::slow());
    let node = start(&disk, &FOLDERS, one_topic(SMALL)).await;
    let mut written: Vec<String> = (0..40).map(|number| format!("before {number}")).collect();
    for value in &written {
        node.write(0, value).await.unwrap();
    }
    let append = |batch| {
        let handle = node.of(0).unwrap();
        async move {
            handle
                .append(vec![batch], AppendOptions::new(Origin::Client))
                .await
        }
    };
    let first = append(sequenced(5, 0, 0, &["s0"])).await.unwrap();
    append(sequenced(5, 0, 1, &["s1"])).await.unwrap();
    written.extend(["s0".to_owned(), "s1".to_owned()]);
    let before = node.of(0).unwrap();
    node.send(0, "disk3");
    assert_eq!(
        (node.move_targets(), node.folder_of(0).as_str()),
        (vec!["disk3".to_owned()], "data")
    );
    let mut number = 0;
    while !node.move_targets().is_empty() {
        written.push(format!("meanwhile {number}"));
        node.retry(0, &written[written.len() - 1]).await;
        number += 1;
        tokio::task::yield_now().await;
    }
    assert!(number > 3, "{number}");
    node.settled().await;
    assert_eq!(
        (node.folder_of(0).as_str(), node.read(0).await),
        ("disk3", written.clone())
    );
    assert!(matches!(
        before
            .append(vec![batch(&["x"])], AppendOptions::new(Origin::Client))
            .await,
        Err(Error::Closed { .. })
    ));
    let log = node.of(0).unwrap().log().clone();
    assert_eq!(
        log.recovery_report().segments_checked,
        0,
        "nothing was to be recovered"
    );
    assert_eq!(log.epochs(), before.epochs());
    let again = append(sequenced(5, 0, 0, &["s0"])).await.unwrap();
    assert!(
        again.duplicate && again.base_offset == first.base_offset,
        "the producer state moved with the replica"
    );
    assert_eq!(
        (names(&disk, "data").await, names(&disk, "disk3").await),
        (vec![], vec!["t0-0".to_owned()])
    );
    assert_recorded_in_disk3(&disk).await;
    node.stop().await;
    let node = start(&disk, &FOLDERS, one_topic(SMALL)).await;
    assert_eq!(
        (node.folder_of(0).as_str(), node.read(0).await),
        ("disk3", written)
    );
    node.stop().await;
}

async fn assert_recorded_in_disk3(disk: &SimDisk) {
    let record = disk
        .read(Path::new("data/millstream.folders"))
        .await
        .unwrap();
    let meta = disk.read(Path::new("disk3/meta.properties")).await.unwrap();
    let id = FolderIdentity::parse(&meta).unwrap().directory;
    let line = format!("replica {} 0 {id}", topic(0));
    assert!(
        String::from_utf8_lossy(&record).contains(&line),
        "{record:?} has no {line}"
    );
}

#[tokio::test(start_paused = true)]
async fn transactions_go_on_and_aborted_ones_stay_aborted_after_a_move() {
    let disk = Arc::new(SimDisk::new());
    let node = start(&disk, &FOLDERS, one_topic(SMALL)).await;
    let transactional = |sequence, value: &str| {
        let mut builder = millstream_record::BatchBuilder::new(millstream_record::Codec::None)
            .producer(ProducerId(9), ProducerEpoch(0), sequence)
            .transactional();
        builder.push(
            millstream_types::TimestampMs(1),
            None,
            Some(value.as_bytes()),
            [],
        );
        builder
            .build(Offset(0), millstream_types::LeaderEpoch(0))
            .unwrap()
    };
    let marker = |outcome| Marker {
        producer: ProducerId(9),
        epoch: ProducerEpoch(0),
        coordinator_epoch: 0,
        outcome,
    };
    let write = async |sequence, value: &str| {
        let handle = node.of(0).unwrap();
        let producer = ProducerId(9);
        let epoch = ProducerEpoch(0);
        let guard = handle
            .verify(&VerificationRequest {
                producer,
                epoch,
                first_sequence: sequence,
                bumps: false,
            })
            .unwrap();
        let options = AppendOptions {
            guard,
            ..AppendOptions::new(Origin::Client)
        };
        handle
            .append(vec![transactional(sequence, value)], options)
            .await
            .unwrap();
    };
    write(0, "undone").await;
    node.of(0)
        .unwrap()
        .end_transaction(&marker(Outcome::Abort), Version::Classic)
        .await
        .unwrap();
    write(1, "done").await;
    node.send(0, "disk2");
    node.settled().await;
    let handle = node.of(0).unwrap();
    assert_eq!(
        (node.folder_of(0).as_str(), handle.bounds().last_stable),
        ("disk2", Offset(2)),
        "it is open still"
    );
    handle
        .end_transaction(&marker(Outcome::Commit), Version::Classic)
        .await
        .unwrap();
    let (batches, _) = handle.read_committed(Offset(0), 1 << 20).await.unwrap();
    let counts: Vec<i32> = batches.iter().map(|batch| batch.record_count()).collect();
    assert_eq!(
        counts.first(),
        Some(&0),
        "what was aborted is read without its records: {counts:?}"
    );
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_move_can_be_redirected_and_cancelled() {
    let disk = Arc::new(SimDisk::new());
    let node = start(&disk, &FOLDERS, one_topic(&[])).await;
    node.write(0, "a").await.unwrap();
    // The low rate keeps the move in progress for hours.
    node.partitions.set_move_rate(0.001);
    node.send(0, "disk2");
    node.runtime.clock.sleep(Duration::from_secs(1)).await;
    let moving = node.partitions.moving();
    assert_eq!(
        (moving.len(), moving[0].lag, moving[0].replica.id()),
        (1, 1, node.of(0).unwrap().id())
    );
    assert!(names(&disk, "disk2").await[0].ends_with("-future"));
    node.send(0, "disk3");
    assert_eq!(node.move_targets(), ["disk3"]);
    node.send(0, "data");
    assert_eq!(node.move_targets(), [""; 0]);
    node.partitions.set_move_rate(f64::MAX);
    node.runtime.clock.sleep(Duration::from_secs(200)).await;
    node.settled().await;
    assert_eq!(
        (node.folder_of(0).as_str(), node.read(0).await),
        ("data", vec!["a".to_owned()])
    );
    for folder in ["disk3", "disk2"] {
        node.send(0, folder);
    }
    node.settled().await;
    assert_eq!(
        (node.folder_of(0).as_str(), node.read(0).await),
        ("disk2", vec!["a".to_owned()])
    );
    for (folder, expected) in [("data", 0), ("disk2", 1), ("disk3", 0)] {
        assert_eq!(names(&disk, folder).await.len(), expected, "{folder}");
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_is_full_or_fails_leaves_the_replica_where_it_is() {
    for fault in [Fault::Full, Fault::WriteError, Fault::Missing] {
        let disk = Arc::new(SimDisk::new());
        let node = start(&disk, &FOLDERS, one_topic(SMALL)).await;
        for _ in 0..10 {
            node.write(0, "a").await.unwrap();
        }
        disk.set_fault_in(Path::new("disk2"), Some(fault));
        node.send(0, "disk2");
        node.runtime.clock.sleep(Duration::from_secs(1)).await;
        assert_eq!(
            (node.move_targets().len(), node.folder_of(0).as_str()),
            (0, "data"),
            "{fault:?}"
        );
        node.write(0, "a").await.unwrap();
        disk.set_fault_in(Path::new("disk2"), None);
        node.runtime.clock.sleep(Duration::from_secs(10)).await;
        assert_eq!(
            node.folder_of(0),
            "data",
            "{fault:?}: it does not begin again by itself"
        );
        node.send(0, "disk2");
        node.settled().await;
        assert_eq!(
            (node.folder_of(0).as_str(), node.read(0).await.len()),
            ("disk2", 11),
            "{fault:?}"
        );
        node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_move_out_of_a_full_first_folder() {
    let disk = Arc::new(SimDisk::new());
    let node = start(&disk, &FOLDERS, one_topic(SMALL)).await;
    for _ in 0..10 {
        node.write(0, "a").await.unwrap();
    }
    node.partitions.flush_now().await;
    disk.set_fault_in(Path::new("data"), Some(Fault::Full));
    assert!(node.write(0, "b").await.is_err());
    node.send(0, "disk2");
    node.runtime.clock.sleep(Duration::from_secs(1)).await;
    assert_eq!(node.folder_of(0), "disk2");
    node.write(0, "c").await.unwrap();
    let left = names(&disk, "data").await;
    assert!(
        left.len() == 1 && left[0].ends_with("-delete"),
        "it says where the replica went: {left:?}"
    );
    assert_eq!(
        disk.read_dir(&Path::new("data").join(&left[0]))
            .await
            .unwrap()
            .len(),
        1,
        "and takes no room"
    );
    node.kill().await;
    // The replica is also not created again while its target folder is offline.
    disk.set_fault_in(Path::new("data"), None);
    disk.set_fault_in(Path::new("disk2"), Some(Fault::Missing));
    let node = start(&disk, &FOLDERS, one_topic(SMALL)).await;
    assert!(
        matches!(node.of(0), Err(Error::FolderOffline { path, .. }) if path == Path::new("disk2"))
    );
    disk.set_fault_in(Path::new("disk2"), None);
    node.partitions.reopen_failed_now().await;
    assert_eq!(
        (node.folder_of(0).as_str(), node.read(0).await.len()),
        ("disk2", 11)
    );
    assert!(names(&disk, "data").await.is_empty());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn deleting_a_moving_topic_leaves_no_files() {
    let disk = Arc::new(SimDisk::new());
    let node = start(&disk, &FOLDERS, one_topic(&[])).await;
    node.write(0, "a").await.unwrap();
    node.partitions.set_move_rate(100.0);
    node.send(0, "disk2");
    node.runtime.clock.sleep(Duration::from_millis(10)).await;
    assert_eq!(node.move_targets(), ["disk2"]);
    node.decide(&[Record::RemoveTopic { topic: topic(0) }])
        .await;
    assert_eq!(node.move_targets(), [""; 0]);
    node.settled().await;
    for folder in FOLDERS {
        assert!(names(&disk, folder).await.is_empty(), "{folder}");
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_move_preserves_deletion_and_compaction() {
    let disk = Arc::new(SimDisk::new());
    let node = start(&disk, &FOLDERS, one_topic(SMALL)).await;
    for number in 0..30 {
        node.write(0, &number.to_string()).await.unwrap();
    }
    node.partitions.set_move_rate(2_000.0);
    node.send(0, "disk2");
    node.runtime.clock.sleep(Duration::from_millis(500)).await;
    assert!(node.partitions.moving()[0].size > 0);
    node.of(0)
        .unwrap()
        .delete_records(Offset(17))
        .await
        .unwrap();
    node.settled().await;
    let expected: Vec<String> = (17..30).map(|number| number.to_string()).collect();
    let handle = node.of(0).unwrap();
    assert_eq!(
        (node.folder_of(0).as_str(), handle.bounds().log_start),
        ("disk2", Offset(17))
    );
    let found: Vec<String> = values(&handle, 17)
        .await
        .into_iter()
        .map(|(_, value)| value)
        .collect();
    assert_eq!(found, expected);
    assert!(
        handle.log().segment_bases(Offset(0))[0] > Offset(10),
        "what was deleted was not brought back"
    );
    node.decide(&[set(topic(0), "retention.ms", "1")]).await;
    node.write(0, "old").await.unwrap();
    node.of(0)
        .unwrap()
        .append(
            vec![at(i64::MAX / 2, &["new"])],
            AppendOptions::new(Origin::Coordinator),
        )
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_millis(5)).await;
    node.partitions.retain_now().await;
    assert!(
        node.of(0).unwrap().bounds().log_start > Offset(17),
        "it is retained where it is now"
    );
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_move_resumes_after_a_restart() {
    for is_clean in [true, false] {
        let disk = Arc::new(SimDisk::new());
        let node = start(&disk, &FOLDERS, one_topic(SMALL)).await;
        for _ in 0..20 {
            node.write(0, "a").await.unwrap();
        }
        node.partitions.set_move_rate(100.0);
        node.send(0, "disk3");
        node.runtime.clock.sleep(Duration::from_secs(3)).await;
        assert_eq!(node.move_targets(), ["disk3"]);
        if is_clean {
            node.stop().await
        } else {
            node.kill().await
        }
        let node = start(&disk, &FOLDERS, one_topic(SMALL)).await;
        assert_eq!(
            (node.folder_of(0).as_str(), node.move_targets()),
            ("data", vec!["disk3".to_owned()])
        );
        node.settled().await;
        assert_eq!(
            (node.folder_of(0).as_str(), node.read(0).await.len()),
            ("disk3", 20)
        );
        node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_during_a_move_keeps_synced_records() {
    const SYNCED: &[(&str, &str)] = &[("segment.bytes", "300"), ("flush.messages", "1")];
    let disk = Arc::new(SimDisk::slow());
    let node = start(&disk, &FOLDERS, one_topic(SYNCED)).await;
    let written: Vec<String> = (0..30).map(|number| number.to_string()).collect();
    for value in &written[..12] {
        node.write(0, value).await.unwrap();
    }
    node.send(0, "disk2");
    let acknowledged = Cell::new(12);
    let write = async {
        while let Some(value) = written.get(acknowledged.get()) {
            node.retry(0, value).await;
            acknowledged.set(acknowledged.get() + 1);
        }
    };
    let mut left = Vec::new();
    let cut = async {
        while !node.move_targets().is_empty() || node.has_remains().await {
            // The unsynced data is lost completely, in part or not at all.
            for keeps in [0, 1, u64::MAX] {
                left.push((
                    disk.after_power_cut(|most| most.min(keeps)),
                    acknowledged.get(),
                ));
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(write, cut);
    node.stop().await;
    let mut found = BTreeMap::new();
    for (disk, acknowledged) in left {
        let runtime = Runtime::simulated(1, Arc::new(disk));
        let node = Node::laid_out(
            ("next boot", runtime),
            &layout(&FOLDERS),
            one_topic(SYNCED),
            None,
        )
        .await
        .unwrap();
        *found.entry(node.folder_of(0)).or_insert(0) += 1;
        // Restarting a move loses nothing either.
        for _ in 0..2 {
            let read = node.read(0).await;
            assert!(
                read.len() >= acknowledged && written.starts_with(&read),
                "{read:?} of {acknowledged}: {found:?}"
            );
            node.settled().await;
        }
        node.stop().await;
    }
    assert!(found["data"] > 60 && found["disk2"] > 6, "{found:?}");
}
