//! Links that are broken, slow or flapping. Node 1 is the first controller.

use super::cluster::Cluster;
use super::network::{address, kill, settings, start_node};
use super::{run_process, topic};
use crate::Handle;
use crate::cuts::graph::{Graph, Link, Nodes};
use futures::FutureExt;
use millstream_metadata::{Image, brokers, topics};
use millstream_runtime::SimDisk;
use millstream_testing::{Rng, seeds};
use millstream_types::BrokerId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

type Links = BTreeSet<Link>;

const LOST: Duration = Duration::MAX;
/// The promise is 30 s, of which clients and deployments need a part.
const SETTLED: Duration = Duration::from_secs(22);
/// Time after which a healed link counts as intact, and its node has returned.
const MENDED: Duration = Duration::from_secs(15);

fn link(from: i32, to: i32) -> Link {
    Link {
        from: BrokerId(from),
        to: BrokerId(to),
    }
}

fn both_ways(pairs: &[(i32, i32)]) -> Links {
    pairs
        .iter()
        .flat_map(|(a, b)| [link(*a, *b), link(*b, *a)])
        .collect()
}

/// Returns the links between `count` nodes whose bits are set.
fn links(count: i32, bits: u64) -> Links {
    let all = (1..=count).flat_map(|from| (1..=count).map(move |to| link(from, to)));
    let all = all.filter(|link| link.from != link.to).enumerate();
    all.filter(|(bit, _)| bits >> bit & 1 == 1)
        .map(|(_, link)| link)
        .collect()
}

/// Tries every subset of the nodes.
fn connected_majorities(count: i32, broken: &Links) -> Vec<Nodes> {
    let subset = |bits: u32| -> Nodes {
        (1..=count)
            .filter(|node| bits >> (node - 1) & 1 == 1)
            .map(BrokerId)
            .collect()
    };
    (0..1 << count)
        .map(subset)
        .filter(|set| set.len() * 2 > count as usize)
        .filter(|set| {
            !broken
                .iter()
                .any(|link| set.contains(&link.from) && set.contains(&link.to))
        })
        .collect()
}

fn unfenced(image: &Image) -> Nodes {
    image
        .brokers()
        .filter(|broker| !broker.fenced)
        .map(|broker| broker.id)
        .collect()
}

fn with_cluster(seed: u64, count: i32, test: impl AsyncFnOnce(&Cluster)) {
    run_process(seed, &Arc::new(SimDisk::new()), async |runtime| {
        let mut cluster = Cluster {
            net: Arc::default(),
            nodes: Vec::new(),
        };
        for node in 1..=count {
            let own = settings(&cluster.net, node);
            let disk = Arc::new(SimDisk::new());
            cluster
                .nodes
                .push(start_node(&runtime, &cluster.net, own, &disk).await);
        }
        cluster
            .until_voters(&runtime, &Vec::from_iter(1..=count))
            .await;
        sleep(Duration::from_secs(3) + Rng(seed).millis(1_000)).await;
        test(&cluster).await;
    });
}

impl Cluster {
    /// Delays the calls on exactly these links, and lets `time` pass.
    async fn delay(&self, links: &Links, delay: Duration, time: Duration) {
        let delayed = |link: &Link| ((address(link.from.0), address(link.to.0)), delay);
        *self.net.delays.lock() = links.iter().map(delayed).collect();
        sleep(time).await;
    }

    fn newest(&self) -> &Handle {
        self.nodes
            .iter()
            .max_by_key(|node| node.applied_index())
            .unwrap()
    }

    /// Checks the promise while the cut lasts, and that all nodes return after it.
    async fn check_cut(&self, broken: &Links) {
        self.delay(broken, LOST, SETTLED).await;
        let possible = connected_majorities(self.nodes.len() as i32, broken);
        if !possible.is_empty() {
            let serving = unfenced(&self.newest().image());
            assert!(possible.contains(&serving), "{serving:?} with {broken:?}");
            let is_larger = |set: &Nodes| set.is_superset(&serving) && *set != serving;
            assert!(
                !possible.iter().any(is_larger),
                "{serving:?} with {broken:?}"
            );
            let index = self.newest().applied_index();
            for node in &self.nodes {
                let what = format!("node {} with {broken:?}", node.node_id());
                let is_ready = node.check_majority().is_ok() && node.excluding_link().is_none();
                assert_eq!(is_ready, serving.contains(&node.node_id()), "{what}");
                assert!(
                    node.broken_links().iter().all(|link| broken.contains(link)),
                    "{what}"
                );
                if is_cut_off(node) {
                    assert!(!is_ready, "{what}");
                } else {
                    assert_eq!(node.applied_index(), index, "{what}");
                }
            }
            sleep(MENDED).await;
            assert_eq!(
                self.newest().applied_index(),
                index,
                "no rest with {broken:?}"
            );
        }
        self.delay(&Links::new(), LOST, MENDED).await;
        for node in &self.nodes {
            assert_eq!(
                unfenced(&node.image()).len(),
                self.nodes.len(),
                "{broken:?}"
            );
            assert!(
                node.broken_links().is_empty() && !is_cut_off(node),
                "{broken:?}"
            );
        }
    }
}

