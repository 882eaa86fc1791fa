//! A cluster of several nodes: in-sync replicas, eligible leaders and the number of replicas.

mod balancer;
mod log_reports;
mod min_isr;
mod offline_replicas;
mod owners;
mod reassignment;

use super::{assigned, commit, create};
use crate::brokers::tests::{registration, unfence};
use crate::brokers::{Register, fence, form_cluster, register, unregister};
use crate::configs::{Alter, Operation, Resource, incremental_alter};
use crate::join::join;
use crate::leaders::{Elect, elect};
use crate::topics::{Create, Layout, TopicRef};
use crate::{
    AUTOMATIC, AlterIsr, AwaitedBrokers, Command, Error, Image, IsrChange, IsrRefused, Join,
    Listener, LogReport, Partition, Record, ReplicaHealth, ReportLogs, ReportOffline, topics,
};
use millstream_types::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId,
    TopicPartition,
};
use uuid::Uuid;

const ONE: BrokerId = BrokerId(1);
const MINIMUM_OF_ONE: &[(&str, &str)] = &[("min.insync.replicas", "1")];

fn directory(id: i32) -> DirectoryId {
    registration(id, 1, None).directory
}

fn joining(id: i32) -> Join {
    Join {
        directory: directory(id),
        cluster_address: format!("node{id}:9093"),
        node: None,
    }
}

/// Formed cluster in which broker 1 was first and the others have joined.
fn cluster(nodes: i32) -> Image {
    let mut image = Image::default();
    let formed = form_cluster(&image, ClusterId(Uuid::from_u128(1)));
    commit(&mut image, formed);
    for id in 1..=nodes {
        if id > 1 {
            let joined = join(&image, &joining(id));
            assert_eq!(commit(&mut image, joined).node, BrokerId(id));
        }
        let registered = register(&image, &registration(id, 1, None));
        commit(&mut image, registered);
        unfence(&mut image, id);
    }
    image
}

fn add_node(image: &mut Image, id: i32) {
    let joined = join(image, &joining(id));
    commit(image, joined);
    let registered = register(image, &registration(id, 1, None));
    commit(image, registered);
    unfence(image, id);
}

fn topic(image: &mut Image, layout: Layout, options: &[(&str, &str)]) {
    let configs = options
        .iter()
        .map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned())))
        .collect();
    let created = topics::create(
        image,
        &Create {
            layout,
            configs,
            ..create("t", 1)
        },
    );
    commit(image, created);
}

fn first() -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(0))
}

fn state(image: &Image) -> &Partition {
    image.partition(first()).unwrap()
}

/// Leader, in-sync replicas and eligible leader replicas of the first partition.
fn leadership(image: &Image) -> (i32, Vec<i32>, Vec<i32>) {
    let ids = |list: &[BrokerId]| list.iter().map(|broker| broker.0).collect();
    let partition = state(image);
    (partition.leader.0, ids(&partition.isr), ids(&partition.elr))
}

fn epoch(image: &Image, id: i32) -> BrokerEpoch {
    image.broker(BrokerId(id)).unwrap().epoch
}

fn stop(image: &mut Image, id: i32) {
    let fenced = fence(image, BrokerId(id), epoch(image, id));
    commit(image, fenced);
}

fn restart(image: &mut Image, id: i32, change: impl FnOnce(&mut Register)) {
    let mut request = registration(id, u128::try_from(epoch(image, id).0).unwrap() + 100, None);
    change(&mut request);
    let registered = register(image, &request);
    commit(image, registered);
    unfence(image, id);
}

/// Request of the current leader for these in-sync replicas.
fn request(image: &Image, isr: &[i32]) -> AlterIsr {
    let now = state(image);
    let change = IsrChange {
        partition: first(),
        leader_epoch: now.leader_epoch,
        partition_epoch: now.partition_epoch,
        isr: isr
            .iter()
            .map(|id| {
                (
                    BrokerId(*id),
                    image
                        .broker(BrokerId(*id))
                        .map_or(BrokerEpoch(1), |one| one.epoch),
                )
            })
            .collect(),
    };
    AlterIsr {
        broker: now.leader,
        broker_epoch: epoch(image, now.leader.0),
        changes: vec![change],
    }
}

fn alter_isr(image: &mut Image, request: &AlterIsr) -> Result<(), IsrRefused> {
    let decided = request.decide(image);
    commit(image, decided).remove(0).1
}

