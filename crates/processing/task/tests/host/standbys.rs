//! A standby sleeps until its changelog or its role changes.

use crate::harness::{Node, until};
use crate::stateful::{expect, start_on};
use async_trait::async_trait;
use millstream_task::{
    Config, Deployment, DeploymentKey, DeploymentStatus, Error, Host, Owner, OwnerRequest, Owners,
    Ports, ShardCounts, Topics,
};
use millstream_telemetry::Metrics;
use millstream_types::{BrokerId, TopicPartition};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;
use tokio::time::sleep;

const TEN_MINUTES: Duration = Duration::from_secs(600);

/// Node 2 of a cluster in which node 1 owns everything.
#[derive(Default)]
struct SecondNode {
    is_replica: AtomicBool,
    role_checks: AtomicU32,
}

#[async_trait]
impl Owners for SecondNode {
    fn node(&self) -> BrokerId {
        BrokerId(2)
    }

    fn owner(&self, _: &DeploymentKey) -> Option<Owner> {
        let node = BrokerId(1);
        Some(Owner { node, epoch: 1 })
    }

    fn is_replica(&self, _: TopicPartition) -> bool {
        self.role_checks.fetch_add(1, SeqCst);
        self.is_replica.load(SeqCst)
    }

    fn shards(&self, _: &DeploymentKey) -> ShardCounts {
        ShardCounts {
            active: 1,
            known: 1,
        }
    }

    async fn set_shards(&self, _: &Deployment, _: Owner, _: u32) -> Result<(), Error> {
        panic!("a standby owns nothing")
    }

    fn check_membership(&self) -> Result<(), Error> {
        Ok(())
    }

    fn topics(&self, _: &DeploymentKey, _: Owner) -> Arc<dyn Topics> {
        panic!("a standby owns nothing")
    }

    async fn catch_up(&self) {}

    async fn call(&self, _: BrokerId, _: OwnerRequest) -> Result<Vec<DeploymentStatus>, Error> {
        Ok(Vec::new())
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_wakes_only_for_its_changelog_and_its_role() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut node = Node::new();
    node.config.copies = Some(folders[0].path().to_owned());
    let (node, _owner, _) = start_on(node).await;
    let ports = Ports {
        runtime: node.runtime.clone(),
        topics: node.topics.clone(),
        store: node.store.clone(),
        metrics: Metrics::new(),
    };
    let config = Config {
        copies: Some(folders[1].path().to_owned()),
        ..Config::default()
    };
    let standby = Host::new(ports, config);
    let owners = Arc::new(SecondNode::default());
    standby.set_owners(owners.clone());
    standby.start();
    let copies = || folders[1].path().read_dir().unwrap().count();
    node.produce("in", 0, &["a"]).await;
    expect(&node, json!({"a": 1})).await;
    sleep(TEN_MINUTES).await;

    owners.is_replica.store(true, SeqCst);
    standby.check_owners();
    sleep(TEN_MINUTES).await;
    let work = || (owners.role_checks.load(SeqCst), node.topics.reads());
    let before = work();
    sleep(TEN_MINUTES).await;
    assert_eq!((work(), copies()), (before, 0));

    node.produce("in", 0, &["large"]).await;
    until("the standby has a copy", || copies() == 1).await;
    sleep(TEN_MINUTES).await;
    owners.is_replica.store(false, SeqCst);
    standby.check_owners();
    until("the copy is deleted", || copies() == 0).await;
}
