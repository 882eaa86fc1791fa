//! Finds the racks whose loss would stop the cluster or a partition.
//!
//! Only the places of votes and replicas count, because a node that is down or lags is a problem of
//! its own. A node without a rack is never lost with another one.

use crate::adapters::nodes::describe_partitions;
use millstream_metadata::Image;
use millstream_operations::{Problem, ProblemKind};
use millstream_types::BrokerId;
use std::collections::BTreeMap;

pub fn problems(image: &Image, voters: &[BrokerId]) -> Vec<Problem> {
    let mut racks: BTreeMap<&str, Vec<BrokerId>> = BTreeMap::new();
    for broker in image.brokers() {
        if let Some(rack) = &broker.rack {
            racks.entry(rack).or_default().push(broker.id);
        }
    }
    // The operator of a single node knows that everything depends on it.
    if image.brokers().count() < 2 {
        return Vec::new();
    }
    let problem = |(rack, nodes): (&str, Vec<BrokerId>)| {
        let left = |all: &[BrokerId]| all.iter().filter(|one| !nodes.contains(one)).count();
        let stopped = if left(voters) * 2 <= voters.len() {
            "the cluster".to_owned()
        } else {
            describe_partitions(image, |topic, one| left(&one.replicas) < topic.min_isr(one))?
        };
        let ids = Vec::from_iter(nodes.iter().map(ToString::to_string)).join(", ");
        let message = format!("the loss of rack {rack} (node {ids}) would stop {stopped}");
        Some(Problem::new(
            ProblemKind::RackRisk,
            format!("rack {rack}"),
            message,
        ))
    };
    racks.into_iter().filter_map(problem).collect()
}
