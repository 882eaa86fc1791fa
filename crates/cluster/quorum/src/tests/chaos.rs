//! Random kills, restarts and cut connections. Every acknowledged change must survive on all nodes.

use super::network::{Net, kill, settings, start_node};
use super::{run_process, topic};
use crate::{Error, Handle, Service};
use futures::future::join_all;
use millstream_metadata::Image;
use millstream_runtime::{Runtime, SimDisk, Tasks};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const NODES: usize = 3;
const STEPS: u32 = 25;
/// 30 seeds take a minute.
const SEEDS: u64 = 8;

/// A running node, or the disk of a stopped node.
enum Node {
    Running(Handle, Arc<SimDisk>),
    Dead(Arc<SimDisk>),
}

struct Chaos<'a> {
    runtime: &'a Runtime,
    net: Arc<Net>,
    nodes: Vec<Node>,
    acknowledged: BTreeSet<String>,
}

impl Chaos<'_> {
    /// Starts the process of a node. It enters the cluster when it can.
    async fn start(&mut self, index: usize) {
        let Node::Dead(disk) = &self.nodes[index] else {
            return;
        };
        let settings = settings(&self.net, number(index));
        let own = Runtime {
            disk: disk.clone(),
            tasks: Tasks::new(),
            ..self.runtime.clone()
        };
        let handle = Service::open(&own, settings).await.unwrap();
        self.net.connect(number(index), &handle);
        let entering = handle.clone();
        self.runtime.tasks.spawn("enter", async move {
            // The node may be killed before it has entered.
            let _ = entering.register().await;
        });
        self.nodes[index] = Node::Running(handle, disk.clone());
    }

    async fn kill(&mut self, index: usize) {
        let disk = match &self.nodes[index] {
            Node::Running(handle, disk) => kill(&self.net, handle.clone(), disk).await,
            Node::Dead(disk) => disk.clone(),
        };
        self.nodes[index] = Node::Dead(disk);
    }

    /// Asks all running nodes for one change each.
    async fn change(&mut self, step: u32) {
        let asked = self
            .nodes
            .iter()
            .enumerate()
            .filter_map(|(index, node)| match node {
                Node::Running(handle, _) => Some((index, handle.clone())),
                Node::Dead(_) => None,
            });
        let asked = asked.map(|(index, handle)| async move {
            let name = format!("topic-{step}-{index}");
            let id = u128::from(step) * 10 + index as u128;
            match handle
                .ask_within(topic(&name, id), Duration::from_secs(2))
                .await
            {
                Ok(_) => {
                    assert!(
                        handle.image().topic_named(&name).is_some(),
                        "the node does not see its own change"
                    );
                    Some(name)
                }
                // Each name is asked for once, so nobody else can have taken it.
                Err(Error::Refused(millstream_metadata::Error::TopicExists { .. })) => {
                    panic!("{name} was made twice")
                }
                Err(_) => None,
            }
        });
        self.acknowledged
            .extend(join_all(asked).await.into_iter().flatten());
    }

    async fn step(&mut self, step: u32) {
        let random = &*self.runtime.random;
        let index = usize::try_from(random.below(NODES as u64)).unwrap();

        match random.below(6) {
            0 | 1 => self.kill(index).await,
            2 | 3 => self.start(index).await,
            4 => self.net.isolate(number(index)),
            _ => self.net.heal(),
        }
        self.change(step).await;
        self.runtime
            .clock
            .sleep(Duration::from_millis(random.below(2_000)))
            .await;
    }
}

fn number(index: usize) -> i32 {
    i32::try_from(index).unwrap() + 1
}

#[test]
fn acknowledged_changes_survive_kills_and_cut_connections() {
    let mut total = 0;
    for seed in 0..SEEDS {
        let disk = Arc::new(SimDisk::new());
        run_process(seed, &disk, async |runtime| {
            let mut chaos = Chaos {
                runtime: &runtime,
                net: Arc::new(Net::default()),
                nodes: Vec::new(),
                acknowledged: BTreeSet::new(),
            };
            for index in 0..NODES {
                let disk = Arc::new(SimDisk::new());
                let settings = settings(&chaos.net, number(index));
                let handle = start_node(&runtime, &chaos.net, settings, &disk).await;
                chaos.nodes.push(Node::Running(handle, disk));
            }
            for step in 0..STEPS {
                chaos.step(step).await;
            }
            chaos.net.heal();
            for index in 0..NODES {
                chaos.start(index).await;
            }
            let complete = |image: &Image| {
                image.brokers().all(|broker| !broker.fenced)
                    && chaos
                        .acknowledged
                        .iter()
                        .all(|name| image.topic_named(name).is_some())
            };
            for node in &chaos.nodes {
                let Node::Running(handle, _) = node else {
                    panic!("every node was started")
                };
                let mut watch = handle.watch();
                let seen = tokio::time::timeout(
                    Duration::from_secs(60),
                    watch.wait_for(|image| complete(image)),
                )
                .await;
                assert!(
                    seen.is_ok(),
                    "seed {seed}: {:?} {:?}",
                    handle.state(),
                    handle.image().brokers().collect::<Vec<_>>()
                );
            }
            total += chaos.acknowledged.len();
        });
    }
    assert!(total > 100, "only {total} changes were acknowledged");
}
