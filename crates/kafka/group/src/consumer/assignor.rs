//! Server-side assignors: pure functions from subscriptions and the previous assignment to the next
//! one.

mod range;
mod uniform;

use super::member::Partitions;
use millstream_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Balanced assignment with few moved partitions.
    Uniform,
    /// Per topic, each member gets a range of partitions. Topics of the same size are split alike.
    Range,
}

/// Subscription of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscriber {
    /// Instance id of a static member.
    pub instance: Option<String>,
    pub topics: BTreeSet<TopicId>,
}

/// Input of an assignor.
pub struct GroupSpec<'a> {
    pub members: &'a BTreeMap<Arc<str>, Subscriber>,
    /// Existing topics with their number of partitions.
    pub topics: &'a BTreeMap<TopicId, i32>,
    /// Previous assignment.
    pub before: &'a BTreeMap<Arc<str>, Arc<Partitions>>,
}

impl Assignor {
    /// All assignors. The first one is the default.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Kafka's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|assignor| assignor.name() == name)
    }

    /// Computes the assignment. Every partition of a subscribed topic gets exactly one owner.
    #[must_use]
    pub fn assign(self, spec: &GroupSpec<'_>) -> BTreeMap<Arc<str>, Partitions> {
        let mut assigned: BTreeMap<Arc<str>, Partitions> = spec
            .members
            .keys()
            .map(|member| (member.clone(), Partitions::new()))
            .collect();
        match self {
            Self::Uniform => uniform::assign(spec, &mut assigned),
            Self::Range => range::assign(spec, &mut assigned),
        }
        assigned
    }
}

fn assign_partition(
    assigned: &mut BTreeMap<Arc<str>, Partitions>,
    member: &Arc<str>,
    (topic, partition): (TopicId, i32),
) {
    if let Some(partitions) = assigned.get_mut(member) {
        partitions.entry(topic).or_default().insert(partition);
    }
}

#[cfg(test)]
#[path = "assignor_tests.rs"]
mod tests;
