//! Work that waits for an event. The simulation has no safety tick, so it hangs without the event.

use super::bucket::Bucket;
use super::cluster::{Cluster, Shape, node_id};
use super::faults::{Fault, RECOVERY_SECONDS};
use super::run_script;
use super::scripts::{start, until};
use super::world::{eventually, within};
use millstream_metadata::{Image, visited_entries};
use millstream_task::{State, Topics};
use millstream_types::Offset;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

/// Time after which every task sleeps.
const REST: Duration = Duration::from_secs(12);

#[test]
fn a_new_topic_does_not_visit_the_others() {
    run_script(0..1, async |_| {
        let shape = Shape {
            nodes: 1,
            is_durable: true,
            has_backup: false,
        };
        let cluster = Cluster::start(shape, Bucket::default());
        eventually(async || cluster.is_whole()).await;
        let mut medians = Vec::new();
        for count in [100, 2_000] {
            let mut visits = Vec::new();
            for number in cluster.image().topic_count()..count {
                let before = visited_entries();
                let create = cluster.on_node(1, |router| async move {
                    router
                        .create(&format!("t{number}"), 1, &BTreeMap::new())
                        .await
                });
                create.await.unwrap();
                sleep(Duration::from_millis(1)).await;
                visits.push(visited_entries() - before);
            }
            // Rounds, such as that of retention, fall into some creations.
            let mut last = visits.split_off(visits.len() - 21);
            last.sort_unstable();
            medians.push(last[10]);
        }
        tracing::info!(?medians, "entries visited for a new topic");
        assert!(
            medians[0] > 0 && medians[1] <= 2 * medians[0],
            "{medians:?}"
        );
    });
}

#[test]
fn a_deployment_follows_the_majority_and_the_owners() {
    run_script(0..1, async |_| {
        let (cluster, mut faults) = start().await;
        let delay = json!({"name": "ledger", "spec": {}});
        cluster.post("/v1/delays", delay).await;
        let runs = |host| {
            let tasks = cluster.server(host).parts.clone().map(|(_, tasks)| tasks);
            let all = tasks.map(|tasks| tasks.status()).unwrap_or_default();
            all.iter().any(|status| status.state == State::Running)
        };
        sleep(REST).await;
        let owner = cluster.hosts().find(|host| runs(*host)).unwrap();
        // The image of the owner does not change any more.
        faults.begin(Fault::Isolation, owner).await;
        until("the stop", || !runs(owner)).await;
        until("the failover", || {
            cluster.others(owner).into_iter().any(runs)
        })
        .await;
    });
}

#[test]
fn the_balancers_and_waiting_readers_follow_a_node_that_leaves_and_returns() {
    run_script(0..1, async |_| {
        let (cluster, mut faults) = start().await;
        let topic = cluster.image().topic_named("ledger").unwrap().clone();
        let partition = millstream_router::partitions_of(&topic).next().unwrap();
        let leader = |image: &Image| image.partition(partition).unwrap().leader;
        sleep(REST).await;
        let is_first = |host: &_| node_id(*host) == leader(&cluster.image());
        let first = cluster.hosts().find(is_first).unwrap();
        let reader = cluster.others(first)[0];
        let router = cluster.core(reader).unwrap().router;
        let (sender, mut outcome) = tokio::sync::oneshot::channel();
        let process = cluster.server(reader).process.clone().unwrap();
        process.spawn(async move {
            drop(sender.send(router.readable(partition, Offset::ZERO).await));
        });

        // The second failover comes long after the time limit of the first one.
        for _ in 0..2 {
            cluster.kill(first);
            let notice = eventually(async || {
                let status = cluster.request("GET /v1/cluster", &Value::Null).await?;
                let text = status.to_string();
                text.contains("waiting for node").then_some(()).ok_or(text)
            });
            within(RECOVERY_SECONDS, "the balancer", notice).await;
            faults.recover().await;
            until("the return", || leader(&cluster.image()) == node_id(first)).await;
            sleep(REST).await;
        }
        assert!(outcome.try_recv().is_err());
        let mut producer = super::kafka::Producer::new(cluster, "ledger", 0).await;
        producer.send(None).await;
        let outcome = within(RECOVERY_SECONDS, "the reader", outcome).await;
        assert_eq!(outcome, Ok(Ok(())));
    });
}

#[test]
fn a_topic_with_a_table_gets_a_writer_and_loses_it() {
    run_script(0..1, async |_| {
        let (cluster, _) = start().await;
        sleep(REST).await;
        let has_writer = || cluster.image().deployment("lake", "rows").is_some();
        let configs = BTreeMap::from([("lake.enable".to_owned(), "true".to_owned())]);
        let create = cluster.on_node(1, |router| async move {
            router.create("rows", 1, &configs).await
        });
        let topic = create.await.unwrap();
        until("the writer", has_writer).await;
        let delete = cluster.on_node(1, |router| async move { router.delete(&topic).await });
        delete.await.unwrap();
        until("its deletion", || !has_writer()).await;
    });
}
