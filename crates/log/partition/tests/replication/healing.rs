//! Replicas with changed bytes repair themselves, and lose no record that another replica has.

use super::cluster::{A, B, C, Cluster, T, content, until};
use super::values;
use crate::node::batch;
use millstream_partition::{Error, ReadRequest};
use millstream_record::{BatchBuilder, Codec};
use millstream_replica::Acks;
use millstream_storage::MarkerFile;
use millstream_types::{BrokerId, ErrorKind, LeaderEpoch, Offset, TimestampMs};
use std::path::Path;
use std::time::Duration;

const VALUES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const BATCH_BYTES: usize = 69;
/// Position of the value in a batch.
const VALUE: usize = 67;

/// Returns a cluster with two segments of three batches each.
async fn filled(brokers: &[BrokerId]) -> Cluster {
    let options = [("segment.bytes", "210"), ("min.insync.replicas", "1")];
    let cluster = Cluster::start(brokers, &options).await;
    for value in VALUES {
        cluster.produce(A, &[value]).await;
    }
    // The high watermarks reach the disks.
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster
}

fn damage(cluster: &Cluster, broker: BrokerId, offset: usize, byte: usize) {
    let path = format!("data/t-0/{:020}.log", offset / 3 * 3);
    let position = offset % 3 * BATCH_BYTES + byte;
    assert!(cluster.disk(broker).flip(Path::new(&path), position, 1));
}

async fn read(cluster: &Cluster, broker: BrokerId, offset: i64) -> Result<(), Error> {
    let request = ReadRequest::new(Offset(offset), 1 << 20);
    cluster.on(broker, T).read_batches(request).await.map(drop)
}

/// Waits until every replica is in sync and has these values.
async fn until_healed(cluster: &Cluster, expected: &[&str]) {
    let replicas = cluster.state(T).replicas;
    until("the replicas are intact and in sync", || async {
        for broker in &replicas {
            let partitions = cluster.partitions(*broker);
            if partitions.scrub_now().await > 0 || partitions.problem(T).is_some() {
                return false;
            }
        }
        let state = cluster.state(T);
        state.isr.len() == replicas.len() && state.offline.is_empty()
    })
    .await;
    cluster.equal(T).await;
    assert_eq!(values(&content(&cluster.on(A, T)).await), expected);
}

#[tokio::test(start_paused = true)]
async fn a_reader_waits_for_the_repair_of_the_leader() {
    let cluster = filled(&[A, B, C]).await;
    damage(&cluster, A, 4, VALUE);
    let error = read(&cluster, A, 4).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotLeader, "{error}");
    assert_eq!(error.damaged_offsets(), None, "no reader may skip them");
    until_healed(&cluster, &VALUES).await;
}

#[tokio::test(start_paused = true)]
async fn the_repeated_fetch_of_a_client_leads_to_a_repair() {
    let cluster = filled(&[A, B, C]).await;
    let fetch = || async {
        let request = ReadRequest::new(Offset(4), 1 << 20);
        cluster.on(A, T).read(request).await
    };
    fetch().await.unwrap();
    damage(&cluster, A, 4, VALUE);
    until("a fetch is refused", || async { fetch().await.is_err() }).await;
    until_healed(&cluster, &VALUES).await;
}

