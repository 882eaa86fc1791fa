//! Leaders on all nodes: balance, drains, and rolling upgrades.

use super::*;
use crate::balancer::{Goal, MoveLeaders, Schedule, leader_moves};
use crate::brokers::Drain;
use crate::features;
use crate::removal::{self, RemoveNode};
use crate::tests::balancer_round;

fn automatic(partitions: i32) -> Layout {
    Layout::Counts {
        partitions,
        replication_factor: AUTOMATIC,
        draw: 4,
    }
}

fn run<C: Command<Answer: std::fmt::Debug>>(image: &mut Image, command: &C) {
    let decided = command.decide(image);
    commit(image, decided);
}

/// Number of partitions that each broker leads, in the topics with this prefix.
fn leaders(image: &Image, prefix: &str) -> Vec<usize> {
    let led = |broker| {
        let topics = image
            .topics()
            .filter(|topic| topic.name.starts_with(prefix));
        let partitions = topics.flat_map(|topic| &topic.partitions);
        partitions.filter(|one| one.leader == broker).count()
    };
    image.brokers().map(|broker| led(broker.id)).collect()
}

/// Brings all replicas in sync.
fn catch_up(image: &mut Image) {
    let before = image.clone();
    for topic in before.topics() {
        for (index, state) in topic.partitions() {
            let change = IsrChange {
                partition: TopicPartition::new(topic.id, index),
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                isr: state
                    .replicas
                    .iter()
                    .filter(|id| image.is_alive(**id) && !state.offline.contains(id))
                    .map(|id| (*id, BrokerEpoch::NONE))
                    .collect(),
            };
            let request = AlterIsr {
                broker: state.leader,
                broker_epoch: epoch(image, state.leader.0),
                changes: vec![change],
            };
            alter_isr(image, &request).unwrap();
        }
    }
}

/// Runs the balancer, and checks that it comes to rest.
pub(super) fn balance(image: &mut Image) {
    balance_at(image, &mut Schedule::default(), 0);
}

fn balance_at(image: &mut Image, schedule: &mut Schedule, minute: u64) {
    for _ in 0..10 {
        let records = balancer_round(image, schedule, minute, Goal::Leaders).records;
        image.replay_all(&records).unwrap();
        if !records.is_empty() {
            catch_up(image);
        }
        let moves = image
            .brokers()
            .flat_map(|broker| leader_moves(image, broker.id));
        let moves = MoveLeaders(moves.collect());
        if records.is_empty() && moves.0.is_empty() {
            return;
        }
        run(image, &moves);
    }
    panic!("the balancer does not come to rest");
}

fn drain(image: &mut Image, id: i32) {
    let request = Drain {
        broker: BrokerId(id),
        epoch: epoch(image, id),
    };
    run(image, &request);
}

#[test]
fn leaders_return_to_a_restarted_broker_once_it_is_in_sync() {
    let mut image = cluster(3);
    topic(&mut image, automatic(12), &[]);
    assert_eq!(leaders(&image, "t"), [4, 4, 4]);
    restart(&mut image, 1, |_| {});
    balance(&mut image);
    catch_up(&mut image);
    assert_eq!(
        leaders(&image, "t")[0],
        0,
        "only a leader gives up its partition"
    );
    balance(&mut image);
    assert_eq!(leaders(&image, "t"), [4, 4, 4]);
}

#[test]
fn topics_of_a_single_node_spread_when_the_cluster_grows() {
    let mut image = cluster(1);
    topic(&mut image, automatic(12), &[]);
    for id in 2..8 {
        let small = Create {
            layout: automatic(1),
            ..create(&format!("small{id}"), id)
        };
        run(&mut image, &small);
    }
    for id in [2, 3] {
        add_node(&mut image, id);
        balance(&mut image);
    }
    assert_eq!(leaders(&image, "t"), [4, 4, 4]);
    assert_eq!(leaders(&image, "small"), [2, 2, 2]);
}

#[test]
fn a_manual_assignment_is_kept() {
    let mut image = cluster(2);
    topic(&mut image, assigned(&[&[2, 1], &[2, 1]]), &[]);
    balance(&mut image);
    assert_eq!(leaders(&image, "t"), [0, 2]);
}

#[test]
fn a_draining_broker_gives_up_its_leaders_and_gets_no_new_ones() {
    let mut image = cluster(3);
    topic(&mut image, automatic(12), &[]);
    drain(&mut image, 2);
    let mut restored = Image::default();
    restored
        .replay_all(&image.records().collect::<Vec<_>>())
        .unwrap();
    assert_eq!(restored, image);
    stop(&mut image, 1);
    let new = Create {
        layout: automatic(3),
        ..create("new", 2)
    };
    run(&mut image, &new);
    assert_eq!(leaders(&image, ""), [0, 4, 11]);
    balance(&mut image);
    assert_eq!(leaders(&image, ""), [0, 0, 15]);
    restart(&mut image, 2, |_| {});
    assert!(image.takes_work(BrokerId(2)));
}

#[test]
fn an_outdated_move_is_ignored() {
    let mut image = cluster(3);
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    drain(&mut image, 1);
    let to_second = MoveLeaders(leader_moves(&image, ONE));
    drain(&mut image, 2);
    run(&mut image, &to_second);
    assert_eq!(leadership(&image).0, 1, "the successor is draining");
    balance(&mut image);
    restart(&mut image, 2, |_| {});
    catch_up(&mut image);
    run(&mut image, &to_second);
    assert_eq!(leadership(&image).0, 3, "the epoch has ended");
}

