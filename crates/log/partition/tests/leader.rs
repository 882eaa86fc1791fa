//! The leader's half of replication: acknowledgements, in-sync replicas and wakeups, with followers
//! played by the tests.
use async_trait::async_trait;
use futures::FutureExt;
use millstream_metadata::{
    AlterIsr, BrokerRecord, Command, Image, PartitionChange, PartitionRecord, Record, ReportLogs,
    ReportOffline, TopicRecord,
};
use millstream_partition::{
    AppendOptions, Appended, ChangedPartitions, ClusterPorts, Config, Controller, Deps, Error,
    FetchPosition, Folders, FollowerFetch, FollowerRead, IsrChange, IsrRefused, Layout,
    LeaderSession, Leaders, Origin, PartitionHandle, Partitions,
};
use millstream_record::{Batch, BatchBuilder, Codec};
use millstream_runtime::{Publish, Runtime, SimDisk};
use millstream_telemetry::Metrics;
use millstream_types::{
    BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId,
    TopicPartition,
};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

const ME: BrokerId = BrokerId(1);
const B: BrokerId = BrokerId(2);
const C: BrokerId = BrokerId(3);
const TOPIC: TopicId = TopicId(Uuid::from_u128(0x7001));
const PARTITIONS: i32 = 20;

/// A leader whose controller is the pure decision, and whose followers are the test.
struct Leader {
    partitions: Partitions,
    controller: Arc<TestController>,
}

struct TestController {
    image: watch::Sender<Arc<Image>>,
    /// Number of requests that get no answer.
    silent: Mutex<usize>,
    /// Number of changes in each request.
    requests: Mutex<Vec<usize>>,
}

#[async_trait]
impl Controller for TestController {
    async fn alter_isr(
        &self,
        changes: Vec<IsrChange>,
    ) -> Result<Vec<(TopicPartition, Result<(), IsrRefused>)>, String> {
        self.requests.lock().push(changes.len());
        let command = AlterIsr {
            broker: ME,
            broker_epoch: self.broker_epoch(),
            changes,
        };
        let decision = command.decide(&self.image.borrow().clone()).unwrap();
        self.decide(&decision.records);
        let mut silent = self.silent.lock();
        if *silent > 0 {
            *silent -= 1;
            return Err("no answer".to_owned());
        }
        Ok(decision.answer)
    }

    async fn report_logs(&self, request: ReportLogs) -> Result<bool, String> {
        let decision = request.decide(&self.image.borrow().clone()).unwrap();
        self.decide(&decision.records);
        Ok(decision.answer)
    }

    async fn report_offline(&self, request: ReportOffline) -> Result<(), String> {
        let decision = request.decide(&self.image.borrow().clone()).unwrap();
        self.decide(&decision.records);
        Ok(())
    }

    async fn synced_topics(&self) -> BTreeSet<TopicId> {
        BTreeSet::new()
    }

    async fn store_synced_topics(&self, _: BTreeSet<TopicId>) -> Result<(), String> {
        Ok(())
    }

    fn broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(1)
    }
}

impl TestController {
    fn decide(&self, records: &[Record]) {
        self.image
            .publish_with(|image| Arc::make_mut(image).replay_all(records).unwrap());
    }
}

struct NoLeaders;

#[async_trait]
impl Leaders for NoLeaders {
    async fn connect(&self, leader: BrokerId) -> Result<Box<dyn LeaderSession>, String> {
        Err(format!("broker {leader} is played by the test"))
    }
}

fn registration(broker: BrokerId) -> Record {
    let number = u128::from(broker.0.unsigned_abs());
    Record::RegisterBroker(BrokerRecord {
        broker,
        incarnation: Uuid::from_u128(number),
        directory: DirectoryId(Uuid::from_u128(100 + number)),
        epoch: BrokerEpoch(i64::from(broker.0)),
        listeners: Vec::new(),
        rack: None,
        capacity: millstream_metadata::admission::Capacity::default(),
        fenced: false,
    })
}

fn id(index: i32) -> TopicPartition {
    TopicPartition::new(TOPIC, PartitionIndex(index))
}

