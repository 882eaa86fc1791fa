//! Several nodes on a network in memory. The same code runs a cluster, and an isolated controller
//! cannot make decisions.

use super::network::{Net, address, kill, settings, start_node};
use super::{create, read_topics, run_process, topic, topic_names};
use crate::log::state_machine::Progress;
use crate::{Config, Error, Handle, QuorumState};
use millstream_metadata::{Image, brokers, topics};
use millstream_peer::Api;
use millstream_runtime::{Clock, Publish, Runtime, SimDisk};
use millstream_types::{BrokerId, TimestampMs};
use std::sync::Arc;
use std::time::Duration;

pub struct Cluster {
    pub net: Arc<Net>,
    pub nodes: Vec<Handle>,
}

/// A node with data, which two others join.
pub async fn three_nodes(runtime: &Runtime, disks: &[Arc<SimDisk>; 3]) -> Cluster {
    let net = Arc::new(Net::default());
    let mut nodes = Vec::new();
    for (node, disk) in (1..).zip(disks) {
        nodes.push(start_node(runtime, &net, settings(&net, node), disk).await);
    }
    let cluster = Cluster { net, nodes };
    cluster.until_voters(runtime, &[1, 2, 3]).await;
    cluster
}

impl Cluster {
    /// Waits until one of these nodes leads, and returns it.
    async fn leader_among(&self, runtime: &Runtime, nodes: &[usize]) -> usize {
        for _ in 0..600 {
            for node in nodes {
                if self.nodes[*node].decide(read_topics).await.is_ok() {
                    return *node;
                }
            }
            runtime.clock.sleep(Duration::from_millis(100)).await;
        }
        panic!("nobody of {nodes:?} leads after a minute");
    }

    /// Waits until all nodes know these voters.
    pub async fn until_voters(&self, runtime: &Runtime, voters: &[i32]) {
        let expected: Vec<BrokerId> = voters.iter().copied().map(BrokerId).collect();
        for _ in 0..600 {
            let is_settled = |state: QuorumState| state.voters == expected && !state.is_changing;
            if self.nodes.iter().all(|node| is_settled(node.state())) {
                return;
            }
            runtime.clock.sleep(Duration::from_millis(100)).await;
        }
        panic!(
            "expected the voters {voters:?}, found {:?}",
            self.nodes.iter().map(Handle::state).collect::<Vec<_>>()
        );
    }
}

/// Waits until the image of a node is as expected.
pub async fn until(runtime: &Runtime, handle: &Handle, expected: impl Fn(&Image) -> bool) {
    let mut watch = handle.watch();
    let seen = watch.wait_for(|image| expected(image));
    tokio::select! {
        seen = seen => drop(seen.unwrap()),
        () = runtime.clock.sleep(Duration::from_secs(60)) => {
            let image = handle.image();
            panic!("node {} has {:?} and {:?}", handle.node_id(), topic_names(&image), image.brokers().collect::<Vec<_>>())
        }
    }
}

/// Waits until the node has these topics.
pub async fn until_topics(runtime: &Runtime, handle: &Handle, names: &[&str]) {
    until(runtime, handle, |image| topic_names(image) == names).await;
}

pub fn disks() -> [Arc<SimDisk>; 3] {
    [(); 3].map(|()| Arc::new(SimDisk::new()))
}

#[test]
fn an_old_copy_that_reaches_nobody_at_its_start_catches_up() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let mut cluster = three_nodes(&runtime, &disks).await;
        let copy = Arc::new(disks[2].after_power_cut(|len| len));
        cluster.nodes[2].ask(topic("since", 1)).await.unwrap();
        runtime.clock.sleep(Duration::from_secs(1)).await;
        kill(&cluster.net, cluster.nodes.pop().unwrap(), &disks[2]).await;
        *cluster.net.lost_responses.lock() = Some(Api::MemberCheck);
        cluster.net.reboot(3);
        let started = start_node(&runtime, &cluster.net, settings(&cluster.net, 3), &copy);
        let returned = tokio::time::timeout(Duration::from_secs(60), started)
            .await
            .unwrap();
        assert_eq!(topic_names(&returned.image()), ["since"]);
    });
}

