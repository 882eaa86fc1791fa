//! The routine probe of a disk, and file shortages at each call that opens a file.

use crate::node::{batch, values};
use crate::replication::cluster::{A, B, Cluster, T, U, content, until};
use crate::replication::{end, write};
use millstream_partition::PartitionHandle;
use millstream_record::{BatchBuilder, Codec};
use millstream_replica::Acks;
use millstream_runtime::{Clock, Fault, SimClock};
use millstream_txn::Outcome;
use millstream_types::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use std::time::Duration;
use uuid::Uuid;

const ROUND: Duration = Duration::from_secs(3);

#[tokio::test(start_paused = true)]
async fn an_idle_disk_gets_one_block_a_round_and_its_faults_are_found() {
    for fault in [Fault::Full, Fault::WriteError, Fault::Missing] {
        let cluster = Cluster::start(&[A, B], &[]).await;
        tokio::time::sleep(Duration::from_secs(61)).await;
        let before = cluster.disk(B).appended_bytes();
        // No checkpoint is due in these rounds.
        tokio::time::sleep(ROUND * 19).await;
        let written = cluster.disk(B).appended_bytes() - before;
        assert_eq!(written, 19 * (256 << 10) / 64);
        cluster.disk(B).set_fault(Some(fault));
        tokio::time::sleep(ROUND * 2).await;
        assert_eq!(cluster.state(T).offline, [B], "{fault:?}");
        // One block fits, which is not enough to return.
        cluster.disk(B).set_fault(Some(Fault::NearlyFull(8 << 10)));
        tokio::time::sleep(ROUND * 4).await;
        assert_eq!(cluster.state(T).offline, [B], "{fault:?}");
        cluster.disk(B).set_fault(None);
        cluster.equal(T).await;
        until("it is back", || async {
            cluster.state(T).offline.is_empty()
        })
        .await;
    }
}

/// Appends a record until it is acknowledged. Each failure must be retriable.
async fn put(cluster: &Cluster, leader: BrokerId, key: &str, bytes: usize) {
    until("the record is acknowledged", || async {
        let mut builder = BatchBuilder::new(Codec::None);
        let value = format!("{key}:{}", "x".repeat(bytes));
        let now = SimClock::new().now();
        builder.push(now, Some(key.as_bytes()), Some(value.as_bytes()), []);
        let batch = builder.build(Offset(0), LeaderEpoch(0)).unwrap();
        let appended = cluster.append(leader, batch, Acks::All).await;
        let error = appended.err();
        assert!(error.iter().all(|it| it.kind().is_retriable()), "{error:?}");
        error.is_none()
    })
    .await;
}

/// Rolls, syncs, aborts, compacts, truncates, creates a log, and runs the rounds of the folder.
async fn work(cluster: &Cluster, check: impl Fn()) {
    write(cluster, A, 1, 0, "aborted").await;
    end(cluster, A, 1, 1, Outcome::Abort).await;
    for key in ["a", "b", "a", "c", "a", "d"] {
        put(cluster, A, key, 200).await;
        check();
    }
    for node in [A, B] {
        let partitions = cluster.partitions(node);
        partitions.flush_now().await;
        partitions.checkpoint_now().await;
        partitions.clean_now().await;
        partitions.retain_now().await;
        partitions.scrub_now().await;
        check();
        partitions.reopen_failed_now().await;
        check();
    }
    cluster.cut(B, A);
    for _ in 0..3 {
        // It is lost anyway, when the other replica leads.
        let mut builder = BatchBuilder::new(Codec::None);
        let now = SimClock::new().now();
        builder.push(now, Some(b"lost"), Some(&[b'x'; 200]), []);
        let lost = builder.build(Offset(0), LeaderEpoch(0)).unwrap();
        let _ = cluster.append(A, lost, Acks::Leader).await;
        check();
    }
    cluster.elect(B, &[A, B]).await;
    cluster.heal();
    put(cluster, B, "e", 200).await;
    check();
    let new = TopicPartition::new(TopicId(Uuid::from_u128(0x7009)), PartitionIndex(0));
    cluster.create(new, "new", &[A, B]);
    cluster.equal(new).await;
}