fn is_cut_off(node: &Handle) -> bool {
    node.until_cut_off().now_or_never().is_some()
}

#[test]
fn three_nodes_serve_through_every_cut_that_leaves_a_majority() {
    for seed in seeds(64).iter() {
        // An odd factor visits all graphs, and spreads a share of the seeds over them.
        let broken = links(3, (seed * 11 + 1) % 64);
        with_cluster(seed, 3, async |cluster| cluster.check_cut(&broken).await);
    }
}

#[test]
fn five_nodes_serve_through_generated_cuts() {
    for seed in seeds(8).iter() {
        let mut rng = Rng(seed);
        let broken =
            std::iter::repeat_with(|| links(5, rng.next_u64() & (rng.next_u64() | rng.next_u64())))
                .find(|broken| !connected_majorities(5, broken).is_empty())
                .unwrap();
        with_cluster(seed, 5, async |cluster| cluster.check_cut(&broken).await);
    }
}

/// openraft's issue 2080: the old controller reaches only node 2, whose vote 3 and 4 need.
#[test]
fn three_of_five_voters_elect_although_one_hears_the_old_controller() {
    let broken = both_ways(&[(1, 3), (1, 4), (1, 5), (2, 5), (3, 5), (4, 5)]);
    with_cluster(1, 5, async |cluster| {
        cluster.delay(&broken, LOST, Duration::from_secs(8)).await;
        let controller = cluster.nodes[2].controller();
        assert!(
            matches!(controller, Some(BrokerId(2..=4))),
            "{controller:?}"
        );
        cluster.nodes[2].ask(topic("orders", 1)).await.unwrap();
    });
}

#[test]
fn a_controller_that_nobody_reaches_fences_nobody() {
    with_cluster(1, 3, async |cluster| {
        let broken = [link(2, 1), link(3, 1)].into();
        let mut images = cluster.nodes[1].watch();
        let is_wrong =
            |image: &Arc<Image>| [2, 3].iter().any(|node| !image.is_alive(BrokerId(*node)));
        tokio::select! {
            () = cluster.delay(&broken, LOST, SETTLED) => {}
            _ = images.wait_for(is_wrong) => panic!("a healthy node was fenced"),
        }
        assert_eq!(cluster.nodes[1].broken_links(), Vec::from_iter(broken));
    });
}

#[test]
fn a_fenced_node_returns_when_the_other_end_of_its_link_dies() {
    with_cluster(1, 3, async |cluster| {
        cluster.delay(&both_ways(&[(2, 3)]), LOST, SETTLED).await;
        let image = cluster.newest().image();
        let (kept, fenced) = if image.is_alive(BrokerId(2)) {
            (2, 3)
        } else {
            (3, 2)
        };
        assert!(!image.is_alive(BrokerId(fenced)));
        kill(
            &cluster.net,
            cluster.nodes[kept - 1].clone(),
            &SimDisk::new(),
        )
        .await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(
            unfenced(&cluster.newest().image()),
            [1, fenced].map(BrokerId).into()
        );
    });
}

#[test]
fn the_absence_of_one_node_breaks_no_link_and_cuts_off_no_other() {
    for absent in [1, 3] {
        with_cluster(1, 3, async |cluster| {
            cluster.net.isolate(absent);
            tokio::select! {
                () = sleep(SETTLED) => {}
                () = cluster.nodes[1].until_cut_off() => panic!("an election disturbs clients"),
            }
            assert!(is_cut_off(&cluster.nodes[absent as usize - 1]));
            cluster.net.heal();
            for _ in 0..15 {
                sleep(Duration::from_secs(1)).await;
                assert!(
                    cluster
                        .nodes
                        .iter()
                        .all(|node| node.broken_links().is_empty())
                );
            }
            assert_eq!(unfenced(&cluster.newest().image()).len(), 3);
        });
    }
}