#[tokio::test(start_paused = true)]
async fn any_changed_field_of_a_stopped_leader_is_repaired() {
    // Base offset, length, leader epoch, magic, CRC, last offset delta, record count and value.
    let fields = [6, 10, 11, 14, 16, 18, 26, 60, VALUE];
    for (offset, byte) in fields.into_iter().flat_map(|at| [(1, at), (4, at)]) {
        for is_killed in [false, true] {
            eprintln!("offset {offset}, byte {byte}, killed: {is_killed}");
            let mut cluster = filled(&[A, B]).await;
            if is_killed {
                cluster.kill(A).await;
            } else {
                cluster.stop(A).await;
            }
            damage(&cluster, A, offset, byte);
            cluster.run(A).await;
            until_healed(&cluster, &VALUES).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_that_are_damaged_at_different_places_repair_each_other() {
    // Damage in the last batch, or in a header of the last segment, keeps a log from being opened.
    for places in [
        [(1, VALUE), (4, VALUE)],
        [(1, VALUE), (2, 16)],
        [(5, VALUE), (0, VALUE)],
        [(5, VALUE), (3, 16)],
        // Base offset and leader epoch of the last batch.
        [(5, 6), (0, VALUE)],
        [(5, 14), (0, VALUE)],
    ] {
        eprintln!("{places:?}");
        let mut cluster = filled(&[A, B]).await;
        for (broker, (offset, byte)) in [A, B].into_iter().zip(places) {
            cluster.stop(broker).await;
            damage(&cluster, broker, offset, byte);
        }
        cluster.run(A).await;
        cluster.run(B).await;
        until_healed(&cluster, &VALUES).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_leader_hands_over_while_it_gets_no_copy() {
    let cluster = filled(&[A, B, C]).await;
    cluster.cut(A, B);
    cluster.cut(A, C);
    damage(&cluster, A, 1, VALUE);
    read(&cluster, A, 1).await.unwrap_err();
    until("another one leads", || async {
        cluster.on(B, T).bounds().is_leader
    })
    .await;
    read(&cluster, B, 1).await.unwrap();
    cluster.heal();
    until_healed(&cluster, &VALUES).await;
}

#[tokio::test(start_paused = true)]
async fn the_last_in_sync_replica_is_repaired_by_one_that_is_behind() {
    let mut cluster = filled(&[A, B]).await;
    cluster.stop(B).await;
    cluster.elect(A, &[A]).await;
    cluster.produce(A, &["g"]).await;
    damage(&cluster, A, 1, VALUE);
    read(&cluster, A, 1).await.unwrap_err();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let error = read(&cluster, A, 1).await.unwrap_err();
    assert_eq!(error.damaged_offsets(), None, "{error}");
    cluster.run(B).await;
    until_healed(&cluster, &["a", "b", "c", "d", "e", "f", "g"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_makes_its_leader_find_damage() {
    let mut cluster = filled(&[A, B, C]).await;
    cluster.stop(C).await;
    cluster.elect(A, &[A, B]).await;
    cluster.append(A, batch(&["g"]), Acks::All).await.unwrap();
    damage(&cluster, A, 6, VALUE);
    cluster.run(C).await;
    let end = || cluster.on(C, T).bounds().log_end;
    until("the follower has the record", || async {
        end() == Offset(7)
    })
    .await;
    cluster.equal(T).await;
}

#[tokio::test(start_paused = true)]
async fn a_compacted_log_that_differs_from_its_leader_is_copied_again() {
    let options = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "220"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let cluster = Cluster::start(&[A, B], &options).await;
    for value in VALUES {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(TimestampMs(1), Some(&b"k"[..]), Some(value.as_bytes()), []);
        let keyed = builder.build(Offset(0), LeaderEpoch(0)).unwrap();
        cluster.append(A, keyed, Acks::All).await.unwrap();
    }
    cluster.equal(T).await;
    cluster.partitions(A).clean_now().await;
    damage(&cluster, B, 0, VALUE);
    cluster.partitions(B).clean_now().await;
    assert!(cluster.partitions(B).problem(T).is_some());
    until_healed(&cluster, &VALUES[2..]).await;
}

#[tokio::test(start_paused = true)]
async fn a_consent_gives_up_only_records_that_no_replica_has() {
    let mut cluster = filled(&[A, B, C]).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    for broker in [A, B, C] {
        damage(&cluster, broker, 1, VALUE);
    }
    damage(&cluster, B, 4, VALUE);
    until("readers learn of the loss", || async {
        let error = read(&cluster, cluster.state(T).leader, 1)
            .await
            .unwrap_err();
        error.damaged_offsets() == Some(Offset(1)..Offset(2))
    })
    .await;
    cluster.stop(B).await;
    cluster.fence(T, B);
    let folder = Path::new("data/t-0");
    let disk = cluster.disk(B).clone();
    let consent = MarkerFile::LOSS_ACCEPTED;
    consent.write(&*disk, folder).await.unwrap();
    cluster.run(B).await;
    until_healed(&cluster, &["a", "c", "d", "e", "f"]).await;
    assert!(!consent.is_in(&*disk, folder).await.unwrap());
}