#[test]
fn a_controller_fences_although_its_progress_is_published_late() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        let controller = &cluster.nodes[0];
        runtime.clock.sleep(Duration::from_secs(1)).await;
        // The state at the start of a term, if the state machine's thread pauses between the image
        // and the progress.
        let published = &controller.shared().published;
        let progress = published.progress.publish(Progress::default());
        published.image.publish_with(|_| ());
        runtime.clock.sleep(Duration::from_secs(1)).await;
        published.progress.publish(progress);
        cluster.net.isolate(3);
        until(&runtime, controller, |image| !image.is_alive(BrokerId(3))).await;
    });
}

#[test]
fn a_broker_that_is_fenced_before_it_counts_as_active_returns() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        let third = &cluster.nodes[2];
        // The state of a starting process that pauses before it reads the answer to its heartbeat.
        third.heartbeat(true).await.unwrap();
        runtime.clock.sleep(Duration::from_secs(1)).await;
        assert!(!third.image().is_alive(BrokerId(3)));
        third.shared().is_active.publish(true);
        until(&runtime, third, |image| image.is_alive(BrokerId(3))).await;
    });
}

#[test]
fn a_command_does_not_wait_for_a_frozen_controller_with_a_successor() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        cluster.net.isolate(1);
        let asked = cluster.nodes[2].ask(topic("lost", 1));
        let outcome = tokio::time::timeout(Duration::from_secs(10), asked).await;
        assert!(matches!(outcome, Ok(Err(Error::Unknown))), "{outcome:?}");
        cluster.nodes[2].ask(topic("next", 2)).await.unwrap();
    });
}

/// Clock whose time of day is off by a number of minutes.
struct WrongClock(Arc<dyn Clock>, i64);

#[async_trait::async_trait]
impl Clock for WrongClock {
    fn now(&self) -> TimestampMs {
        TimestampMs(self.0.now().0 + self.1 * 60_000)
    }

    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        self.0.sleep(duration).await;
    }
}

#[test]
fn clocks_that_are_minutes_off_fence_only_a_silent_broker() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let mut cluster = Cluster {
            net: Arc::default(),
            nodes: Vec::new(),
        };
        for ((node, minutes), disk) in (1..).zip([0, -10, 10]).zip(&disks) {
            let own = Runtime {
                clock: Arc::new(WrongClock(runtime.clock.clone(), minutes)),
                ..runtime.clone()
            };
            cluster
                .nodes
                .push(start_node(&own, &cluster.net, settings(&cluster.net, node), disk).await);
        }
        cluster.until_voters(&runtime, &[1, 2, 3]).await;
        let before = cluster.nodes[0].state().log_end;
        runtime.clock.sleep(Duration::from_secs(20)).await;
        assert_eq!(cluster.nodes[0].state().log_end, before);
        cluster.net.isolate(3);
        until(&runtime, &cluster.nodes[0], |image| {
            !image.is_alive(BrokerId(3))
        })
        .await;
    });
}

#[test]
fn a_node_returns_with_an_empty_disk() {
    let disks = disks();
    for lost in [1, 3] {
        run_process(1, &disks[0], async |runtime| {
            let disks = [(); 3].map(|()| Arc::new(SimDisk::new()));
            let mut cluster = three_nodes(&runtime, &disks).await;
            cluster.nodes[0].ask(topic("kept", 1)).await.unwrap();
            let index = usize::try_from(lost).unwrap() - 1;
            let gone = cluster.nodes.remove(index);
            let old = gone.replica_id();
            kill(&cluster.net, gone, &disks[index]).await;
            // The first node must not form a new cluster now.
            let other = cluster.nodes[0].node_id().0;
            let own = Config {
                form: false,
                seeds: vec![address(other)],
                ..settings(&cluster.net, lost)
            };
            let returned = start_node(&runtime, &cluster.net, own, &Arc::new(SimDisk::new())).await;
            assert_ne!(returned.replica_id(), old);
            assert_eq!(topic_names(&returned.image()), ["kept"]);
            cluster.nodes.insert(index, returned);
            cluster.until_voters(&runtime, &[1, 2, 3]).await;
            let members = cluster.nodes[0]
                .shared()
                .raft
                .voter_ids()
                .collect::<Vec<_>>();
            assert!(!members.contains(&old), "{members:?}");
        });
    }
}