#[test]
fn a_data_folder_gets_the_same_node_id_again() {
    let mut image = cluster(2);
    assert!(image.is_spread());
    for known in [1, 2] {
        let again = join(&image, &joining(known)).unwrap();
        assert_eq!(
            (again.answer.node, again.records.len()),
            (BrokerId(known), 0)
        );
    }
    stop(&mut image, 2);
    let gone = unregister(&image, BrokerId(2));
    commit(&mut image, gone);
    let joined = join(&image, &joining(3));
    assert_eq!(
        commit(&mut image, joined).node,
        BrokerId(3),
        "the id of a removed node is not given away"
    );
    assert!(matches!(
        join(&Image::default(), &joining(1)),
        Err(Error::InvalidRequest { .. })
    ));
}

#[test]
fn no_id_is_assigned_before_the_first_node_has_registered() {
    assert!(matches!(
        join(&cluster(0), &joining(2)),
        Err(Error::InvalidRequest { .. })
    ));
}

#[test]
fn a_requested_node_id_must_be_free() {
    let mut image = cluster(2);
    let wanting = |folder, id| Join {
        node: Some(BrokerId(id)),
        ..joining(folder)
    };
    let joined = join(&image, &wanting(3, 7));
    assert_eq!(commit(&mut image, joined).node, BrokerId(7));
    for used in [1, 2, 7] {
        assert!(
            join(&image, &wanting(4, used))
                .unwrap_err()
                .to_string()
                .contains("is used by another node")
        );
    }
    assert!(
        join(&image, &wanting(3, 8))
            .unwrap_err()
            .to_string()
            .contains("has joined as node 7")
    );
}

#[test]
fn a_running_nodes_address_is_refused() {
    let mut image = cluster(1);
    let listener = Listener {
        name: crate::CLUSTER_LISTENER.into(),
        host: "a".into(),
        port: 9093,
    };
    restart(&mut image, 1, |request| request.listeners.push(listener));
    let taken = Join {
        cluster_address: "a:9093".into(),
        ..joining(2)
    };
    let refused = join(&image, &taken).unwrap_err().to_string();
    assert!(
        refused.contains("node 1 runs with the cluster address a:9093"),
        "{refused}"
    );
    assert!(
        join(
            &image,
            &Join {
                directory: directory(1),
                ..taken
            }
        )
        .is_ok(),
        "its own address"
    );
}

#[test]
fn a_single_node_leads_again_after_lost_writes() {
    let mut image = cluster(1);
    topic(
        &mut image,
        Layout::Counts {
            partitions: 2,
            replication_factor: 1,
            draw: 1,
        },
        &[],
    );
    restart(&mut image, 1, |request| request.lost_writes = true);
    assert_eq!(crate::tests::plan_moves(&image).records, []);
    assert_eq!(leadership(&image), (1, vec![1], vec![]));
    assert!(!image.topic_named("t").unwrap().fixed_replication);
}

#[test]
fn wrong_isr_changes_are_refused() {
    let mut image = cluster(4);
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    let shrunk = request(&image, &[1]);
    let stale = shrunk.clone();
    alter_isr(&mut image, &shrunk).unwrap();
    assert_eq!(
        alter_isr(&mut image, &stale),
        Err(IsrRefused::StalePartitionEpoch { current: 1 })
    );
    let old_epoch = request(&image, &[1, 2]);
    restart(&mut image, 2, |_| {});
    assert_eq!(
        alter_isr(&mut image, &old_epoch),
        Err(IsrRefused::Ineligible {
            broker: BrokerId(2)
        }),
        "KIP-903"
    );
    stop(&mut image, 3);
    let fenced = request(&image, &[1, 3]);
    assert_eq!(
        alter_isr(&mut image, &fenced),
        Err(IsrRefused::Ineligible {
            broker: BrokerId(3)
        }),
        "KIP-841"
    );
    for isr in [&[1, 4][..], &[1, 2, 2], &[2], &[]] {
        let wrong = request(&image, isr);
        assert!(
            matches!(
                alter_isr(&mut image, &wrong),
                Err(IsrRefused::Invalid { .. })
            ),
            "{isr:?}"
        );
    }
    let mut other = request(&image, &[1, 2]);
    (other.broker, other.broker_epoch) = (BrokerId(2), epoch(&image, 2));
    assert!(matches!(
        alter_isr(&mut image, &other),
        Err(IsrRefused::NotLeader { leader: ONE, .. })
    ));
    other.broker_epoch = BrokerEpoch(1);
    assert!(matches!(
        other.decide(&image),
        Err(Error::StaleBrokerEpoch { .. })
    ));
    let mut twice = request(&image, &[1, 2]);
    twice.changes.push(twice.changes[0].clone());
    let decided = twice.decide(&image);
    let outcomes = commit(&mut image, decided);
    assert!(
        matches!(
            &*outcomes,
            [(_, Ok(())), (_, Err(IsrRefused::Invalid { .. }))]
        ),
        "{outcomes:?}"
    );
    assert_eq!(leadership(&image), (1, vec![1, 2], vec![]));
}

