//! Moves of replicas.

use super::offline_replicas::report_disk;
use super::*;
use crate::balancer::{Goal, MoveLeaders, Schedule, is_settled, leader_moves};
use crate::reassignment::{Origin, Reassign, SetReplicas, cancel, start, wanted_factor};
use crate::removal::RemoveNode;
use crate::tests::balancer_round;

fn ids(list: &[i32]) -> Vec<BrokerId> {
    list.iter().copied().map(BrokerId).collect()
}

/// Five brokers, with a partition that moves from the first three to `target`.
fn moving(target: &[i32], origin: Origin) -> Image {
    let mut image = cluster(5);
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    let records = start(&image, first(), ids(target), origin).unwrap();
    image.replay_all(&records).unwrap();
    image
}

fn run<C: Command>(image: &mut Image, command: &C) -> C::Answer {
    let decided = command.decide(image);
    commit(image, decided)
}

fn sync(image: &mut Image, isr: &[i32]) {
    let request = request(image, isr);
    alter_isr(image, &request).unwrap();
}

fn hand_over(image: &mut Image) {
    let moves = MoveLeaders(leader_moves(image, state(image).leader));
    run(image, &moves);
}

#[track_caller]
fn assert_ended_with(image: &Image, replicas: &[i32]) {
    assert_eq!(state(image).replicas, ids(replicas));
    assert_eq!(state(image).reassignment, None);
    assert!(state(image).adding.is_empty());
}

#[test]
fn a_move_adds_waits_hands_over_and_removes_also_after_a_snapshot() {
    let before = moving(&[2, 3, 4], Origin::Manual);
    let mut image = Image::default();
    image
        .replay_all(&before.records().collect::<Vec<_>>())
        .unwrap();
    assert_eq!(image, before);
    assert!(leader_moves(&image, ONE).is_empty());
    sync(&mut image, &[1, 2, 3, 4]);
    assert_eq!(state(&image).replicas, ids(&[2, 3, 4, 1]));
    assert_eq!(state(&image).replication_factor(), 3);
    hand_over(&mut image);
    assert_ended_with(&image, &[2, 3, 4]);
    assert_eq!(leadership(&image), (2, vec![2, 3, 4], vec![]));
}

#[test]
fn an_in_sync_replica_stays_until_all_remaining_ones_are_in_sync() {
    let mut image = moving(&[1, 2, 4], Origin::Balancer);
    stop(&mut image, 2);
    sync(&mut image, &[1, 3, 4]);
    assert_eq!(Vec::from_iter(state(&image).awaited()), ids(&[2]));
    restart(&mut image, 2, |_| ());
    sync(&mut image, &[1, 3, 4, 2]);
    assert_ended_with(&image, &[1, 2, 4]);
}

#[test]
fn a_dead_or_full_target_cancels_only_a_move_of_the_balancer() {
    let faults: [fn(&mut Image); 2] = [
        |image| stop(image, 4),
        |image| report_disk(image, 4, ReplicaHealth::ReadOnly),
    ];
    for fault in faults {
        let mut image = moving(&[4, 2, 3], Origin::Balancer);
        fault(&mut image);
        assert_ended_with(&image, &[1, 2, 3]);
        let mut image = moving(&[4, 2, 3], Origin::Manual);
        fault(&mut image);
        assert_eq!(Vec::from_iter(state(&image).awaited()), ids(&[4]));
    }
}

#[test]
fn a_cancellation_keeps_a_new_replica_that_has_the_only_copy() {
    let mut image = moving(&[4, 5], Origin::Manual);
    sync(&mut image, &[1, 2, 3, 4]);
    (1..=3).for_each(|id| stop(&mut image, id));
    let records = cancel(&image, first());
    image.replay_all(&records).unwrap();
    assert_eq!(state(&image).replicas, ids(&[1, 2, 3, 4]));
    (1..=3).for_each(|id| restart(&mut image, id, |_| ()));
    sync(&mut image, &[4, 1, 2, 3]);
    hand_over(&mut image);
    assert_ended_with(&image, &[1, 2, 3]);
}

#[test]
fn invalid_targets_change_nothing() {
    let image = moving(&[1, 2, 3], Origin::Manual);
    let cases: [(&[i32], &str); 4] = [
        (&[], "empty"),
        (&[1, 2, 9], "broker 9"),
        (&[1, 2, 2], "more than once"),
        (&[1, 2], "from 3 to 2"),
    ];
    for (target, expected) in cases {
        let request = Reassign {
            targets: vec![(first(), Some(ids(target)))],
            may_change_factor: false,
        };
        let decision = request.decide(&image).unwrap();
        let error = decision.answer[0].clone().unwrap_err().to_string();
        assert!(
            error.contains(expected) && decision.records.is_empty(),
            "{error}"
        );
    }
}

