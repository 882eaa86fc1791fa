//! Restarts of brokers whose files were deleted, cut or changed while they were down.

use super::cluster::{A, B, C, Cluster, T, content, until};
use super::values;
use crate::node::batch;
use millstream_partition::{AppendOptions, Origin, ReadRequest};
use millstream_replica::Acks;
use millstream_runtime::{Disk, OpenMode, SimDisk};
use millstream_types::{BrokerId, Offset};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Three segments of two records each.
const VALUES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

#[derive(Clone, Copy, Debug)]
enum Loss {
    Folder,
    Segment(i64),
    LastBatch,
    LastByte,
}

fn segment(base: i64) -> PathBuf {
    format!("data/t-0/{base:020}.log").into()
}

async fn lose(disk: &SimDisk, loss: Loss) {
    let last = disk.open(&segment(4), OpenMode::Append).await.unwrap();
    match loss {
        Loss::Folder => disk.remove_dir_all(Path::new("data/t-0")).await.unwrap(),
        Loss::Segment(base) => disk.remove_file(&segment(base)).await.unwrap(),
        Loss::LastBatch => last.truncate(last.len() / 2).await.unwrap(),
        Loss::LastByte => last.truncate(last.len() - 1).await.unwrap(),
    }
}

async fn filled(brokers: &[BrokerId], min_isr: &str) -> Cluster {
    let cluster = Cluster::start(
        brokers,
        &[("segment.bytes", "150"), ("min.insync.replicas", min_isr)],
    )
    .await;
    for value in VALUES {
        cluster.produce(A, &[value]).await;
    }
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn the_last_in_sync_replica_does_not_lead_without_its_records() {
    let losses = [
        Loss::Folder,
        Loss::Segment(0),
        Loss::Segment(2),
        Loss::Segment(4),
        Loss::LastBatch,
        Loss::LastByte,
    ];
    for (loss, is_killed) in losses
        .into_iter()
        .flat_map(|loss| [(loss, false), (loss, true)])
    {
        let mut cluster = filled(&[A, B, C], "1").await;
        for broker in [C, B, A] {
            if is_killed {
                cluster.kill(broker).await
            } else {
                cluster.stop(broker).await
            }
        }
        lose(cluster.disk(A), loss).await;
        cluster.change_leader(T, A, &[A]);
        for broker in [A, B, C] {
            cluster.run(broker).await;
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        for broker in [A, B, C] {
            assert_eq!(
                values(&content(&cluster.on(broker, T)).await),
                VALUES,
                "{loss:?} {is_killed} {broker}"
            );
        }
        let leader = cluster.leader(T).unwrap();
        assert_eq!(
            cluster
                .append(leader, batch(&["g"]), Acks::All)
                .await
                .unwrap()
                .base_offset,
            Offset(6)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_copied_its_lost_folder_leads_with_all_records() {
    let mut cluster = filled(&[A, B], "1").await;
    cluster.stop(A).await;
    cluster.elect(B, &[B]).await;
    lose(cluster.disk(A), Loss::Folder).await;
    cluster.run(A).await;
    until("the records are back", || async {
        values(&content(&cluster.on(A, T)).await) == VALUES
    })
    .await;
    cluster.elect(A, &[A, B]).await;
    cluster.equal(T).await;
    assert_eq!(values(&content(&cluster.on(B, T)).await), VALUES);
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_shows_committed_records_while_its_followers_are_down() {
    let mut cluster = filled(&[A, B], "2").await;
    cluster.kill(B).await;
    for _ in 0..2 {
        cluster.kill(A).await;
        cluster.change_leader(T, A, &[A]);
        cluster.run(A).await;
        assert_eq!(cluster.on(A, T).bounds().last_stable, Offset(6));
    }
}

#[tokio::test(start_paused = true)]
async fn records_that_changed_while_the_node_was_down_are_counted_and_not_served() {
    for (damaged, is_killed) in [(0, false), (4, false), (0, true)] {
        let mut cluster = filled(&[A], "1").await;
        cluster.partitions(A).flush_now().await;
        cluster.partitions(A).checkpoint_now().await;
        if is_killed {
            cluster.kill(A).await;
        } else {
            cluster.stop(A).await;
        }
        assert!(cluster.disk(A).flip(&segment(damaged), 65, 1));
        cluster.run(A).await;
        let replica = cluster.on(A, T);
        for offset in (0..6).chain(0..6) {
            let refused = replica
                .read(ReadRequest::new(Offset(offset), 1 << 20))
                .await
                .err();
            let expected = (offset == damaged).then_some(Some(Offset(offset)..Offset(offset + 1)));
            assert_eq!(
                refused.map(|error| error.damaged_offsets()),
                expected,
                "{damaged} {is_killed}"
            );
        }
        assert_eq!(replica.log().damage_count(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn records_of_an_earlier_process_are_verified_once() {
    let mut cluster = filled(&[A], "1").await;
    cluster.stop(A).await;
    cluster.run(A).await;
    let mut reads = Vec::new();
    for _ in 0..2 {
        cluster.disk(A).record_reads();
        cluster
            .on(A, T)
            .read(ReadRequest::new(Offset(0), 1 << 20))
            .await
            .unwrap();
        reads.push(
            cluster
                .disk(A)
                .take_reads()
                .iter()
                .filter(|(path, _)| *path == segment(0))
                .count(),
        );
    }
    assert_eq!(reads[0], reads[1] + 1);
}

#[tokio::test(start_paused = true)]
async fn an_append_that_another_leader_replaced_is_not_acknowledged() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    cluster.cut(B, A);
    let options = AppendOptions::new(Origin::Client);
    let mut replaced = cluster
        .on(A, T)
        .begin_append(vec![batch(&["replaced"])], options)
        .unwrap();
    replaced.write();
    cluster.elect(B, &[B]).await;
    cluster.heal();
    cluster.produce(B, &["kept"]).await;
    cluster.equal(T).await;
    cluster.elect(A, &[A, B]).await;
    assert!(replaced.done().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_topic_counts_as_synced_only_while_its_records_are_on_disk() {
    let cluster = filled(&[A, B], "1").await;
    let is_listed = |broker| {
        cluster
            .world()
            .synced_topics
            .lock()
            .get(&broker)
            .is_some_and(|all| all.contains(&T.topic))
    };
    let unsynced = || [A, B].map(|broker| cluster.on(broker, T).log().unflushed_records());
    cluster.configure(T, "flush.ms", Some("60000"));
    until("no broker lists the topic", || async {
        !is_listed(A) && !is_listed(B)
    })
    .await;
    cluster.produce(A, &["before"]).await;
    cluster.configure(T, "flush.messages", Some("1"));
    until("both brokers list the topic", || async {
        is_listed(A) && is_listed(B)
    })
    .await;
    assert_eq!(unsynced(), [0, 0]);
    cluster.produce(A, &["synced"]).await;
    assert_eq!(unsynced(), [0, 0]);
    cluster.configure(T, "flush.messages", None);
    until("no broker lists the topic", || async {
        !is_listed(A) && !is_listed(B)
    })
    .await;
    assert_eq!(cluster.on(B, T).log().config().flush_messages, i64::MAX);
}
