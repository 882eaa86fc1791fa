//! The contract of the port `Topics`, with real nodes in this process.

use crate::{Node, Settings, Sources};
use futures::FutureExt;
use futures::future::{join_all, select_all};
use millstream_metadata::topics::{Create, Layout};
use millstream_record::{Columns, Limits, split};
use millstream_router::{Router, new_topic_id};
use millstream_task::{CommittedOffset, RecordCount, Topics};
use millstream_types::{BrokerId, ErrorKind, LeaderEpoch, Offset, TimestampMs, TopicPartition};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn topics_behave_the_same_locally_and_remotely() {
    let folder = tempfile::tempdir().unwrap();
    let first = start(&folder.path().join("1"), None).await;
    let second = start(&folder.path().join("2"), Some(&first)).await;
    create(&first.core.router, "__consumer_offsets").await;
    create(&first.core.router, "__transaction_state").await;
    for (name, node) in [("local", &first), ("remote", &second)] {
        let contract = contract(&node.core.router, name);
        tokio::time::timeout(PATIENCE, contract).await.expect(name);
    }
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

async fn start(folder: &Path, member: Option<&Node>) -> Node {
    let mut set = vec![
        format!("data.dir={}", folder.display()),
        "http.listener=127.0.0.1:0".to_owned(),
        "cluster.listener=127.0.0.1:0".to_owned(),
        "postgres.listener=off".to_owned(),
    ];
    set.extend(member.map(|member| format!("cluster.join={}", member.bound.cluster)));
    let sources = Sources {
        set,
        kafka: Some("127.0.0.1:0".to_owned()),
        ..Sources::default()
    };
    let settings = Settings::load(&sources).unwrap();
    Box::pin(Node::start(settings, Arc::new(|_| None)))
        .await
        .unwrap()
}

/// Creates a topic with two partitions that only node 1 has.
async fn create(router: &Router, name: &str) {
    let configs = [
        ("cleanup.policy", "compact,delete"),
        ("retention.ms", "3600000"),
    ];
    let create = Create {
        name: name.to_owned(),
        id: new_topic_id(&router.runtime),
        layout: Layout::Assigned((0..2).map(|index| (index, vec![BrokerId(1)])).collect()),
        configs: configs
            .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
            .into(),
        validate_only: false,
    };
    router.quorum.ask(create).await.unwrap();
}

fn record(time: i64, key: Option<&str>) -> Columns {
    let mut records = Columns::default();
    records.push(time, key.map(str::as_bytes), Some(b"value"), []);
    records
}

async fn contract(router: &Router, name: &str) {
    create(router, name).await;
    let topic = router.topic(name).unwrap();
    let partitions = Vec::from_iter(topic.topic_partitions());
    let now = router.runtime.clock.now().0;
    assert_eq!(router.retention_ms(&topic), Some(3_600_000));
    assert_eq!(router.refusals(name, &record(now, None)).await.len(), 1);
    records_are_read_as_written(router, partitions[0], now).await;
    assert_eq!(router.traffic().await[&1][name][0], 2);
    only_new_records_end_a_wait(router, &partitions, now).await;
    offsets_are_committed_and_deleted(router, &partitions, name).await;
    only_the_newest_producer_commits(router, partitions[1], now).await;

    assert_eq!(router.empty(partitions[0]).await, Ok(Offset(2)));
    assert_eq!(
        router.bounds(partitions[0]).await.unwrap().log_start,
        Offset(2)
    );
    let (waited, deleted) = tokio::join!(
        router.readable(partitions[0], Offset(2)),
        router.delete(&topic)
    );
    deleted.unwrap();
    assert_eq!(waited.unwrap_err().kind, ErrorKind::NotFound);
    concurrent_creators_all_find_the_topic(router, name).await;
}

async fn concurrent_creators_all_find_the_topic(topics: &dyn Topics, name: &str) {
    let outcomes = join_all((0..3).map(|_| async {
        let created = topics.create(name, 1, &BTreeMap::new()).await;
        assert!(topics.topic(name).is_some(), "{created:?}");
        created
    }));
    let errors = outcomes.await.into_iter().filter_map(Result::err);
    let kinds: Vec<_> = errors.map(|error| error.kind).collect();
    assert_eq!(kinds, [ErrorKind::Conflict; 2]);
}

async fn records_are_read_as_written(topics: &dyn Topics, partition: TopicPartition, now: i64) {
    for (offset, key) in [(0, "a"), (1, "b")] {
        let records = record(now + offset, Some(key));
        assert_eq!(topics.append(partition, &records).await, Ok(Offset(offset)));
    }
    let keyless = topics.append(partition, &record(now, None)).await;
    assert_eq!(keyless.unwrap_err().kind, ErrorKind::Invalid);

    let all = Offset(0)..Offset(2);
    assert_eq!(topics.settled_offsets(partition).await, Ok(all.clone()));
    assert_eq!(
        topics.count(partition, all).await,
        Ok(RecordCount::exact(2))
    );
    let found = topics.offset_for_time(partition, TimestampMs(now + 1));
    assert_eq!(found.await, Ok(Some(Offset(1))));
    assert!(topics.compaction(partition).await.unwrap().is_some());

    assert_eq!(keys(topics, partition, 1).await, "a");
    // Together these reads exceed the byte budget of a connection.
    let reads = (0..20).map(|_| keys(topics, partition, usize::MAX));
    assert_eq!(join_all(reads).await, ["ab"; 20]);
    let beyond = topics.read(partition, Offset(3), 1).await;
    assert_eq!(beyond.unwrap_err().kind, ErrorKind::Invalid);
}

async fn keys(topics: &dyn Topics, partition: TopicPartition, max_bytes: usize) -> String {
    let fetched = topics.read(partition, Offset(0), max_bytes).await.unwrap();
    let mut records = Columns::default();
    for batch in fetched
        .batches
        .into_iter()
        .flat_map(|one| split(one).unwrap())
        .filter(|batch| !batch.is_control())
    {
        records
            .append_batch(&batch, Offset(0), &Limits::default())
            .unwrap();
    }
    let keys = (0..records.len()).map(|at| records.keys.get(at).unwrap());
    keys.map(String::from_utf8_lossy).collect()
}

async fn only_new_records_end_a_wait(topics: &dyn Topics, partitions: &[TopicPartition], now: i64) {
    // There are more waits than a connection has calls.
    let mut idle = select_all((2..2000).map(|from| topics.readable(partitions[0], Offset(from))));
    for offset in (0..3).map(Offset) {
        let mut wait = topics.readable(partitions[1], offset);
        let mut unconstrained = tokio::task::unconstrained(&mut idle);
        assert!((&mut unconstrained).now_or_never().is_none());
        assert!((&mut wait).now_or_never().is_none());
        topics
            .append(partitions[1], &record(now, Some("c")))
            .await
            .unwrap();
        wait.await.unwrap();
        assert_eq!(
            topics.readable(partitions[1], offset).now_or_never(),
            Some(Ok(()))
        );
    }
}

async fn offsets_are_committed_and_deleted(
    topics: &dyn Topics,
    partitions: &[TopicPartition],
    group: &str,
) {
    let offset = CommittedOffset {
        partition: partitions[1],
        offset: Offset(1),
        leader_epoch: LeaderEpoch::NONE,
        metadata: String::new(),
    };
    topics.commit(group, &[offset]).await.unwrap();
    let committed = || topics.committed(group, partitions);
    assert_eq!(committed().await.unwrap(), [None, Some(Offset(1))]);
    for _ in 0..2 {
        topics.delete_group(group).await.unwrap();
    }
    assert_eq!(committed().await.unwrap(), [None, None]);
}

async fn only_the_newest_producer_commits(
    topics: &dyn Topics,
    partition: TopicPartition,
    now: i64,
) {
    let before = keys(topics, partition, usize::MAX).await;
    let old = topics.producer("id", PATIENCE).await.unwrap();
    old.append(partition, &record(now, Some("x")))
        .await
        .unwrap();
    let new = topics.producer("id", PATIENCE).await.unwrap();
    let late = old.append(partition, &record(now, Some("x"))).await;
    assert_eq!(late.unwrap_err().kind, ErrorKind::Fenced);
    for key in ["y", "z"] {
        new.append(partition, &record(now, Some(key)))
            .await
            .unwrap();
    }
    assert_eq!(keys(topics, partition, usize::MAX).await, before);
    new.commit("group", &[]).await.unwrap();
    assert_eq!(keys(topics, partition, usize::MAX).await, before + "yz");
}
