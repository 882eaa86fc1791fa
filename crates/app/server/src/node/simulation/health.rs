//! Checks of the cluster that no client can make.

use super::cluster::{Cluster, node_id};
use super::world::{self, Host};
use millstream_partition::PartitionHandle;
use millstream_record::{Batch, split};
use millstream_task::State;
use millstream_types::TopicPartition;
use std::collections::BTreeMap;

impl Cluster {
    /// Checks that exactly these nodes are unfenced, and in sync in each partition.
    pub fn is_served_by(&self, hosts: &[Host]) -> Result<(), String> {
        let image = self.image();
        for host in self.hosts() {
            let is_wanted = hosts.contains(&host);
            if image.is_alive(node_id(host)) != is_wanted || is_wanted && self.core(host).is_none()
            {
                return Err(format!(
                    "node {host} is {}",
                    if is_wanted { "not ready" } else { "not fenced" }
                ));
            }
        }
        for topic in image.topics() {
            for (index, partition) in topic.partitions() {
                let is_in_sync = |host: &Host| partition.isr.contains(&node_id(*host));
                if !image.is_alive(partition.leader) || !hosts.iter().all(is_in_sync) {
                    return Err(format!("{}-{index} is {partition:?}", topic.name));
                }
            }
        }
        Ok(())
    }

    /// Returns the only fenced node, if a partition is offline because no other replica is known to
    /// have all its records.
    pub fn missing_last_replica(&self) -> Option<Host> {
        let image = self.image();
        let fenced = Vec::from_iter(self.hosts().filter(|host| !image.is_alive(node_id(*host))));
        let [host] = fenced[..] else { return None };
        let mut partitions = image.topics().flat_map(|topic| topic.partitions());
        let is_last = partitions.any(|(_, it)| it.isr == [node_id(host)] && it.elr.is_empty());
        is_last.then_some(host)
    }

    /// Checks that all nodes are in sync.
    pub fn is_whole(&self) -> Result<(), String> {
        self.is_served_by(&Vec::from_iter(self.hosts()))
    }

    /// Checks that no node waits to become a voter, or has a failed folder or replica.
    pub async fn has_sound_disks(&self) -> Result<(), String> {
        let status = self
            .request("GET /v1/cluster", &serde_json::Value::Null)
            .await?
            .to_string();
        let mut cores = self.hosts().map(|host| self.core(host));
        let is_sound =
            cores.all(|core| core.is_some_and(|it| it.partitions.problems(1).is_empty()));
        (is_sound && !status.contains(r#""voter":false"#))
            .then_some(())
            .ok_or(status)
    }

    pub async fn has_no_problems(&self) -> Result<(), String> {
        let problems = self
            .request("GET /v1/cluster/problems", &serde_json::Value::Null)
            .await?;
        let is_empty = problems.as_array().is_some_and(Vec::is_empty);
        is_empty.then_some(()).ok_or(problems.to_string())
    }

    pub fn log_starts(&self, host: Host, topic: &str) -> Option<BTreeMap<TopicPartition, i64>> {
        let mut replicas = self.core(host)?.partitions.all();
        replicas.retain(|replica| replica.topic() == topic);
        Some(
            replicas
                .iter()
                .map(|it| (it.id(), it.bounds().log_start.0))
                .collect(),
        )
    }

    /// Never returns, but fails the seed if a deployment fails.
    pub async fn watch_deployments(&self) {
        loop {
            world::pause(1_000).await;
            for host in self.hosts() {
                let tasks = self.server(host).parts.clone().map(|(_, tasks)| tasks);
                for status in tasks.iter().flat_map(millstream_task::Host::status) {
                    assert!(
                        status.state != State::Failed,
                        "a deployment failed: {status:?}"
                    );
                }
            }
        }
    }

    /// Checks that the replicas have the same bytes at each committed offset that they still store.
    pub async fn compare_replicas(&self) {
        let mut known = BTreeMap::<(TopicPartition, i64), Batch>::new();
        let cores = self.hosts().filter_map(|host| self.core(host));
        for replica in cores.flat_map(|core| core.partitions.all()) {
            for batch in committed_batches(&replica).await {
                let offset = batch.base_offset().0;
                let first = known.entry((replica.id(), offset)).or_insert(batch.clone());
                assert!(
                    first.bytes() == batch.bytes(),
                    "the replicas of {} differ at offset {offset}",
                    replica.topic()
                );
            }
        }
    }
}

async fn committed_batches(replica: &PartitionHandle) -> Vec<Batch> {
    let mut batches = Vec::new();
    let bounds = replica.bounds();
    let mut from = bounds.local_start.max(bounds.log_start);
    while from < bounds.high_watermark {
        let slice = replica
            .log()
            .read(from, bounds.high_watermark, 1 << 20, true)
            .await
            .unwrap();
        batches.extend(split(slice.records.unwrap().read().await.unwrap()).unwrap());
        from = slice.next_offset;
    }
    batches
}
