//! State of the cluster's nodes, and what depends on each of them.

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use millstream_metadata::admission::Room;
use millstream_metadata::leaders::Elect;
use millstream_metadata::owners::shards;
use millstream_metadata::{Broker, CLUSTER_LISTENER, Image, Partition, Topic, automatic_factor};
use millstream_operations::{BrokerRow, NodeStatus, RoomLeft, UncleanElection};
use millstream_quorum::{
    Error as QuorumError, Handle as Quorum, Link, NodeHealth, QuorumState, node_address,
};
use millstream_task::DeploymentKind;
use millstream_types::{BrokerId, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of elections that wait for the controller together.
const CONCURRENT_ELECTIONS_MAX: usize = 64;
/// Number of topics that a risk names.
const NAMED_TOPICS_MAX: usize = 3;
const NO_MAJORITY: &str = "less than a majority of the voters answers: writes wait until more nodes run; if their disks are lost for good, stop this node and run `millstream cluster recover-quorum FOLDER`";

/// Describes every registered node.
pub fn rows(quorum: &Quorum) -> Vec<BrokerRow> {
    let image = quorum.image();
    let state = quorum.state();
    let mut rows: Vec<BrokerRow> = image
        .brokers()
        .map(|broker| row(&image, &state, broker))
        .collect();
    if !quorum.reaches_majority() {
        rows.iter_mut()
            .for_each(|row| NO_MAJORITY.clone_into(&mut row.at_risk));
    }
    rows
}

/// Calls and describes every registered node.
pub async fn statuses(quorum: &Quorum) -> Vec<NodeStatus> {
    let rooms = rooms_left(&quorum.image());
    let status = async |mut row: BrokerRow| {
        let health = quorum.health_of(BrokerId(row.node)).await;
        let answers = health.is_some();
        let NodeHealth {
            disks,
            balancer,
            memory,
        } = health.unwrap_or_default();
        if answers && row.fenced && ![NO_MAJORITY, ""].contains(&row.at_risk.as_str()) {
            "some partitions are offline until this node has finished its start and reaches the others"
                .clone_into(&mut row.at_risk);
        }
        let safe_to_stop = row.at_risk.is_empty();
        row.at_risk = disks.problem.unwrap_or(row.at_risk);
        let cluster_address = node_address(&quorum.image(), BrokerId(row.node)).unwrap_or_default();
        NodeStatus {
            leaving: quorum.image().is_removed(BrokerId(row.node)),
            balancer,
            memory_bytes: memory,
            room: rooms.get(&BrokerId(row.node)).copied().unwrap_or_default(),
            row,
            cluster_address,
            answers,
            safe_to_stop,
        }
    };
    let mut nodes = join_all(rows(quorum).into_iter().map(status)).await;
    add_risk_of_silent_node(&mut nodes);
    nodes
}

/// Returns the room that admission leaves, as each registered node shows it.
pub fn rooms_left(image: &Image) -> BTreeMap<BrokerId, RoomLeft> {
    let left = |room: Room| room.max.map(|max| max.saturating_sub(room.used));
    let bytes = left(image.deployment_room());
    let count = |kind: DeploymentKind| bytes?.checked_div(kind.counted_bytes());
    let rooms = image.rooms().into_iter().map(|(node, room)| {
        let room = RoomLeft {
            views: count(DeploymentKind::Stream),
            functions: count(DeploymentKind::Function),
            replicas: left(room.replicas),
        };
        (node, room)
    });
    rooms.collect()
}

/// The metadata count a node as running until it is fenced. While such a node does not answer, they
/// cannot show that another one is safe to stop.
fn add_risk_of_silent_node(nodes: &mut [NodeStatus]) {
    let silent = nodes.iter().find(|one| !one.answers && !one.row.fenced);
    let Some(silent) = silent.map(|one| one.row.node) else {
        return;
    };
    for one in nodes.iter_mut().filter(|one| one.answers) {
        one.safe_to_stop = false;
        if one.row.at_risk.is_empty() {
            one.row.at_risk = format!("node {silent} does not answer, so it may not take over");
        }
    }
}

/// Describes a broken link.
pub fn describe_link(image: &Image, Link { from, to }: Link) -> String {
    let address = node_address(image, to).unwrap_or_default();
    format!("node {from} can't reach node {to} at {address}, although both run")
}

/// Holds an unclean election for each partition that has no leader.
pub async fn accept_loss(quorum: &Quorum) -> Result<Vec<UncleanElection>, QuorumError> {
    let image = quorum.image();
    let mut offline = Vec::new();
    for topic in image.topics() {
        let without_leader = topic
            .partitions()
            .filter(|(_, state)| state.leader == BrokerId::NONE);
        offline.extend(
            without_leader
                .map(|(index, _)| (topic.name.to_string(), TopicPartition::new(topic.id, index))),
        );
    }
    let elect = |(topic, partition): (String, TopicPartition)| async move {
        match quorum
            .ask(Elect {
                partition,
                unclean: true,
            })
            .await
        {
            // The controller refuses if no replica runs.
            Ok(()) | Err(QuorumError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
        let leader = quorum
            .image()
            .partition(partition)
            .map(|state| state.leader)
            .filter(|id| *id != BrokerId::NONE);
        if let Some(leader) = leader {
            tracing::warn!(topic, partition = partition.partition.0, %leader, "an operator has accepted the loss of records that the new leader lacks");
        }
        Ok(UncleanElection {
            topic,
            partition: partition.partition.0,
            leader: leader.map(|id| id.0),
        })
    };
    futures::stream::iter(offline)
        .map(elect)
        .buffered(CONCURRENT_ELECTIONS_MAX)
        .try_collect()
        .await
}

/// Describes the partitions that have no leader because their last in-sync replica has lost
/// records.
pub fn describe_leaderless(image: &Image) -> Option<String> {
    let lost = describe_partitions(image, |_, one| one.isr.is_empty());
    lost.map(|lost| format!(
        "{lost} are offline now, because their last in-sync replica has lost records or its disk: start all nodes, then accept a possible loss with `millstream cluster accept-loss`"
    ))
}

/// Checks that a starting node has caught up. Waiting does not help a replica that is offline or
/// has no leader, and no partition depends on a new replica.
pub fn check_in_sync(image: &Image, node: BrokerId) -> Result<(), String> {
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    let lagging = partitions.filter(|one| {
        one.replicas.contains(&node)
            && !one.isr.contains(&node)
            && !one.offline.contains(&node)
            && !one.adding.contains(&node)
            && one.leader != BrokerId::NONE
    });
    match lagging.count() {
        0 => Ok(()),
        count => Err(format!("{count} replicas are not in sync yet")),
    }
}

/// Counts the matching partitions and names their topics, if there are any.
pub fn describe_partitions(
    image: &Image,
    matches: impl Fn(&Topic, &Partition) -> bool,
) -> Option<String> {
    let mut count = 0;
    let mut names: Vec<&str> = Vec::new();
    for topic in image.topics() {
        let own = topic
            .partitions
            .iter()
            .filter(|one| matches(topic, one))
            .count();
        count += own;
        names.extend((own > 0).then_some(&*topic.name));
    }
    // Internal topics come last.
    names.sort_by_key(|name| name.starts_with('_'));
    let more = match names.len().saturating_sub(NAMED_TOPICS_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    names.truncate(NAMED_TOPICS_MAX);
    (count > 0).then(|| format!("{count} partitions ({}{more})", names.join(", ")))
}

fn row(image: &Image, quorum: &QuorumState, broker: &Broker) -> BrokerRow {
    let id = broker.id;
    let partitions = || image.topics().flat_map(|topic| topic.partitions.iter());
    let replicas = || partitions().filter(|one| one.replicas.contains(&id));
    let listener = broker
        .listeners
        .iter()
        .find(|listener| listener.name != CLUSTER_LISTENER);
    BrokerRow {
        node: id.0,
        address: listener.map_or_else(String::new, |one| format!("{}:{}", one.host, one.port)),
        epoch: broker.epoch.0,
        controller: quorum.leader == Some(id),
        fenced: broker.fenced,
        voter: quorum.voters.contains(&id),
        topics: image.topics().count(),
        leaders: partitions().filter(|one| one.leader == id).count(),
        deployments: image
            .deployments()
            .keys()
            .flat_map(|key| {
                shards::active(image, key)
                    .map(|shard| shard.owner)
                    .chain(image.owner(key))
            })
            .filter(|owner| owner.node == id)
            .count(),
        replicas: replicas().count(),
        out_of_sync: replicas().filter(|one| !one.isr.contains(&id)).count()
            + pending_replicas(image, id),
        at_risk: if broker.fenced {
            fenced_risk(image, broker)
        } else {
            at_risk(image, quorum, id)
        },
    }
}

/// Counts the replicas that the controller is about to add to a new node, if every node gets a
/// replica of each partition.
fn pending_replicas(image: &Image, node: BrokerId) -> usize {
    if automatic_factor(image) < image.brokers().count() {
        return 0;
    }
    let partitions = image
        .topics()
        .filter(|topic| !topic.fixed_replication)
        .flat_map(|topic| topic.partitions.iter());
    partitions
        .filter(|one| !one.replicas.contains(&node))
        .count()
}

/// Describes the partitions that have no leader until this fenced node returns, or else the node
/// that has replaced it.
fn fenced_risk(image: &Image, broker: &Broker) -> String {
    let node = broker.id;
    let address = node_address(image, broker.id);
    let has_replaced = |other: &&Arc<Broker>| {
        !other.fenced && address.is_some() && node_address(image, other.id) == address
    };
    let waits = |one: &Partition| one.leader == BrokerId::NONE && one.isr.contains(&node);
    let mut partitions = image.topics().flat_map(|topic| topic.partitions.iter());
    let is_replicated = partitions.any(|one| waits(one) && one.replicas.len() > 1);
    match describe_partitions(image, |_, one| waits(one)) {
        None => image.brokers().find(has_replaced).map_or_else(String::new, |successor| {
            let successor = successor.id;
            format!("node {successor} has taken over this address: run `millstream cluster remove {node}`, so that node {successor} gets the replicas and the vote now")
        }),
        Some(offline) if !is_replicated => {
            format!("{offline} are offline now, because they have no other replica: start this node")
        }
        Some(offline) => format!(
            "{offline} are offline now: start this node, or accept a possible loss with `millstream cluster accept-loss`"
        ),
    }
}

/// Describes what the cluster would lose without this node.
fn at_risk(image: &Image, quorum: &QuorumState, node: BrokerId) -> String {
    if let Some(offline) = describe_leaderless(image).filter(|_| quorum.leader == Some(node)) {
        return offline;
    }
    let offline = image
        .topics()
        .flat_map(|topic| &topic.partitions)
        .filter(|one| one.offline.contains(&node))
        .count();
    if offline > 0 {
        return format!("{offline} of its replicas take no writes; its log names the errors");
    }
    let others = |partition: &Partition| {
        partition
            .isr
            .iter()
            .filter(|id| **id != node && image.takes_work(**id))
            .count()
    };
    let offline = describe_partitions(image, |_, one| one.isr.contains(&node) && others(one) == 0);
    let read_only = describe_partitions(image, |topic, one| {
        one.isr.contains(&node) && (1..topic.min_isr(one)).contains(&others(one))
    });
    let voters = quorum.voters.iter();
    let alive = voters
        .filter(|id| **id != node && image.takes_work(**id))
        .count();
    let loses_majority = quorum.voters.contains(&node) && alive * 2 <= quorum.voters.len();
    let mut risks = Vec::new();
    risks.extend(offline.map(|offline| format!("{offline} offline")));
    risks.extend(read_only.map(|read_only| format!("{read_only} refuse acks=all")));
    if loses_majority {
        let risk = if image.has_several_brokers() {
            "the others would have no majority"
        } else {
            "there is no other node"
        };
        risks.push(format!("{risk}, so none could take over"));
    }
    if risks.is_empty() {
        String::new()
    } else {
        format!("without it: {}", risks.join("; "))
    }
}