#[test]
fn the_feature_level_rises_when_all_nodes_are_upgraded() {
    let previous = features::LEVEL_SUPPORTED - 1;
    let mut image = cluster(3);
    let level = Record::Cluster {
        cluster_id: image.cluster_id().unwrap(),
        feature_level: previous,
    };
    image.replay(&level).unwrap();
    let registrations = |image: &Image| [1, 2, 3].map(|id| (BrokerId(id), epoch(image, id)));
    let outdated = registrations(&image);
    restart(&mut image, 1, |request| request.feature_level = previous);
    assert_eq!(features::raise(&image, &outdated).records, []);
    restart(&mut image, 1, |_| {});
    let raised = features::raise(&image, &registrations(&image));
    assert!(commit(&mut image, Ok(raised)));
    assert_eq!(image.feature_level(), features::LEVEL_SUPPORTED);
    let old = Register {
        feature_level: previous,
        ..registration(1, 999, None)
    };
    let refused = register(&image, &old).unwrap_err().to_string();
    assert!(refused.contains("its cluster uses level"), "{refused}");
}

fn replicas(image: &Image) -> Vec<usize> {
    let partitions = || image.topics().flat_map(|topic| &topic.partitions);
    let held = |node| {
        partitions()
            .filter(|one| one.replicas.contains(&node))
            .count()
    };
    image.brokers().map(|broker| held(broker.id)).collect()
}

#[test]
fn a_flapping_node_moves_no_replica_until_it_stays_down() {
    let mut image = cluster(4);
    topic(&mut image, automatic(12), &[]);
    let schedule = &mut Schedule::default();
    for minute in 0..55 {
        if minute == 10 {
            add_node(&mut image, 5);
        }
        match minute % 2 {
            _ if minute > 40 => {}
            0 => stop(&mut image, 4),
            _ => restart(&mut image, 4, |_| {}),
        }
        catch_up(&mut image);
        let round = balancer_round(&image, schedule, minute, Goal::Leaders);
        assert_eq!(round.records, [], "minute {minute}");
    }
    assert!(schedule.activity().contains("cluster remove 4"));
    balance_at(&mut image, schedule, 55);
    assert_eq!(schedule.lost_nodes(&image), [BrokerId(4)]);
    assert_eq!(replicas(&image), [9, 9, 9, 0, 9]);
    assert_eq!(leaders(&image, "t"), [3, 3, 3, 0, 3]);
}

#[test]
fn a_replica_that_stays_offline_is_rebuilt_on_a_spare_node() {
    for layout in [automatic(1), assigned(&[&[1, 2, 3]])] {
        let mut image = cluster(4);
        topic(&mut image, layout, &[]);
        let schedule = &mut Schedule::default();
        let before = state(&image).replicas.clone();
        let failed = before[0];
        // A disk that returns in between is not given up.
        for (minute, health) in [
            (0, ReplicaHealth::Failed),
            (10, ReplicaHealth::Online),
            (11, ReplicaHealth::Failed),
            (25, ReplicaHealth::Failed),
        ] {
            super::offline_replicas::report_disk(&mut image, failed.0, health);
            let round = balancer_round(&image, schedule, minute, Goal::Leaders);
            assert_eq!(round.records, [], "minute {minute}");
        }
        balance_at(&mut image, schedule, 26);
        let after = state(&image);
        assert!(image.is_alive(failed) && !after.replicas.contains(&failed));
        assert_eq!((after.replicas.len(), after.isr.len()), (3, 3));
    }
}

#[test]
fn a_fixed_factor_returns_after_a_node_was_removed_and_another_added() {
    let mut image = cluster(3);
    topic(
        &mut image,
        Layout::Counts {
            partitions: 6,
            replication_factor: 3,
            draw: 0,
        },
        &[],
    );
    run(&mut image, &RemoveNode(ONE));
    let mut restored = Image::default();
    restored
        .replay_all(&image.records().collect::<Vec<_>>())
        .unwrap();
    assert_eq!(restored, image);
    assert_eq!(removal::finish(&image, &[]).records, [], "it has replicas");
    balance(&mut image);
    assert_eq!(removal::finish(&image, &[ONE]).records, [], "it votes");
    let finished = removal::finish(&image, &[]);
    commit(&mut image, Ok(finished));
    assert_eq!(replicas(&image), [6, 6]);
    let refused = register(&image, &registration(1, 2, None)).unwrap_err();
    assert!(refused.to_string().contains("was removed"), "{refused}");
    add_node(&mut image, 4);
    balance(&mut image);
    assert_eq!(replicas(&image), [6, 6, 6]);
}

#[test]
fn an_address_alone_does_not_replace_an_only_replica() {
    for (replicas, node, expected) in [
        (&[1, 2][..], None, 2),
        (&[2], None, 3),
        (&[2], Some(BrokerId(2)), 2),
    ] {
        let mut image = cluster(2);
        let listener = Listener {
            name: crate::CLUSTER_LISTENER.into(),
            host: "node9".into(),
            port: 9093,
        };
        restart(&mut image, 2, |request| request.listeners.push(listener));
        topic(&mut image, assigned(&[replicas]), &[]);
        stop(&mut image, 2);
        let joined = join(&image, &Join { node, ..joining(9) }).unwrap();
        assert_eq!(joined.answer.node, BrokerId(expected));
    }
}