#[test]
fn a_node_with_an_old_copy_of_its_disk_returns_as_a_new_member() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let mut cluster = three_nodes(&runtime, &disks).await;
        let copy = Arc::new(disks[2].after_power_cut(|len| len));
        cluster.nodes[0].ask(topic("since", 1)).await.unwrap();
        until_topics(&runtime, &cluster.nodes[2], &["since"]).await;
        let gone = cluster.nodes.pop().unwrap();
        let old = gone.replica_id();
        let current = kill(&cluster.net, gone, &disks[2]).await;
        let returned = start_node(&runtime, &cluster.net, settings(&cluster.net, 3), &copy).await;
        assert_ne!(
            returned.replica_id(),
            old,
            "it would have forgotten an entry that it had acknowledged"
        );
        assert_eq!(topic_names(&returned.image()), ["since"]);
        cluster.nodes.push(returned);
        cluster.until_voters(&runtime, &[1, 2, 3]).await;
        drop(current);
    });
}

#[test]
fn every_node_knows_the_progress_of_all() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        let leader = cluster.leader_among(&runtime, &[0, 1, 2]).await;
        create(&cluster.nodes[leader], "topic", 1).await.unwrap();
        for node in &cluster.nodes {
            let is_described = || async {
                let found = node.describe().await;
                let ends: Vec<i64> = found.members.iter().map(|member| member.log_end).collect();
                found.state.leader == Some(cluster.nodes[leader].node_id())
                    && ends == [found.state.log_end; 3]
            };
            for _ in 0..600 {
                if is_described().await {
                    break;
                }
                runtime.clock.sleep(Duration::from_millis(100)).await;
            }
            assert!(is_described().await, "{:?}", node.describe().await);
        }
    });
}

#[test]
fn every_node_forwards_commands_and_sees_their_result() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        for (number, node) in (1..).zip(&cluster.nodes) {
            let name = format!("topic-{number}");
            let created = node.ask(topic(&name, number)).await.unwrap();
            assert_eq!(
                node.image().topic_named(&name).map(|topic| topic.id),
                Some(created.id)
            );
            let refused = node.ask(topic(&name, 100 + number)).await;
            assert!(matches!(
                refused,
                Err(Error::Refused(
                    millstream_metadata::Error::TopicExists { .. }
                ))
            ));
        }
        for node in &cluster.nodes {
            until_topics(&runtime, node, &["topic-1", "topic-2", "topic-3"]).await;
            assert_eq!(
                node.image().cluster_id(),
                cluster.nodes[0].image().cluster_id()
            );
        }
        let refused = create(&cluster.nodes[1], "local", 4).await;
        assert!(matches!(
            refused,
            Err(Error::NotLeader {
                leader: BrokerId(1)
            })
        ));
    });
}

#[test]
fn a_command_whose_answer_is_lost_is_not_repeated() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        *cluster.net.lost_responses.lock() = Some(Api::Forward);
        let lost = cluster.nodes[1].ask(topic("made", 1)).await;
        assert!(matches!(lost, Err(Error::Unknown)), "{lost:?}");
        *cluster.net.lost_responses.lock() = None;
        until_topics(&runtime, &cluster.nodes[1], &["made"]).await;
    });
}

#[test]
fn the_death_of_the_controller_is_noticed_within_a_second() {
    for seed in 0..20 {
        let disks = disks();
        run_process(seed, &disks[0], async |runtime| {
            let mut cluster = three_nodes(&runtime, &disks).await;
            let begun = runtime.clock.elapsed();
            let dead = cluster.nodes.remove(0);
            kill(&cluster.net, dead, &disks[0]).await;
            let command = cluster.nodes[0].ask(topic("after", 1));
            let (created, ()) = tokio::join!(command, async {
                for node in &cluster.nodes {
                    until(&runtime, node, |image| !image.is_alive(BrokerId(1))).await;
                }
            });
            created.unwrap();
            let took = runtime.clock.elapsed() - begun;
            assert!(took < Duration::from_secs(1), "seed {seed}: {took:?}");
            assert!(
                cluster
                    .nodes
                    .iter()
                    .all(|node| node.image().is_alive(node.node_id()))
            );
        });
    }
}

#[test]
fn without_a_majority_changes_fail_and_reads_continue() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        cluster.nodes[0].ask(topic("before", 1)).await.unwrap();
        cluster.net.isolate(2);
        cluster.net.isolate(3);
        let refused = cluster.nodes[0].ask(topic("alone", 2)).await.unwrap_err();
        assert!(
            refused
                .to_string()
                .contains("less than a majority of the nodes 1, 2, 3 answers"),
            "{refused}"
        );
        assert_eq!(topic_names(&cluster.nodes[0].image()), ["before"]);
    });
}

