//! Replication between brokers in one process: copies, changes of the leader, transactions,
//! compaction, damage and slow disks.

mod cluster;
mod cold_fetcher;
mod compaction;
mod files;
mod healing;
mod history;
mod links;
mod moves;
mod restarts;
mod stuck_disk;

use crate::node::{UNSYNCED, batch, sequenced};
use cluster::{A, B, C, Cluster, T, U, content, until};
use millstream_partition::{
    AppendOptions, ChangedPartitions, FetchPosition, FollowerFetch, Isolation, Origin, ReadRequest,
};
use millstream_record::{Batch, BatchBuilder, Codec, split};
use millstream_replica::Acks;
use millstream_runtime::{Disk, Fault, Publish};
use millstream_txn::{Marker, Outcome, VerificationRequest, Version};
use millstream_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId,
    TimestampMs, TopicId, TopicPartition,
};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use stuck_disk::StuckDisk;
use tokio::sync::{oneshot, watch};
use uuid::Uuid;

fn values(content: &bytes::Bytes) -> Vec<String> {
    let mut values = Vec::new();
    for batch in split(content.clone()).unwrap() {
        let read = |record: millstream_record::RecordRef<'_>| {
            values.push(String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned());
        };
        batch
            .for_each_record(&millstream_record::Limits::default(), read)
            .unwrap();
    }
    values
}

#[tokio::test(start_paused = true)]
async fn followers_have_all_acknowledged_records() {
    let cluster = Cluster::start(&[A, B, C], &[("segment.bytes", "2000")]).await;
    for number in 0..50 {
        let appended = cluster
            .append(A, batch(&[&number.to_string()]), Acks::All)
            .await
            .unwrap();
        for follower in [B, C] {
            assert!(
                cluster.on(follower, T).bounds().log_end >= appended.next_offset,
                "record {number} on {follower}"
            );
        }
    }
    cluster.equal(T).await;
    assert_eq!(cluster.on(B, T).bounds().high_watermark, Offset(50));
    assert!(cluster.on(B, T).log().segment_count() > 1);
    assert!(!cluster.on(B, T).bounds().is_leader);
}

#[tokio::test(start_paused = true)]
async fn records_that_the_new_leader_does_not_have_are_removed() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    cluster.produce(A, &["both"]).await;
    cluster.cut(B, A);
    for value in ["lost 1", "lost 2"] {
        cluster
            .append(A, batch(&[value]), Acks::Leader)
            .await
            .unwrap();
    }
    cluster.elect(B, &[B]).await;
    cluster
        .append(B, batch(&["new"]), Acks::Leader)
        .await
        .unwrap();
    cluster.heal();
    cluster.equal(T).await;
    assert_eq!(values(&content(&cluster.on(A, T)).await), ["both", "new"]);
    assert_eq!(cluster.on(A, T).epochs(), cluster.on(B, T).epochs());
}

#[tokio::test(start_paused = true)]
async fn leaders_that_appended_nothing_hold_up_no_follower() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    cluster.produce(A, &["first"]).await;
    for leader in [B, A, B, A, B] {
        cluster.elect(leader, &[A, B]).await;
    }
    cluster.produce(B, &["second"]).await;
    cluster.equal(T).await;
}

#[tokio::test(start_paused = true)]
async fn a_late_fetch_makes_the_current_session_name_its_position_again() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    cluster.produce(A, &["copied"]).await;
    let leader = cluster.on(A, T);
    let session = ChangedPartitions::default();
    leader.observe(&session);
    let leader_epoch = LeaderEpoch(0);
    let last_fetched_epoch = LeaderEpoch::NONE;
    let position = FetchPosition {
        partition: T,
        offset: Offset(0),
        log_start: Offset(0),
        leader_epoch,
        last_fetched_epoch,
        copies_tiered: false,
    };
    let late = FollowerFetch {
        broker: B,
        broker_epoch: BrokerEpoch(1),
        position,
        max_bytes: 0,
        at_least_one: false,
    };
    leader.update_follower_position(&late).unwrap();
    assert_eq!(session.take(), [T]);
}