#[test]
fn a_late_copy_of_a_refused_isr_change_is_refused() {
    let mut image = cluster(2);
    topic(&mut image, assigned(&[&[1, 2]]), &[]);
    stop(&mut image, 2);
    let both = request(&image, &[1, 2]);
    assert_eq!(
        alter_isr(&mut image, &both),
        Err(IsrRefused::Ineligible {
            broker: BrokerId(2)
        })
    );
    unfence(&mut image, 2);
    assert!(matches!(
        alter_isr(&mut image, &both),
        Err(IsrRefused::StalePartitionEpoch { .. })
    ));
}

#[test]
fn replicas_that_leave_below_the_minimum_stay_eligible() {
    let mut image = cluster(3);
    topic(&mut image, assigned(&[&[1, 2, 3]]), &[]);
    stop(&mut image, 3);
    assert_eq!(
        leadership(&image),
        (1, vec![1, 2], vec![]),
        "the high watermark still moves, so broker 3 falls behind"
    );
    stop(&mut image, 2);
    assert_eq!(leadership(&image), (1, vec![1], vec![2]));
    stop(&mut image, 1);
    assert_eq!(leadership(&image), (-1, vec![1], vec![2]));
    restart(&mut image, 3, |_| {});
    assert_eq!(leadership(&image), (-1, vec![1], vec![2]));
    restart(&mut image, 2, |_| {});
    assert_eq!(leadership(&image), (2, vec![2], vec![1]));
    let mut restored = Image::default();
    restored
        .replay_all(&image.records().collect::<Vec<_>>())
        .unwrap();
    assert_eq!(restored, image, "a snapshot keeps eligible replicas");
    let both = request(&image, &[2, 3]);
    alter_isr(&mut image, &both).unwrap();
    assert_eq!(leadership(&image).2, Vec::<i32>::new());
}

#[test]
fn a_lower_minimum_ends_the_eligibility() {
    let mut image = cluster(2);
    topic(
        &mut image,
        assigned(&[&[1, 2]]),
        &[("min.insync.replicas", "2")],
    );
    stop(&mut image, 2);
    assert_eq!(leadership(&image), (1, vec![1], vec![2]));
    set(&mut image, "min.insync.replicas", "1");
    assert_eq!(
        leadership(&image),
        (1, vec![1], vec![]),
        "the high watermark moves again"
    );
}

fn set(image: &mut Image, option: &str, value: &str) {
    let change = Alter {
        name: option.into(),
        operation: Operation::Set(value.into()),
    };
    let altered = incremental_alter(
        image,
        &Resource::Topic(TopicRef::Name("t".into())),
        &[change],
        false,
    );
    commit(image, altered);
}

#[test]
fn a_broker_that_lost_records_is_not_eligible_while_another_one_is() {
    let mut image = cluster(2);
    topic(
        &mut image,
        assigned(&[&[1, 2]]),
        &[("min.insync.replicas", "2")],
    );
    stop(&mut image, 2);
    restart(&mut image, 1, |request| request.lost_writes = true);
    assert_eq!(
        leadership(&image),
        (-1, vec![2], vec![]),
        "broker 2 has everything and is awaited"
    );
    restart(&mut image, 2, |request| request.lost_writes = true);
    assert_eq!(
        leadership(&image),
        (2, vec![2], vec![]),
        "nobody has more than the last one"
    );
}