#[test]
fn a_missing_majority_is_reported_but_a_failover_is_not() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let mut cluster = three_nodes(&runtime, &disks).await;
        for node in [4, 5] {
            let own = settings(&cluster.net, node);
            let disk = Arc::new(SimDisk::new());
            cluster
                .nodes
                .push(start_node(&runtime, &cluster.net, own, &disk).await);
        }
        cluster.until_voters(&runtime, &[1, 2, 3, 4, 5]).await;
        kill(&cluster.net, cluster.nodes.remove(0), &disks[0]).await;
        for step in 0..400 {
            if step == 200 {
                let controller = cluster.leader_among(&runtime, &[0, 1, 2, 3]).await;
                cluster
                    .net
                    .isolate(cluster.nodes.remove(controller).node_id().0);
            }
            cluster
                .nodes
                .iter()
                .for_each(|node| node.check_majority().unwrap());
            runtime.clock.sleep(Duration::from_millis(50)).await;
        }
        // The controller still reaches one follower.
        let controller = cluster.leader_among(&runtime, &[0, 1, 2]).await;
        cluster
            .net
            .isolate(cluster.nodes[(controller + 1) % 3].node_id().0);
        runtime.clock.sleep(Duration::from_secs(10)).await;
        for node in &cluster.nodes {
            assert!(node.check_majority().unwrap_err().contains("1, 2, 3, 4, 5"));
            assert!(!node.reaches_majority());
        }
        cluster.net.heal();
        runtime.clock.sleep(Duration::from_secs(10)).await;
        cluster
            .nodes
            .iter()
            .for_each(|node| node.check_majority().unwrap());
    });
}

#[test]
fn members_restart_in_any_order() {
    for order in [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ] {
        let disks = disks();
        run_process(3, &disks[0], async |runtime| {
            let Cluster { net, nodes } = three_nodes(&runtime, &disks).await;
            nodes[0].ask(topic("kept", 1)).await.unwrap();
            let mut killed = Vec::new();
            for (node, disk) in nodes.into_iter().zip(&disks) {
                killed.push(kill(&net, node, disk).await);
            }
            let starts = (0u64..).zip(order).map(|(delay, index)| {
                let runtime = &runtime;
                let net = &net;
                let disk = &killed[index];
                async move {
                    runtime.clock.sleep(Duration::from_secs(delay * 3)).await;
                    let node = i32::try_from(index).unwrap() + 1;
                    start_node(runtime, net, settings(net, node), disk).await
                }
            });
            let nodes = futures::future::join_all(starts).await;
            for (number, node) in (1..).zip(&nodes) {
                assert_eq!(topic_names(&node.image())[0], "kept");
                node.ask(topic(&format!("new-{number}"), 10 + number))
                    .await
                    .unwrap();
            }
            for node in &nodes {
                until_topics(&runtime, node, &["kept", "new-1", "new-2", "new-3"]).await;
                until(&runtime, node, |image| {
                    image.brokers().all(|broker| !broker.fenced)
                })
                .await;
            }
        });
    }
}

#[test]
fn two_replicas_suffice_if_one_killed_node_stays_down() {
    for (seed, away, is_silent) in
        (0..24).map(|seed: i32| (u64::from(seed.unsigned_abs()), seed % 3, seed >= 6))
    {
        let disks = disks();
        run_process(seed, &disks[0], async |runtime| {
            let Cluster { net, nodes } = three_nodes(&runtime, &disks).await;
            let pairs = [[1, 2], [2, 3], [3, 1]].map(|pair| pair.map(BrokerId).to_vec());
            let layout = topics::Layout::Assigned((0..).zip(pairs).collect());
            nodes[0]
                .ask(topics::Create {
                    layout,
                    ..topic("pairs", 1)
                })
                .await
                .unwrap();
            for node in &nodes {
                until_topics(&runtime, node, &["pairs"]).await;
            }
            let killed = nodes
                .into_iter()
                .zip(&disks)
                .map(|(node, disk)| kill(&net, node, disk));
            let killed = futures::future::join_all(killed).await;
            if is_silent {
                net.cut.lock().insert(address(away + 1));
            }
            let returning = (0..3).zip(&killed).filter(|(index, _)| *index != away);
            let starts = returning
                .map(|(index, disk)| start_node(&runtime, &net, settings(&net, index + 1), disk));
            let nodes = futures::future::join_all(starts).await;
            until(&runtime, &nodes[0], |image| {
                let mut partitions = image.topic_named("pairs").unwrap().partitions.iter();
                partitions.all(|partition| {
                    ![BrokerId::NONE, BrokerId(away + 1)].contains(&partition.leader)
                })
            })
            .await;
        });
    }
}