fn transactional(producer: i64, epoch: i16, sequence: i32, value: &str) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None)
        .producer(ProducerId(producer), ProducerEpoch(epoch), sequence)
        .transactional();
    builder.push(
        TimestampMs(1_000),
        Some(value.as_bytes()),
        Some(value.as_bytes()),
        [],
    );
    builder.build(Offset(0), LeaderEpoch(0)).unwrap()
}

/// Writes a record of a transaction that the coordinator has verified.
async fn write(cluster: &Cluster, leader: BrokerId, producer: i64, epoch: i16, value: &str) {
    let replica = cluster.on(leader, T);
    let asked = VerificationRequest {
        producer: ProducerId(producer),
        epoch: ProducerEpoch(epoch),
        first_sequence: 0,
        bumps: true,
    };
    let guard = replica.verify(&asked).unwrap();
    let options = AppendOptions {
        guard,
        ..AppendOptions::new(Origin::Client)
    };
    replica
        .append(vec![transactional(producer, epoch, 0, value)], options)
        .await
        .unwrap();
}

async fn end(cluster: &Cluster, leader: BrokerId, producer: i64, epoch: i16, outcome: Outcome) {
    let marker = Marker {
        producer: ProducerId(producer),
        epoch: ProducerEpoch(epoch),
        coordinator_epoch: 0,
        outcome,
    };
    cluster
        .on(leader, T)
        .end_transaction(&marker, Version::EpochBump)
        .await
        .unwrap();
}

/// Returns the values and the list of aborted transactions that a `read_committed` consumer gets.
async fn committed(cluster: &Cluster, leader: BrokerId) -> (Vec<String>, Vec<(i64, i64)>) {
    let replica = cluster.on(leader, T);
    let (batches, _) = replica.read_committed(Offset(0), 1 << 20).await.unwrap();
    let data: Vec<u8> = batches
        .iter()
        .filter(|batch| !batch.is_control())
        .flat_map(|b| b.bytes().to_vec())
        .collect();
    let request = ReadRequest {
        isolation: Isolation::ReadCommitted,
        ..ReadRequest::new(Offset(0), 1 << 20)
    };
    let aborted = replica.read(request).await.unwrap().aborted;
    (
        values(&data.into()),
        aborted
            .iter()
            .map(|txn| (txn.producer.0, txn.first_offset.0))
            .collect(),
    )
}

#[tokio::test(start_paused = true)]
async fn readers_of_committed_records_get_the_same_after_a_failover() {
    // Markers have the time of the clock, which is far from that of the records.
    let mut cluster = Cluster::start(&[A, B], &[("segment.ms", &i64::MAX.to_string())]).await;
    cluster
        .append(A, sequenced(9, 0, 0, &["idempotent"]), Acks::All)
        .await
        .unwrap();
    write(&cluster, A, 1, 0, "aborted").await;
    write(&cluster, A, 2, 0, "committed").await;
    end(&cluster, A, 1, 1, Outcome::Abort).await;
    end(&cluster, A, 2, 1, Outcome::Commit).await;
    write(&cluster, A, 3, 0, "open").await;
    cluster.equal(T).await;
    let before = committed(&cluster, A).await;
    assert_eq!(
        before,
        (
            vec!["idempotent".to_owned(), "committed".to_owned()],
            vec![(1, 1)]
        )
    );
    assert_eq!(
        cluster.on(A, T).active_producers(),
        cluster.on(B, T).active_producers()
    );
    cluster.kill(A).await;
    cluster.elect(B, &[B]).await;
    assert_eq!(committed(&cluster, B).await, before);
    let retried = cluster
        .append(B, sequenced(9, 0, 0, &["idempotent"]), Acks::Leader)
        .await
        .unwrap();
    assert!(
        retried.duplicate,
        "the new leader knows the last batches of each producer"
    );
    end(&cluster, B, 3, 1, Outcome::Abort).await;
    assert_eq!(committed(&cluster, B).await.1, [(1, 1), (3, 5)]);
    cluster.run(A).await;
    cluster.equal(T).await;
    cluster.elect(A, &[A, B]).await;
    assert_eq!(committed(&cluster, A).await.1, [(1, 1), (3, 5)]);
}