#[test]
fn a_synced_topic_continues_when_two_of_three_return_from_a_power_failure() {
    for (is_synced, expected) in [
        (true, (2, vec![2], vec![3])),
        (false, (-1, vec![3], vec![])),
    ] {
        let mut image = cluster(3);
        topic(
            &mut image,
            assigned(&[&[1, 2, 3]]),
            &[("flush.messages", "1")],
        );
        for id in [1, 2] {
            restart(&mut image, id, |request| {
                request.lost_writes = true;
                // The option alone does not count: the broker may have failed before it applied it.
                request
                    .synced_topics
                    .extend(is_synced.then_some(first().topic));
            });
        }
        stop(&mut image, 3);
        assert_eq!(leadership(&image), expected);
    }
}

#[test]
fn a_synced_topic_is_lost_with_its_disk() {
    let mut image = cluster(2);
    topic(&mut image, assigned(&[&[1, 2]]), &[("flush.messages", "1")]);
    [2, 1].into_iter().for_each(|id| stop(&mut image, id));
    restart(&mut image, 1, |request| {
        request.directory = DirectoryId(Uuid::from_u128(77));
        request.synced_topics.insert(first().topic);
    });
    assert_eq!(leadership(&image), (-1, vec![], vec![]));
}

#[test]
fn a_broker_with_a_new_disk_starts_without_records() {
    let mut image = cluster(2);
    topic(&mut image, assigned(&[&[1, 2]]), &[]);
    let new_disk = |request: &mut Register| request.directory = DirectoryId(Uuid::from_u128(77));
    let mut running = registration(1, 99, None);
    new_disk(&mut running);
    assert!(
        matches!(
            register(&image, &running),
            Err(Error::DirectoryChanged { .. })
        ),
        "it still runs"
    );
    stop(&mut image, 2);
    stop(&mut image, 1);
    restart(&mut image, 1, new_disk);
    assert_eq!(leadership(&image), (-1, vec![], vec![]));
    restart(&mut image, 2, |_| {});
    assert_eq!(
        leadership(&image).0,
        -1,
        "broker 2 misses acknowledged records"
    );
    let request = Elect {
        partition: first(),
        unclean: true,
    };
    let elected = elect(&image, request);
    commit(&mut image, elected);
    assert_eq!(leadership(&image), (2, vec![2], vec![]));
    assert!(elect(&image, request).unwrap().records.is_empty());
}

#[test]
fn an_unclean_leader_needs_the_topics_permission() {
    let mut image = cluster(2);
    topic(&mut image, assigned(&[&[1, 2]]), &[]);
    stop(&mut image, 2);
    stop(&mut image, 1);
    restart(&mut image, 2, |_| {});
    assert_eq!(leadership(&image), (-1, vec![1], vec![]));
    set(&mut image, "unclean.leader.election.enable", "true");
    assert_eq!(leadership(&image), (2, vec![2], vec![]));
}

#[test]
fn topics_grow_with_the_cluster_unless_their_factor_is_fixed() {
    let mut image = cluster(1);
    topic(
        &mut image,
        Layout::Counts {
            partitions: 2,
            replication_factor: 1,
            draw: 1,
        },
        &[],
    );
    for id in [2, 3, 4] {
        add_node(&mut image, id);
        if id == 2 {
            let fixed = Create {
                name: "fixed".into(),
                ..create("fixed", 2)
            };
            let created = topics::create(&image, &fixed);
            commit(&mut image, created);
        }
        balancer::balance(&mut image);
        assert_eq!(
            state(&image).replicas.len(),
            usize::try_from(id.min(3)).unwrap()
        );
    }
    assert_eq!(
        image.topic_named("fixed").unwrap().partitions[0]
            .replicas
            .len(),
        1
    );
    assert!(
        image
            .records()
            .any(|record| matches!(record, Record::FixedReplication { .. }))
    );
}

#[test]
fn a_removed_broker_leaves_its_replicas_to_others() {
    let mut image = cluster(4);
    topic(&mut image, assigned(&[&[1, 2, 3]]), MINIMUM_OF_ONE);
    stop(&mut image, 3);
    let gone = unregister(&image, BrokerId(3));
    commit(&mut image, gone);
    assert_eq!(state(&image).replicas, [1, 2, 4].map(BrokerId));
    let alone = request(&image, &[1]);
    alter_isr(&mut image, &alone).unwrap();
    stop(&mut image, 1);
    let refused = unregister(&image, ONE).unwrap_err().to_string();
    assert!(
        refused.contains("broker 1 has the only complete copy of t-0"),
        "{refused}"
    );
}
