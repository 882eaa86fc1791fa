//! Faults that seeds have found, as scripts, because a seed replays only with the same code.

use super::bucket::Bucket;
use super::cluster::{Cluster, Shape, node_id};
use super::faults::{Fault, Faults, Lasting, RECOVERY_SECONDS};
use super::kafka::{Client, Consumer, Producer, Role, record, text};
use super::run_script;
use super::scenario::{Phase, outlast};
use super::world::{Host, eventually, within};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use millstream_metadata::Partition;
use millstream_types::internal_topics::TRANSACTIONS_TOPIC;
use serde_json::json;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const TOPIC: &str = "ledger";

/// The disk fills before the node registers with even seeds, and before it is unfenced with odd ones.
#[test]
fn a_start_waits_while_the_disk_of_the_controller_is_full() {
    run_script(0..2, async |seed: u64| {
        let (cluster, mut faults) = start().await;
        let controller = cluster.controller();
        let host = cluster.others(controller)[0];
        let epoch = || cluster.image().broker(node_id(host)).unwrap().epoch;
        let before = epoch();
        faults.begin(Fault::Restart, host).await;
        if seed % 2 == 1 {
            until("the registration", || epoch() != before).await;
        }
        faults.begin(Fault::FullDisk, controller).await;
        // The seed fails if the node exits.
        sleep(Duration::from_secs(8)).await;
        faults.recover().await;
    });
}

#[test]
fn a_deposed_leader_sends_an_idempotent_producer_to_its_successor() {
    run_script(0..1, async |_| {
        let (cluster, mut faults) = start().await;
        let mut producer = Producer::new(cluster, TOPIC, 0).await;
        producer.send(None).await;
        let deposed = leader(cluster).unwrap();
        faults.begin(Fault::Isolation, deposed).await;
        let has_successor = || leader(cluster).is_some_and(|host| host != deposed);
        until("the failover", has_successor).await;
        sleep(Duration::from_millis(200)).await;
        for host in [leader(cluster).unwrap(), deposed] {
            producer.connect_to(host).await;
            within(RECOVERY_SECONDS, "a write", producer.send(None)).await;
        }
    });
}

#[test]
fn a_deposed_coordinator_does_not_fence_the_producer_of_its_successor() {
    run_script(0..1, async |_| {
        let (cluster, mut faults) = start().await;
        let mut client = Client::new(cluster, "payer", Role::TransactionCoordinator);
        let mut request = InitProducerIdRequest::default()
            .with_transactional_id(Some(text("payer")))
            .with_transaction_timeout_ms(60_000);
        let mut bump_epoch = async |client: &mut Client| {
            let response = client.call(&request, 4, |it| it.error_code).await.unwrap();
            request.producer_id = response.producer_id;
            request.producer_epoch = response.producer_epoch;
        };
        bump_epoch(&mut client).await;
        let deposed = client.host();
        let coordinator = || {
            let image = cluster.image();
            let topic = image.topic_named(TRANSACTIONS_TOPIC)?;
            let index = millstream_coordinator::partition_of("payer", 2);
            Host::try_from(topic.partition(index)?.leader.0).ok()
        };
        assert_eq!(coordinator(), Some(deposed));
        faults.begin(Fault::Isolation, deposed).await;
        until("the failover", || {
            coordinator().is_some_and(|host| host != deposed)
        })
        .await;
        sleep(Duration::from_millis(200)).await;
        for host in [coordinator().unwrap(), deposed] {
            client.connect_to(host).await;
            within(RECOVERY_SECONDS, "an epoch", bump_epoch(&mut client)).await;
        }
    });
}

/// The follower's log is shorter, so nothing shows that it has all acknowledged records.
#[test]
fn a_partition_waits_for_the_replica_that_had_the_longest_log_at_a_restart() {
    run_script(0..1, async |_| {
        let (cluster, mut faults) = start().await;
        Producer::new(cluster, TOPIC, 0).await.send(None).await;
        let host = leader(cluster).unwrap();
        let others = cluster.others(host);
        cluster.kill(others[0]);
        until("two in-sync replicas", || {
            partition(cluster).is_some_and(|it| it.isr.len() == 2)
        })
        .await;
        cluster.kill(others[1]);
        let mut client = Client::new(cluster, TOPIC, Role::Leader(0));
        let unreplicated = client.produce(ProduceRequest::default().with_acks(1), record(1, None));
        within(RECOVERY_SECONDS, "a write", unreplicated)
            .await
            .unwrap();
        cluster.kill(host);
        cluster.hosts().for_each(|host| cluster.run(host));
        let is_last = |it: Partition| it.isr == [node_id(host)] && it.elr.is_empty();
        until("the comparison", || partition(cluster).is_some_and(is_last)).await;
        cluster.kill(host);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(leader(cluster), None);

        let lasting = Lasting {
            fault: Fault::Kill,
            host,
            is_amid_recovery: true,
        };
        outlast(
            cluster,
            &mut faults,
            Some(lasting),
            &watch::Sender::new(Phase::Faults),
        )
        .await;
        let mut consumer = Consumer::new(cluster, TOPIC, 0);
        within(RECOVERY_SECONDS, "the records", consumer.expect(2)).await;
    });
}

#[test]
fn starting_nodes_replace_a_controller_that_they_cannot_call() {
    run_script(0..1, async |_| {
        let (cluster, mut faults) = start().await;
        let controller = cluster.controller();
        let others = cluster.others(controller);
        others.iter().for_each(|host| cluster.kill(*host));
        faults.begin(Fault::Firewall, controller).await;
        others.iter().for_each(|host| cluster.run(*host));
        let served = eventually(async || cluster.is_served_by(&others));
        within(30, "the failover", served).await;
    });
}

/// Starts three nodes with one topic.
pub async fn start() -> (&'static Cluster, Faults) {
    let shape = Shape {
        nodes: 3,
        is_durable: true,
        has_backup: false,
    };
    let cluster = Cluster::start(shape, Bucket::default());
    within(RECOVERY_SECONDS, "the start", async {
        eventually(async || cluster.is_whole()).await;
        eventually(async || cluster.has_sound_disks().await).await;
        cluster.create_topic(TOPIC, 1, json!({})).await;
    })
    .await;
    (cluster, Faults::draw(cluster))
}

/// Returns within a millisecond after `holds` has become true.
pub async fn until(what: &str, holds: impl Fn() -> bool) {
    within(RECOVERY_SECONDS, what, async {
        while !holds() {
            sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

fn partition(cluster: &Cluster) -> Option<Partition> {
    Some(
        cluster
            .image()
            .topic_named(TOPIC)?
            .partitions()
            .next()?
            .1
            .clone(),
    )
}

fn leader(cluster: &Cluster) -> Option<Host> {
    Host::try_from(partition(cluster)?.leader.0).ok()
}