#[tokio::test(start_paused = true)]
async fn producer_state_of_removed_records_is_forgotten() {
    let cluster = Cluster::start(&[A, B], &[("segment.bytes", "300")]).await;
    cluster
        .append(A, sequenced(9, 0, 0, &["kept"]), Acks::All)
        .await
        .unwrap();
    cluster.cut(B, A);
    for sequence in 1..10 {
        cluster
            .append(A, sequenced(9, 0, sequence, &["removed"]), Acks::Leader)
            .await
            .unwrap();
    }
    cluster.elect(B, &[B]).await;
    cluster.heal();
    cluster.equal(T).await;
    cluster.elect(A, &[A, B]).await;
    let next = cluster
        .append(A, sequenced(9, 0, 1, &["again"]), Acks::All)
        .await
        .unwrap();
    assert_eq!((next.base_offset, next.duplicate), (Offset(1), false));
}

#[tokio::test(start_paused = true)]
async fn a_compacted_log_is_copied_with_its_gaps() {
    let options = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "500"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let mut cluster = Cluster::start(&[A, B], &options).await;
    cluster.stop(B).await;
    cluster.elect(A, &[A]).await;
    for number in 0..60i32 {
        let mut builder =
            BatchBuilder::new(Codec::None).producer(ProducerId(9), ProducerEpoch(0), number);
        builder.push(
            TimestampMs(1_000),
            Some(format!("key {}", number % 3).as_bytes()),
            Some(b"value"),
            [],
        );
        cluster
            .append(
                A,
                builder.build(Offset(0), LeaderEpoch(0)).unwrap(),
                Acks::Leader,
            )
            .await
            .unwrap();
    }
    let size = cluster.on(A, T).size();
    cluster.partitions(A).clean_now().await;
    assert!(cluster.on(A, T).size() < size / 2);
    cluster.run(B).await;
    cluster.equal(T).await;
    assert_eq!(cluster.on(B, T).bounds().log_end, Offset(60));
    assert_eq!(
        cluster.on(B, T).active_producers(),
        cluster.on(A, T).active_producers()
    );
}

#[tokio::test(start_paused = true)]
async fn records_that_the_leader_deletes_are_deleted_on_followers() {
    let cluster = Cluster::start(&[A, B], &[("segment.bytes", "300")]).await;
    for _ in 0..20 {
        cluster.produce(A, &["a", "b", "c"]).await;
    }
    assert_eq!(
        cluster.on(A, T).delete_records(Offset(31)).await.unwrap(),
        Offset(31)
    );
    cluster.produce(A, &["wakes the follower"]).await;
    cluster.equal(T).await;
    assert_eq!(cluster.on(B, T).bounds().log_start, Offset(31));
    assert_eq!(
        cluster.on(B, T).log().segment_count(),
        cluster.on(A, T).log().segment_count()
    );
}