impl Leader {
    async fn start(isr: &[BrokerId]) -> Self {
        let mut image = Image::default();
        let topic = Record::Topic(TopicRecord {
            id: TOPIC,
            name: "t".to_owned(),
        });
        let partition = |index| {
            Record::Partition(PartitionRecord {
                topic: TOPIC,
                partition: PartitionIndex(index),
                leader: ME,
                leader_epoch: LeaderEpoch(0),
                partition_epoch: 0,
                replicas: vec![ME, B, C],
                isr: isr.to_vec(),
            })
        };
        let records = [ME, B, C]
            .map(registration)
            .into_iter()
            .chain([topic])
            .chain((0..PARTITIONS).map(partition));
        image.replay_all(&records.collect::<Vec<_>>()).unwrap();
        let (image, watched) = watch::channel(Arc::new(image));
        let controller = Arc::new(TestController {
            image,
            silent: Mutex::default(),
            requests: Mutex::default(),
        });
        let runtime = Runtime::simulated(7, Arc::new(SimDisk::new()));
        let folders = Folders::open(&runtime, &Layout::one(Path::new("data")), Some("boot"))
            .await
            .unwrap();
        let cluster = Some(ClusterPorts {
            controller: controller.clone(),
            leaders: Arc::new(NoLeaders),
        });
        let deps = Deps {
            runtime,
            metrics: Metrics::new(),
            image: watched,
            cold: None,
            cluster,
        };
        Self {
            partitions: Partitions::start(Config::new(ME), folders, deps)
                .await
                .unwrap(),
            controller,
        }
    }

    fn on(&self, index: i32) -> PartitionHandle {
        self.partitions.get(id(index)).unwrap()
    }

    fn isr(&self, index: i32) -> Vec<BrokerId> {
        self.controller
            .image
            .borrow()
            .partition(id(index))
            .unwrap()
            .isr
            .clone()
    }

    async fn append(&self, index: i32, values: &[&str]) -> Result<Appended, Error> {
        self.on(index)
            .append(vec![batch(values)], AppendOptions::new(Origin::Client))
            .await
    }

    /// Fetches as a follower that has everything below `offset`. Returns the number of bytes.
    async fn fetch(&self, index: i32, broker: BrokerId, offset: i64) -> Result<usize, Error> {
        let position = FetchPosition {
            partition: id(index),
            offset: Offset(offset),
            log_start: Offset(0),
            leader_epoch: LeaderEpoch(0),
            copies_tiered: false,
            last_fetched_epoch: if offset == 0 {
                LeaderEpoch::NONE
            } else {
                LeaderEpoch(0)
            },
        };
        let broker_epoch = BrokerEpoch(i64::from(broker.0));
        let fetch = FollowerFetch {
            broker,
            broker_epoch,
            position,
            max_bytes: 1 << 20,
            at_least_one: true,
        };
        match self.on(index).fetch_as_replica(&fetch).await? {
            FollowerRead::Records(read) => Ok(read.len),
            other => panic!("no records: {other:?}"),
        }
    }

    async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let reached = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), reached)
            .await
            .unwrap_or_else(|_| panic!("not reached: {what}"));
    }
}

