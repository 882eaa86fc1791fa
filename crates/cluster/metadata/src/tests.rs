//! Tests of decisions: tables of requests and results, and properties of random histories.

mod access;
mod acl_index;
mod admission;
mod brokers;
mod bucket;
mod commands;
mod configs;
mod deployments;
mod features;
mod history;
mod links;
mod quotas;
mod records;
mod replication;
mod schemas;
mod scram;
mod topics;

use crate::balancer::{DiskReport, Goal, Schedule, start_moves};
use crate::brokers::tests::cluster;
use crate::topics::{Create, Layout};
use crate::{Decision, Error, Image};
use millstream_types::{BrokerId, TopicId};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Image with one unfenced broker.
fn one_broker() -> Image {
    cluster(&[(1, None, false)])
}

/// Applies the records of a decision and returns its answer.
fn commit<T>(image: &mut Image, decision: Result<Decision<T>, Error>) -> T {
    let decision = decision.unwrap();
    image.replay_all(&decision.records).unwrap();
    decision.answer
}

fn create(name: &str, id: u128) -> Create {
    Create {
        name: name.into(),
        id: TopicId(Uuid::from_u128(id)),
        layout: Layout::Counts {
            partitions: 3,
            replication_factor: 1,
            draw: 5,
        },
        configs: BTreeMap::new(),
        validate_only: false,
    }
}

fn assigned(partitions: &[&[i32]]) -> Layout {
    let replicas = |brokers: &&[i32]| brokers.iter().copied().map(BrokerId).collect();
    Layout::Assigned((0..).zip(partitions.iter().map(replicas)).collect())
}

/// Runs one round of a new controller's balancer, which leaves the leaders alone.
fn plan_moves(image: &Image) -> Decision<()> {
    balancer_round(image, &mut Schedule::default(), 0, Goal::Replicas)
}

fn balancer_round(image: &Image, schedule: &mut Schedule, minute: u64, goal: Goal) -> Decision<()> {
    let now = std::time::Duration::from_secs(minute * 60);
    if let Some(request) = schedule.observe(image, now, goal) {
        let report = DiskReport {
            free_bytes: 1 << 40,
            replicas: Vec::new(),
        };
        let reports = image.brokers().map(|broker| (broker.id, report.clone()));
        schedule.accept(request.compute(image, &reports.collect()), now);
    }
    start_moves(image, &schedule.next_moves(image))
}