/// Fails `count` calls of a node from the call `first` on. Returns false if there are not so many.
async fn survive(node: BrokerId, first: u64, count: u64, flush: &str) -> bool {
    let options = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "600"),
        ("min.cleanable.dirty.ratio", "0"),
        ("flush.messages", flush),
        // The marker has the time of the clock, and must not need a roll.
        ("segment.ms", &i64::MAX.to_string()),
    ];
    let mut cluster = Cluster::start(&[A, B], &options).await;
    let case = format!("node {node}, calls {first}..+{count}, flush.messages={flush}");
    eprintln!("{case}");
    let replicas = [T, U].map(|id| cluster.on(node, id));
    let is_open = |replica: &PartitionHandle| {
        let current = cluster.on(node, replica.log().id().partition);
        std::ptr::eq(current.log().id(), replica.log().id()) && replica.log().failure().is_none()
    };
    let check = || {
        let folder = cluster.partitions(node).folders().remove(0);
        assert_eq!((folder.failure, folder.refusal), (None, None), "{case}");
        assert!(replicas.iter().all(is_open), "{case}");
        assert_eq!(cluster.state(T).offline, [], "{case}");
    };
    cluster.disk(node).fail_opens(first..first + count);
    work(&cluster, check).await;
    check();
    let is_reached = cluster.disk(node).has_reached_failing_opens();
    cluster.disk(node).fail_opens(0..0);
    let before = content(&cluster.on(node, T)).await;
    cluster.kill(node).await;
    cluster.run(node).await;
    assert_eq!(content(&cluster.on(node, T)).await, before, "{case}");
    cluster.elect(node, &[A, B]).await;
    put(&cluster, node, "f", 0).await;
    let values = values(&cluster.on(node, T), 0).await;
    let keys = values.iter().filter_map(|(_, value)| value.split_once(':'));
    let mut keys = Vec::from_iter(keys.map(|(key, _)| key));
    keys.sort_unstable();
    keys.dedup();
    assert_eq!(keys, ["a", "b", "c", "d", "e", "f"], "{case}");
    is_reached
}

#[tokio::test(start_paused = true)]
async fn a_file_shortage_at_any_call_takes_nothing_offline_and_loses_nothing() {
    for (node, count, flush) in [(A, 1, "1"), (A, 20, "1000"), (B, 1, "1000"), (B, 20, "1")] {
        // `MILLSTREAM_SCALE=41` takes every call.
        let step = (41 / millstream_testing::scale()).max(1);
        let mut first = 0;
        while survive(node, first, count, flush).await {
            first += step;
            assert!(first < 10_000, "the work opens files without end");
        }
        assert!(first > 100, "{first}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_roll_that_fails_halfway_leaves_a_log_that_grows_and_recovers() {
    for first in 0..8 {
        let options = [("segment.bytes", "600"), ("retention.ms", "-1")];
        let mut cluster = Cluster::start(&[A], &options).await;
        let large = "x".repeat(300);
        cluster.produce(A, &[&large]).await;
        cluster.disk(A).fail_opens(first..first + 1);
        let _ = cluster.append(A, batch(&[&large]), Acks::All).await;
        cluster.disk(A).fail_opens(0..0);
        cluster.produce(A, &["fits into the old segment"]).await;
        cluster.produce(A, &[&large]).await;
        let before = content(&cluster.on(A, T)).await;
        cluster.kill(A).await;
        cluster.run(A).await;
        assert_eq!(content(&cluster.on(A, T)).await, before, "{first}");
    }
}

#[tokio::test(start_paused = true)]
async fn logs_that_are_synced_together_serve_through_a_long_file_shortage() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    let id =
        |at: u128| TopicPartition::new(TopicId(Uuid::from_u128(0x7100 + at)), PartitionIndex(0));
    for at in 0..20 {
        cluster.create(id(at), &format!("t{at}"), &[A, B]);
        cluster.equal(id(at)).await;
    }
    let options = || millstream_partition::AppendOptions::new(millstream_partition::Origin::Client);
    for round in 0..4 {
        if round == 1 {
            cluster.disk(A).fail_opens(0..u64::MAX);
        }
        for at in 0..20 {
            let replica = cluster.on(A, id(at));
            replica
                .append(vec![batch(&["v"])], options())
                .await
                .unwrap();
        }
        tokio::time::sleep(Duration::from_secs(22)).await;
        assert_eq!(cluster.state(id(0)).isr, [A, B]);
    }
    cluster.disk(A).fail_opens(0..0);
    cluster.partitions(A).flush_now().await;
    assert_eq!(cluster.on(A, id(0)).log().recovery_point(), Offset(4));
}