#[test]
fn an_isolated_controller_decides_nothing_and_catches_up() {
    for seed in 0..20 {
        let disks = disks();
        run_process(seed, &disks[0], async |runtime| {
            let cluster = three_nodes(&runtime, &disks).await;
            create(&cluster.nodes[0], "before", 1).await.unwrap();
            cluster.net.isolate(1);
            let old = cluster.nodes[0].clone();
            let (lost, ()) = tokio::join!(create(&old, "lost", 2), async {
                let new = cluster.leader_among(&runtime, &[1, 2]).await;
                create(&cluster.nodes[new], "after", 3).await.unwrap();
                cluster.net.heal();
            });
            assert!(
                matches!(
                    lost,
                    Err(Error::Unknown | Error::Superseded | Error::NoMajority { .. })
                ),
                "seed {seed}: {lost:?}"
            );
            for node in &cluster.nodes {
                until_topics(&runtime, node, &["after", "before"]).await;
            }
            let leader = cluster.leader_among(&runtime, &[0, 1, 2]).await;
            create(&cluster.nodes[leader], "lost", 4)
                .await
                .expect("the name was never taken");
            until_topics(&runtime, &cluster.nodes[0], &["after", "before", "lost"]).await;
        });
        // The old controller's log contains truncated entries and must still be readable.
        run_process(seed, &disks[0], async |runtime| {
            let settings = settings(&Arc::new(Net::default()), 1);
            let own = Runtime {
                disk: disks[0].clone(),
                ..runtime.clone()
            };
            let node = crate::Service::open(&own, settings).await.unwrap();
            until(&runtime, &node, |image| {
                topic_names(image).contains(&"before".to_owned())
            })
            .await;
        });
    }
}

#[test]
fn a_broker_that_was_cut_off_is_fenced_and_returns() {
    let disks = disks();
    run_process(4, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        cluster.net.isolate(3);
        let cut = runtime.clock.elapsed();
        until(&runtime, &cluster.nodes[0], |image| {
            !image.is_alive(BrokerId(3))
        })
        .await;
        let silent = runtime.clock.elapsed() - cut;
        assert!(
            silent > Duration::from_millis(1_500),
            "a network that is cut proves no death: {silent:?}"
        );
        cluster.net.heal();
        for node in &cluster.nodes {
            until(&runtime, node, |image| image.is_alive(BrokerId(3))).await;
        }
    });
}

#[test]
fn a_returning_broker_gets_a_whole_session() {
    let disks = disks();
    run_process(4, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        let broker = BrokerId(3);
        let epoch = cluster.nodes[2].broker_epoch().unwrap();
        cluster.net.isolate(3);
        until(&runtime, &cluster.nodes[0], |image| !image.is_alive(broker)).await;
        // Only the request to unfence the broker arrives, and no regular heartbeat.
        cluster.nodes[1]
            .ask(brokers::Heartbeat {
                broker,
                epoch,
                want_fence: false,
            })
            .await
            .unwrap();
        runtime.clock.sleep(Duration::from_secs(1)).await;
        assert!(cluster.nodes[0].image().is_alive(broker));
    });
}

#[test]
fn a_node_that_was_away_for_long_catches_up_from_a_snapshot() {
    let disks = disks();
    run_process(5, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        cluster.net.isolate(3);
        for number in 0..150 {
            create(&cluster.nodes[0], &format!("topic-{number:03}"), number)
                .await
                .unwrap();
        }
        runtime.clock.sleep(Duration::from_secs(5)).await;
        cluster.net.heal();
        let names: Vec<String> = (0..150)
            .map(|number| format!("topic-{number:03}"))
            .collect();
        until_topics(
            &runtime,
            &cluster.nodes[2],
            &names.iter().map(String::as_str).collect::<Vec<_>>(),
        )
        .await;
        let snapshots = disks[2]
            .files()
            .into_iter()
            .filter(|(path, _)| path.extension().is_some_and(|end| end == "snapshot"));
        assert!(snapshots.count() > 0, "it should have been sent a snapshot");
    });
    run_process(6, &disks[2], async |runtime| {
        let node = crate::Service::open(&runtime, settings(&Arc::new(Net::default()), 3))
            .await
            .unwrap();
        assert!(
            node.image().topic_count() >= 100,
            "the received snapshot survives a restart"
        );
    });
}