/// Heartbeats alone fence no node in these networks.
#[test]
fn slow_and_flapping_links_fence_nobody() {
    for seed in seeds(5).iter() {
        let mut rng = Rng(seed);
        with_cluster(seed, 3, async |cluster| {
            let followers = both_ways(&[(2, 3)]);
            for _ in 0..10 {
                let faults = async {
                    match rng.below(4) {
                        0 => {
                            cluster
                                .delay(&followers, rng.millis(8_000), rng.millis(30_000))
                                .await
                        }
                        1 => cluster.delay(&followers, LOST, rng.millis(8_000)).await,
                        2 => {
                            cluster
                                .delay(&links(3, rng.next_u64()), LOST, rng.millis(300))
                                .await
                        }
                        _ => {
                            cluster
                                .delay(&links(3, 63), rng.millis(200), rng.millis(15_000))
                                .await
                        }
                    }
                    cluster
                        .delay(&Links::new(), LOST, Duration::from_millis(1_500))
                        .await;
                };
                let mut images = cluster.nodes[0].watch();
                tokio::select! {
                    () = faults => {}
                    _ = images.wait_for(|image| unfenced(image).len() < 3) => panic!("a node was fenced"),
                }
            }
        });
    }
}

#[test]
fn a_link_that_breaks_again_and_again_fences_once() {
    with_cluster(1, 3, async |cluster| {
        let index = cluster.newest().applied_index();
        for _ in 0..4 {
            cluster.delay(&both_ways(&[(2, 3)]), LOST, SETTLED).await;
            cluster
                .delay(&Links::new(), LOST, Duration::from_secs(7))
                .await;
        }
        assert_eq!(cluster.newest().applied_index(), index + 1);
    });
}

/// Adds partitions with random replicas, and takes a random node out of their in-sync replicas.
fn with_partitions(image: &Image, count: i32, rng: &mut Rng) -> Image {
    let mut image = image.clone();
    for id in 0..4 {
        let mut request = topic(&format!("t{id}"), id);
        request.layout = topics::Layout::Counts {
            partitions: 1,
            replication_factor: 1 + rng.below(3) as i16,
            draw: rng.next_u64(),
        };
        let records = topics::create(&image, &request).unwrap().records;
        image.replay_all(&records).unwrap();
    }
    let broker = BrokerId(1 + rng.below(count as u64) as i32);
    for want_fence in [true, false] {
        let epoch = image.broker(broker).unwrap().epoch;
        let heartbeat = brokers::Heartbeat {
            broker,
            epoch,
            want_fence,
        };
        let records = brokers::heartbeat(&image, heartbeat).unwrap().records;
        image.replay_all(&records).unwrap();
    }
    image
}

fn with_others_fenced(image: &Image, set: &Nodes) -> Image {
    let mut next = image.clone();
    for broker in image.brokers().filter(|broker| !set.contains(&broker.id)) {
        let records = brokers::fence(&next, broker.id, broker.epoch)
            .unwrap()
            .records;
        next.replay_all(&records).unwrap();
    }
    next
}

/// Counts the partitions with a leader and enough running replicas for writes.
fn served(image: &Image) -> usize {
    let is_served = |topic: &millstream_metadata::Topic| {
        let (_, partition) = topic.partitions().next().unwrap();
        let running = partition
            .replicas
            .iter()
            .filter(|node| image.is_alive(**node));
        partition.leader != BrokerId::NONE && running.count() >= topic.min_isr(partition)
    };
    image.topics().filter(|topic| is_served(topic)).count()
}

#[test]
fn the_serving_set_is_the_best_of_all_subsets_and_stays() {
    for count in [3, 5] {
        with_cluster(1, count, async |cluster| {
            let voters = Vec::from_iter((1..=count).map(BrokerId));
            let mut rng = Rng(1);
            for case in 0..640 {
                let bits = if count == 3 {
                    case
                } else {
                    rng.next_u64() & rng.next_u64()
                };
                let image = with_partitions(&cluster.newest().image(), count, &mut rng);
                let graph = Graph {
                    running: unfenced(&image),
                    broken: links(count, bits),
                };
                let possible = connected_majorities(count, &graph.broken);
                let rank = |set: &Nodes| (set.len(), served(&with_others_fenced(&image, set)));
                let chosen = graph.serving_set(&image, &voters, Some(BrokerId(1)));
                assert_eq!(
                    chosen.as_ref().map(rank),
                    possible.iter().map(rank).max(),
                    "{graph:?}"
                );
                let Some(chosen) = chosen else { continue };
                assert!(possible.contains(&chosen), "{graph:?}");
                let after = with_others_fenced(&image, &chosen);
                for controller in &voters {
                    let again = graph.serving_set(&after, &voters, Some(*controller));
                    assert_eq!(again.as_ref(), Some(&chosen), "{graph:?}");
                }
            }
        });
    }
}