fn batch(values: &[&str]) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None);
    for value in values {
        builder.push(TimestampMs(1_000), None, Some(value.as_bytes()), []);
    }
    builder.build(Offset(0), LeaderEpoch(0)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn appends_are_acknowledged_when_every_in_sync_replica_has_them() {
    let leader = Leader::start(&[ME, B, C]).await;
    let mut first = Box::pin(leader.append(0, &["a"]));
    let mut second = Box::pin(leader.append(0, &["b", "c"]));
    assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
    assert!(
        leader.fetch(0, B, 0).await.unwrap() > 0,
        "followers read past the high watermark"
    );
    leader.fetch(0, B, 3).await.unwrap();
    assert!(
        (&mut first).now_or_never().is_none(),
        "one replica is missing"
    );
    leader.fetch(0, C, 1).await.unwrap();
    assert_eq!(first.await.unwrap().next_offset, Offset(1));
    assert!((&mut second).now_or_never().is_none());
    leader.fetch(0, C, 3).await.unwrap();
    assert_eq!(second.await.unwrap().next_offset, Offset(3));
}

#[tokio::test(start_paused = true)]
async fn waiting_appends_fail_when_another_broker_leads() {
    let leader = Leader::start(&[ME, B]).await;
    let mut append = Box::pin(leader.append(0, &["a"]));
    assert!((&mut append).now_or_never().is_none());
    let begun = tokio::time::Instant::now();
    leader
        .controller
        .decide(&[Record::PartitionChange(PartitionChange {
            topic: TOPIC,
            partition: PartitionIndex(0),
            partition_epoch: 1,
            leader: Some((B, LeaderEpoch(1))),
            isr: None,
            replicas: None,
        })]);
    let refused = append.await.unwrap_err();
    assert!(
        matches!(
            &refused,
            Error::Replica {
                source: millstream_replica::Error::NotLeader { .. },
                ..
            }
        ),
        "{refused}"
    );
    assert!(
        begun.elapsed() < Duration::from_secs(1),
        "the client must not wait for its timeout"
    );
}

#[tokio::test(start_paused = true)]
async fn changes_of_many_partitions_go_to_the_controller_together() {
    let leader = Leader::start(&[ME]).await;
    *leader.controller.silent.lock() = 2;
    for index in 0..PARTITIONS {
        leader.fetch(index, B, 0).await.unwrap();
    }
    leader
        .until("the follower has joined", || {
            (0..PARTITIONS).all(|index| leader.isr(index) == [ME, B])
        })
        .await;
    // After an unanswered request, the next one shows that the change was made.
    for index in 0..PARTITIONS {
        leader.fetch(index, C, 0).await.unwrap();
    }
    leader
        .until("the other one too", || {
            (0..PARTITIONS).all(|index| leader.isr(index) == [ME, B, C])
        })
        .await;
    let requests = leader.controller.requests.lock().clone();
    assert!(requests.len() <= 6, "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_stops_fetching_leaves_and_appends_go_on() {
    let leader = Leader::start(&[ME, B, C]).await;
    leader.fetch(1, B, 0).await.unwrap();
    leader.fetch(1, C, 0).await.unwrap();
    let append = leader.append(0, &["a"]);
    let fetches = async {
        for _ in 0..100 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let end = leader.on(0).bounds().log_end.0;
            leader.fetch(0, B, end).await.unwrap();
        }
    };
    tokio::select! {
        appended = append => drop(appended.unwrap_err()),
        () = fetches => panic!("the append did not end"),
    }
    leader
        .until("the silent replica has left", || leader.isr(0) == [ME, B])
        .await;
    let bounds = leader.on(0).bounds();
    assert_eq!(
        (bounds.high_watermark, bounds.log_end),
        (Offset(1), Offset(1))
    );
    assert_eq!(
        leader.isr(1),
        [ME, B, C],
        "nobody lags in an idle partition"
    );
}

#[tokio::test(start_paused = true)]
async fn a_follower_joins_when_its_broker_is_unfenced() {
    let leader = Leader::start(&[ME]).await;
    leader.controller.decide(&[Record::FenceBroker {
        broker: B,
        epoch: BrokerEpoch(2),
    }]);
    leader.fetch(0, B, 0).await.unwrap();
    leader.fetch(0, C, 0).await.unwrap();
    leader
        .until("the other one has joined", || leader.isr(0) == [ME, C])
        .await;
    let begun = tokio::time::Instant::now();
    leader.controller.decide(&[Record::UnfenceBroker {
        broker: B,
        epoch: BrokerEpoch(2),
    }]);
    leader
        .until("it has joined without another fetch", || {
            leader.isr(0) == [ME, C, B]
        })
        .await;
    assert!(begun.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn followers_wake_for_records_and_see_every_change() {
    let leader = Leader::start(&[ME, B, C]).await;
    let changes = ChangedPartitions::default();
    (0..PARTITIONS).for_each(|index| leader.on(index).observe(&changes));
    let options = AppendOptions {
        acks: millstream_replica::Acks::Leader,
        ..AppendOptions::new(Origin::Client)
    };
    leader
        .on(7)
        .append(vec![batch(&["a"])], options)
        .await
        .unwrap();
    changes
        .woken()
        .now_or_never()
        .expect("the append ends the wait");
    assert_eq!(changes.take(), [id(7)]);
    leader.fetch(7, B, 1).await.unwrap();
    leader.fetch(7, C, 1).await.unwrap();
    assert!(
        changes.woken().now_or_never().is_none(),
        "the high watermark alone does not"
    );
    assert_eq!(changes.take(), [id(7)]);
}

#[tokio::test(start_paused = true)]
async fn the_lag_of_followers_is_shown() {
    let leader = Leader::start(&[ME, B]).await;
    leader.fetch(0, B, 0).await.unwrap();
    let options = AppendOptions {
        acks: millstream_replica::Acks::Leader,
        ..AppendOptions::new(Origin::Client)
    };
    leader
        .on(0)
        .append(vec![batch(&["a", "b"])], options)
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let shown = |status: &millstream_partition::FollowerStatus| {
        (
            status.broker,
            status.is_in_sync,
            status.lag_records,
            status.lag_bytes,
            status.lag.map(|lag| lag.as_secs()),
        )
    };
    let size = leader.on(0).size();
    let followers: Vec<_> = leader.on(0).followers().iter().map(shown).collect();
    assert_eq!(
        followers,
        [(B, true, 2, size, Some(3)), (C, false, 2, size, None)]
    );
    leader.fetch(0, B, 2).await.unwrap();
    assert_eq!(
        shown(&leader.on(0).followers()[0]),
        (B, true, 0, 0, Some(0))
    );
}