#[test]
fn a_manual_move_pins_its_topic_until_the_replicas_are_set() {
    let mut image = moving(&[1, 2, 3], Origin::Manual);
    let wanted = |image: &Image| {
        let topic = image.topic(first().topic).unwrap();
        (
            wanted_factor(image, topic, state(image)),
            topic.manual_assignment,
        )
    };
    let set = |replicas| SetReplicas {
        topic: TopicRef::Id(first().topic),
        replicas,
    };
    run(&mut image, &set(5));
    assert_eq!(wanted(&image), (5, false));
    run(
        &mut image,
        &Reassign {
            targets: vec![(first(), Some(ids(&[1])))],
            may_change_factor: true,
        },
    );
    assert_eq!(wanted(&image), (1, true));
    run(&mut image, &set(AUTOMATIC));
    assert_eq!(wanted(&image), (3, false));
    assert!(set(6).decide(&image).is_err() && set(0).decide(&image).is_err());
}

fn run_balancer(image: &mut Image, schedule: &mut Schedule, minute: u64) {
    let records = balancer_round(image, schedule, minute, Goal::Leaders).records;
    image.replay_all(&records).unwrap();
}

#[test]
fn a_move_gives_up_a_remaining_replica_that_is_lost() {
    let mut image = moving(&[1, 2, 4], Origin::Balancer);
    let mut schedule = Schedule::default();
    stop(&mut image, 2);
    sync(&mut image, &[1, 3, 4]);
    run_balancer(&mut image, &mut schedule, 0);
    assert_eq!(state(&image).replicas, ids(&[1, 2, 4, 3]));
    run_balancer(&mut image, &mut schedule, 15);
    assert_ended_with(&image, &[1, 4, 3]);
}

#[test]
fn a_move_gives_up_a_remaining_replica_whose_disk_is_full() {
    let mut image = moving(&[1, 2, 4], Origin::Balancer);
    report_disk(&mut image, 2, ReplicaHealth::ReadOnly);
    sync(&mut image, &[1, 3, 4]);
    run_balancer(&mut image, &mut Schedule::default(), 0);
    assert_ended_with(&image, &[1, 4, 3]);
}

#[test]
fn a_move_ends_although_its_target_is_being_removed() {
    let mut image = moving(&[4], Origin::Balancer);
    run(&mut image, &RemoveNode(BrokerId(4)));
    sync(&mut image, &[1, 2, 3, 4]);
    hand_over(&mut image);
    assert_ended_with(&image, &[4]);
}

#[test]
fn a_move_without_a_leader_does_not_stop_the_balancer() {
    let mut image = moving(&[4], Origin::Balancer);
    let mut schedule = Schedule::default();
    (1..=3).for_each(|id| stop(&mut image, id));
    run_balancer(&mut image, &mut schedule, 0);
    run_balancer(&mut image, &mut schedule, 15);
    assert_eq!(schedule.activity(), "planning");
}

#[test]
fn a_manual_move_to_a_lost_node_does_not_stop_the_balancer() {
    let mut image = moving(&[1, 2, 4], Origin::Manual);
    let mut schedule = Schedule::default();
    stop(&mut image, 4);
    run_balancer(&mut image, &mut schedule, 0);
    run_balancer(&mut image, &mut schedule, 15);
    assert_eq!(schedule.activity(), "planning");
    assert!(is_settled(&image));
    assert_eq!(state(&image).target(), ids(&[1, 2, 4]));
}

#[test]
fn removing_a_dead_node_during_its_repair_keeps_the_minimum() {
    let mut image = moving(&[1, 2, 4], Origin::Balancer);
    stop(&mut image, 3);
    run(&mut image, &RemoveNode(BrokerId(3)));
    assert_ended_with(&image, &[1, 2, 4]);
    let topic = image.topic(first().topic).unwrap();
    assert_eq!(topic.min_isr(state(&image)), 2);
}

#[test]
fn removing_a_dead_node_during_a_manual_move_keeps_three_replicas() {
    // The target, the dead node, and the replicas after the move and after its cancellation.
    let cases = [
        ([1, 2, 4], 2, [1, 4, 5], [1, 3, 4]),
        ([1, 2, 4], 3, [1, 2, 4], [1, 2, 4]),
        ([1, 2, 4], 4, [1, 2, 3], [1, 2, 3]),
        ([1, 4, 5], 3, [1, 4, 5], [1, 2, 4]),
        ([2, 4, 5], 2, [4, 5, 1], [1, 3, 4]),
    ];
    for (target, dead, moved, cancelled) in cases {
        let mut image = moving(&target, Origin::Manual);
        stop(&mut image, dead);
        run(&mut image, &RemoveNode(BrokerId(dead)));
        let topic = image.topic(first().topic).unwrap();
        assert_eq!(topic.min_isr(state(&image)), 2, "{target:?}, {dead}");
        for (records, expected) in [(Vec::new(), moved), (cancel(&image, first()), cancelled)] {
            let mut image = image.clone();
            image.replay_all(&records).unwrap();
            let all = Vec::from_iter(state(&image).replicas.iter().map(|one| one.0));
            sync(&mut image, &all);
            assert_ended_with(&image, &expected);
        }
    }
}
