//! Every request that adds deployments or replicas stops at the limit, and no other request does.

use super::{assigned, create, plan_moves};
use crate::admission::{Capacity, Demand, Room};
use crate::brokers::tests::{registration, unfence};
use crate::brokers::{Fence, FormCluster, Register};
use crate::deployments::{self, Put};
use crate::links::{self, Follow, SourceTopic};
use crate::partitions::Grow;
use crate::reassignment::{Reassign, SetReplicas};
use crate::restore::{Begin, Restore};
use crate::topics::{Create, Delete, Ensure, Layout, Recover, Renew, TopicRef};
use crate::{AUTOMATIC, Batch, Command, DeploymentRecord, Error, Image, Request, owners};
use millstream_types::{BrokerId, ClusterId, PartitionIndex, TopicId, TopicPartition};
use serde_json::json;
use std::collections::BTreeMap;
use uuid::Uuid;

const MIB: u64 = 1 << 20;

/// Commits a request, and compares the sums of the image with those of a pass over everything.
fn run(image: &mut Image, request: &Request) -> Result<(), Error> {
    let decision = request.decide(image)?;
    if let crate::Answer::Reassign(results) = decision.answer {
        results.into_iter().try_for_each(|result| result)?;
    }
    image.replay_all(&decision.records).unwrap();
    for (node, room) in image.rooms() {
        let all = image.topics().flat_map(|topic| &topic.partitions);
        let own = all.filter(|partition| partition.replicas.contains(&node));
        assert_eq!(room.replicas.used, own.count() as u64);
    }
    let mut loaded = Image::default();
    loaded.replay_all(&Vec::from_iter(image.records())).unwrap();
    assert_eq!(loaded, *image);
    Ok(())
}

fn commit(image: &mut Image, command: impl Command) {
    run(image, &command.into_request()).unwrap();
}

/// Starts or restarts a node with room for this many MiB of deployments, and this many replicas.
fn start(image: &mut Image, node: i32, mib: u64, replicas: u64) {
    let incarnation = u128::try_from(image.last_broker_epoch().0 + 2).unwrap();
    let capacity = Capacity {
        pool_bytes: Some(mib * 2 * MIB),
        files: Some(replicas * 4),
    };
    let request = Register {
        capacity,
        ..registration(node, incarnation, None)
    };
    commit(image, request);
    unfence(image, node);
}

fn nodes(mib: &[u64], replicas: u64) -> Image {
    let mut image = Image::default();
    let cluster_id = ClusterId(Uuid::from_u128(9));
    commit(&mut image, FormCluster { cluster_id });
    for (node, mib) in (1..).zip(mib) {
        start(&mut image, node, *mib, replicas);
    }
    image
}

fn put(name: &str, generation: u32, mib: u64, state: &str) -> Request {
    let value = json!({"counted_bytes": mib * MIB, "state": state, "spec": generation});
    let record = DeploymentRecord {
        kind: links::KIND.into(),
        name: name.into(),
        generation,
        value: value.into(),
    };
    Put(record).into_request()
}

fn batch(requests: Vec<Request>) -> Request {
    let sender = None;
    Batch { sender, requests }.into_request()
}

fn topic(name: &str, id: u128, partitions: i32) -> Create {
    let layout = Layout::Counts {
        partitions,
        replication_factor: AUTOMATIC,
        draw: 0,
    };
    Create {
        layout,
        ..create(name, id)
    }
}

fn named(name: &str) -> TopicRef {
    TopicRef::Name(name.into())
}

#[test]
fn the_room_for_deployments_follows_the_smallest_node_and_spares_one() {
    for (sizes, expected) in [
        (&[40][..], 10),
        (&[400, 40], 20),
        (&[40, 40, 400], 20),
        (&[400, 40, 400, 400, 400], 40),
    ] {
        let image = &mut nodes(sizes, 1);
        let deploy = |at: &u64| run(image, &put(&format!("d{at}"), 1, 4, "running")).is_err();
        assert_eq!((0..100).find(deploy), Some(expected), "{sizes:?}");
        let used = expected * 4 * MIB;
        let max = Some(used);
        assert_eq!(image.deployment_room(), Room { used, max });
        let rooms = image.rooms().into_values();
        let owned: u64 = rooms.map(|room| room.deployment_bytes.used).sum();
        assert_eq!(owned, used);
    }
}

#[test]
fn only_a_deploy_that_grows_is_refused() {
    let mut full = nodes(&[8, 8, 8], 1);
    for name in ["a", "b"] {
        run(&mut full, &put(name, 1, 8, "running")).unwrap();
    }
    let error = run(&mut full, &put("c", 1, 1, "running")).unwrap_err();
    assert_eq!(
        error.to_string(),
        "no room for connector \"c\": it counts 1 MiB more, and deployments already count 16 of at most 16 MiB; raise node.memory.bytes on node 1, which has the least, or delete deployments, because paused ones count too"
    );
    let mut above = full.clone();
    start(&mut above, 2, 1, 1);
    let epoch = above.broker(BrokerId(3)).unwrap().epoch;
    let broker = BrokerId(3);
    commit(&mut above, Fence { broker, epoch });
    above.replay_all(&owners::replace_fenced(&above)).unwrap();
    assert_eq!(above.rooms()[&broker].deployment_bytes.used, 0);
    let delete = deployments::Delete {
        kind: links::KIND.into(),
        name: "a".into(),
    };
    let swap = batch(vec![delete.into_request(), put("c", 1, 8, "running")]);
    let shrink = put("a", 2, 7, "running");
    let two = vec![put("c", 1, 1, "running"), put("d", 1, 1, "running")];
    // Each request, and whether it is admitted at the limit and above it.
    for (at, (request, expected)) in [
        (put("c", 1, 1, "paused"), [false, false]),
        (put("a", 2, 9, "running"), [false, false]),
        (batch([vec![shrink.clone()], two].concat()), [false, false]),
        (swap, [true, false]),
        (put("c", 1, 0, "running"), [true, true]),
        (put("a", 2, 8, "running"), [true, true]),
        (put("a", 1, 8, "paused"), [true, true]),
        (shrink, [true, true]),
    ]
    .into_iter()
    .enumerate()
    {
        let admitted = [&full, &above].map(|image| match run(&mut image.clone(), &request) {
            Ok(()) => true,
            Err(Error::NoRoom { .. }) => false,
            Err(other) => panic!("{at}: {other}"),
        });
        assert_eq!(admitted, expected, "{at}");
    }
}