#[tokio::test(start_paused = true)]
async fn a_follower_leaves_offloaded_records_to_cold_storage() {
    let cluster = Cluster::start(
        &[A, B],
        &[("segment.bytes", "300"), ("remote.storage.enable", "true")],
    )
    .await;
    for _ in 0..20 {
        cluster.produce(A, &["a", "b", "c"]).await;
    }
    assert!(
        cluster
            .on(A, T)
            .delete_local_before(Offset(31))
            .await
            .unwrap()
            > 0
    );
    cluster.produce(A, &["wakes the follower"]).await;
    let dropped = cluster.on(A, T).bounds().local_start;
    until("the follower knows what its leader dropped", || async {
        cluster.on(B, T).leader_local_start() == dropped
    })
    .await;
    assert_eq!(
        cluster.on(B, T).bounds().local_start,
        Offset(0),
        "its object store may be another one"
    );
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_is_too_far_behind_begins_at_the_leaders_log_start() {
    let mut cluster = Cluster::start(&[A, B], &[("segment.bytes", "300")]).await;
    cluster.produce(A, &["old"]).await;
    cluster.stop(B).await;
    cluster.elect(A, &[A]).await;
    for _ in 0..20 {
        cluster
            .append(A, batch(&["a", "b", "c"]), Acks::Leader)
            .await
            .unwrap();
    }
    // The log start offset is within a batch.
    cluster.on(A, T).delete_records(Offset(42)).await.unwrap();
    cluster.run(B).await;
    cluster.equal(T).await;
    assert_eq!(cluster.on(B, T).bounds().log_start, Offset(42));
}

#[tokio::test(start_paused = true)]
async fn damaged_answers_are_fetched_again() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    *cluster.world().damaged_answers.lock() = 2;
    cluster.produce(A, &["sound"]).await;
    cluster.equal(T).await;
    assert_eq!(*cluster.world().damaged_answers.lock(), 0);
    split(content(&cluster.on(B, T)).await).unwrap()[0]
        .check_crc()
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_broken_disk_of_one_replica_concerns_no_other() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    cluster
        .disk(B)
        .set_fault_in(Path::new("data/u-0"), Some(Fault::WriteError));
    let options = AppendOptions {
        acks: Acks::Leader,
        ..AppendOptions::new(Origin::Client)
    };
    cluster
        .on(A, U)
        .append(vec![batch(&["not copied yet"])], options)
        .await
        .unwrap();
    for _ in 0..20 {
        cluster.produce(A, &["copied"]).await;
    }
    assert_eq!(cluster.on(B, U).bounds().log_end, Offset(0));
    until("the replica is offline", || async {
        cluster.state(U).isr == [A]
    })
    .await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(
        (cluster.state(U).offline, cluster.state(T).isr),
        (vec![B], vec![A, B])
    );
    cluster.disk(B).set_fault_in(Path::new("data/u-0"), None);
    cluster.equal(U).await;
    until("the replica is back", || async {
        cluster.state(U).isr == [A, B]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_returns_without_its_newest_records_does_not_lead() {
    for fault in [Fault::Missing, Fault::WriteError] {
        let cluster = Cluster::start(&[A, B], &[UNSYNCED]).await;
        cluster.produce(A, &["acknowledged"]).await;
        cluster.disk(A).set_fault(Some(fault));
        cluster.partitions(A).reopen_failed_now().await;
        cluster.disk(A).crash(|_| 0);
        cluster.partitions(A).reopen_failed_now().await;
        assert_eq!(cluster.state(T).leader, B);
        cluster.equal(T).await;
        assert_eq!(split(content(&cluster.on(A, T)).await).unwrap().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_moves_all_leaders_until_it_has_ample_room() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    cluster.create(NEW, "single", &[A]);
    cluster.equal(T).await;
    cluster.disk(A).set_fault(Some(Fault::Full));
    until("the other replicas lead", || async {
        [T, U].map(|id| cluster.state(id).isr) == [[B], [B]]
    })
    .await;
    cluster.produce(B, &["served"]).await;
    cluster.disk(A).set_fault(Some(Fault::NearlyFull(1 << 20)));
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(
        (cluster.state(T).isr, cluster.state(NEW).leader),
        (vec![B], A)
    );
    cluster.disk(A).set_fault(None);
    until("the replicas are back", || async {
        [T, U].map(|id| cluster.state(id).isr.len()) == [2, 2]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_follower_resumes() {
    let mut cluster = Cluster::start(&[A, B], &[]).await;
    for round in 0..4 {
        cluster
            .append(A, sequenced(9, 0, round, &["record"]), Acks::All)
            .await
            .unwrap();
        if round % 2 == 0 {
            cluster.kill(B).await
        } else {
            cluster.stop(B).await
        }
        cluster.run(B).await;
    }
    cluster.equal(T).await;
    until("producers are equal", || async {
        cluster.on(A, T).active_producers() == cluster.on(B, T).active_producers()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn deleted_files_of_a_follower_are_copied_again() {
    let mut cluster = Cluster::start(&[A, B], &[("segment.bytes", "300")]).await;
    for _ in 0..20 {
        cluster.produce(A, &["a", "b", "c"]).await;
    }
    let second = cluster.on(B, T).log().segment_bases(Offset(1))[0];
    cluster.stop(B).await;
    cluster
        .disk(B)
        .remove_file(Path::new(&format!("data/t-0/{:020}.log", second.0)))
        .await
        .unwrap();
    cluster
        .disk(B)
        .remove_dir_all(Path::new("data/u-0"))
        .await
        .unwrap();
    cluster.run(B).await;
    cluster.equal(T).await;
    cluster.equal(U).await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_whose_image_is_old_keeps_its_replicas() {
    let mut cluster = Cluster::start(&[A], &[]).await;
    cluster.produce(A, &["kept"]).await;
    cluster.kill(A).await;
    cluster.run_behind(A).await;
    assert_eq!(values(&content(&cluster.on(A, T)).await), ["kept"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_have_an_epoch_in_which_their_broker_led() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    cluster.cut(A, B);
    cluster.cut(B, A);
    let replica = cluster.on(A, T);
    let (done, mut ended) = oneshot::channel();
    cluster.tasks(A).spawn("appends", async move {
        let mut appended = 0;
        while appended < 2_000 {
            let options = AppendOptions {
                acks: Acks::Leader,
                ..AppendOptions::new(Origin::Client)
            };
            // Fails while the other broker leads.
            appended += usize::from(
                replica
                    .append(vec![batch(&["value"])], options)
                    .await
                    .is_ok(),
            );
            tokio::task::yield_now().await;
        }
        done.send(()).unwrap();
    });
    // A leads in the even epochs.
    while ended.try_recv().is_err() {
        for leader in [B, A] {
            cluster.change_leader(T, leader, &[A, B]);
            tokio::task::yield_now().await;
        }
    }
    let epochs: Vec<i32> = split(content(&cluster.on(A, T)).await)
        .unwrap()
        .iter()
        .map(|batch| batch.partition_leader_epoch().0)
        .collect();
    assert!(
        epochs.iter().any(|epoch| *epoch > 0),
        "no append came between two changes of the leader"
    );
    assert_eq!(epochs.iter().find(|epoch| **epoch % 2 != 0), None);
}

const NEW: TopicPartition =
    TopicPartition::new(TopicId(Uuid::from_u128(0x7003)), PartitionIndex(0));

#[tokio::test(start_paused = true)]
async fn a_disk_that_does_not_answer_delays_no_failover() {
    let mut cluster = Cluster::start(&[A, B], &[]).await;
    cluster.stop(B).await;
    let disk = Arc::new(StuckDisk {
        disk: cluster.disk(B).clone(),
        folder: "new-0",
        is_released: watch::Sender::new(false),
    });
    cluster.run_over(B, disk.clone()).await;
    cluster.create(NEW, "new", &[A, B]);
    until("the log is being created", || async {
        disk.is_released.receiver_count() > 0
    })
    .await;
    cluster.elect(B, &[A, B]).await;
    cluster.produce(B, &["served"]).await;
    assert!(cluster.partitions(B).get(NEW).is_err());
    disk.is_released.publish(true);
    cluster.equal(NEW).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_is_deleted_when_it_is_assigned_to_others_only() {
    let cluster = Cluster::start(&[A, B, C], &[]).await;
    cluster.produce(A, &["value"]).await;
    cluster.reassign(T, &[A, C]);
    until("the replica is closed", || async {
        cluster.partitions(B).get(T).is_err()
    })
    .await;
    until("its folder is gone", || async {
        cluster
            .disk(B)
            .files()
            .iter()
            .all(|(path, _)| !path.starts_with("data/t-0"))
    })
    .await;
    cluster.reassign(T, &[A, B, C]);
    until("the replica is back", || async {
        cluster.partitions(B).get(T).is_ok()
    })
    .await;
    cluster.equal(T).await;
}