/// Three nodes with a link. Topic `all` has a replica on each, and `few` two on nodes 1 and 2 each.
fn with_topics(free_on_third: u64) -> Image {
    let mut image = nodes(&[1, 1, 1], 100);
    run(&mut image, &put("link", 1, 0, "running")).unwrap();
    commit(&mut image, topic("all", 1, 1));
    let layout = assigned(&[&[1, 2], &[2, 1]]);
    let few = Create {
        layout,
        ..create("few", 2)
    };
    commit(&mut image, few);
    start(&mut image, 3, 1, 1 + free_on_third);
    image
}

/// Requests that each add two replicas to node 3.
fn growing_requests() -> Vec<Request> {
    let new = topic("new", 3, 2);
    let grow = |validate_only| Grow {
        topic: named("all"),
        count: 3,
        assignments: None,
        draw: 0,
        validate_only,
    };
    let target = |index| {
        let id = TopicPartition::new(create("few", 2).id, PartitionIndex(index));
        (id, Some(vec![BrokerId(1), BrokerId(3)]))
    };
    let follow = Follow {
        link: "link".into(),
        source: SourceTopic {
            name: "copy".into(),
            id: TopicId::ZERO,
            partitions: 2,
            configs: BTreeMap::new(),
        },
        id: TopicId(Uuid::from_u128(4)),
        draw: 0,
    };
    let validated = Create {
        validate_only: true,
        ..new.clone()
    };
    let by_hand = Create {
        layout: assigned(&[&[3], &[3]]),
        ..new.clone()
    };
    let moves = Reassign {
        targets: vec![target(0), target(1)],
        may_change_factor: false,
    };
    let factor = SetReplicas {
        topic: named("few"),
        replicas: 3,
    };
    vec![
        new.clone().into_request(),
        Ensure(new).into_request(),
        validated.into_request(),
        by_hand.into_request(),
        grow(false).into_request(),
        grow(true).into_request(),
        follow.into_request(),
        moves.into_request(),
        factor.into_request(),
        batch(vec![
            topic("one", 5, 1).into_request(),
            topic("two", 6, 1).into_request(),
        ]),
    ]
}

#[test]
fn every_way_to_add_replicas_stops_at_a_quarter_of_the_files() {
    for request in growing_requests() {
        run(&mut with_topics(2), &request).unwrap();
        let error = run(&mut with_topics(1), &request).unwrap_err().to_string();
        for part in [
            "no room for",
            "node 3 has",
            "at most 2 replicas",
            "8 open files",
        ] {
            assert!(error.contains(part), "{request:?}: {error}");
        }
    }
}

#[test]
fn a_demand_is_refused_if_no_placement_fits() {
    for (partitions, fits) in [
        (vec![(2, AUTOMATIC)], true),
        (vec![(3, AUTOMATIC)], false),
        (vec![(1, 3), (1, 3), (1, 3)], false),
        (vec![(98, 2)], true),
        (vec![(99, 2)], false),
        (vec![(196, 1)], true),
        (vec![(197, 1)], false),
        (vec![(u32::MAX, i16::MAX)], false),
    ] {
        let demand = Demand {
            deployment_bytes: 0,
            partitions,
        };
        let checked = demand.check(&with_topics(2), "it");
        assert_eq!(checked.is_ok(), fits, "{demand:?}");
    }
}

#[test]
fn a_full_node_takes_internal_topics_replacements_restores_and_repairs() {
    let mut above = with_topics(0);
    commit(&mut above, topic("__consumer_offsets", 7, 5));
    let delete = Delete {
        topic: named("all"),
    };
    let restore = Begin {
        restore: Restore {
            checkpoint: None,
            is_whole: false,
            is_rehearsal: false,
        },
        records: Vec::new(),
        topics: vec![Recover {
            create: topic("restored", 3, 2),
            leader_epochs: Vec::new(),
        }],
        known: [].into(),
    };
    let same_factor = SetReplicas {
        topic: named("few"),
        replicas: 2,
    };
    for request in [
        Ensure(topic("all", 3, 1)).into_request(),
        Renew(topic("again", 3, 1)).into_request(),
        batch(vec![
            delete.into_request(),
            topic("all", 3, 1).into_request(),
        ]),
        restore.into_request(),
        same_factor.into_request(),
    ] {
        let outcome = run(&mut above.clone(), &request);
        assert_eq!(outcome, Ok(()), "{request:?}");
    }
    // The topics of a single node get more replicas when a second one joins.
    let mut single = nodes(&[1], 3);
    commit(&mut single, topic("t", 1, 3));
    start(&mut single, 2, 1, 0);
    single.replay_all(&plan_moves(&single).records).unwrap();
    assert!(single.rooms()[&BrokerId(2)].replicas.used > 0);
}
