//! Derives the rights needed to run or see a deployment from its footprint.

use crate::Right;
use millstream_task::object::Registry;
use millstream_task::{DeploymentKey, DeploymentKind};
use serde_json::Value;

/// Resources that a deployment uses.
pub struct Footprint {
    pub reads: Vec<String>,
    writes: Vec<String>,
    /// Input that is created and deleted with the deployment.
    own_input: Option<String>,
    group: String,
    /// Set if the deployment uses nothing but topics: no files, no network and no secrets of the
    /// node.
    is_contained: bool,
}

impl Footprint {
    pub fn of(key: &DeploymentKey, spec: &Value, kinds: &Registry) -> Self {
        let all = kinds.footprint(key.kind.as_str(), &key.name, spec);
        let reaches_further = match key.kind {
            // Without inputs it is a source, or it gets the records of other users.
            DeploymentKind::Function => all.inputs.len() == all.by_key.len(),
            DeploymentKind::Alert | DeploymentKind::Lake => true,
            DeploymentKind::Stream => false,
            // A function can have secrets and access to the network.
            _ => (all.uses.iter()).any(|id| ["function", "destination"].contains(&id.kind)),
        };
        Self {
            writes: all.writes().cloned().collect(),
            own_input: all.own_input().cloned(),
            group: key.group(),
            is_contained: !all.needs_admin() && !reaches_further,
            reads: all.inputs,
        }
    }

    /// Returns the rights to deploy, change or delete the deployment. They include the right to
    /// create its missing output topics.
    pub fn to_run(&self, exists: impl Fn(&str) -> bool) -> Vec<Right<'_>> {
        let mut rights = Vec::from_iter((!self.is_contained).then_some(Right::Admin));
        rights.extend(self.reads.iter().map(|topic| Right::Read(topic)));
        rights.extend(self.writes.iter().map(|topic| Right::Write(topic)));
        rights.extend(
            self.writes
                .iter()
                .chain(&self.own_input)
                .filter(|topic| !exists(topic))
                .map(|topic| Right::Create(topic)),
        );
        rights.extend(self.own_input.as_deref().map(Right::Delete));
        // Without this, every reader could deploy and delete functions that have no output.
        rights.extend(
            (self.is_contained && self.writes.is_empty())
                .then_some(Right::ChangeGroup(&self.group)),
        );
        rights
    }

    pub fn to_see(&self) -> Vec<Right<'_>> {
        let quoted = if self.reads.is_empty() {
            &self.writes
        } else {
            &self.reads
        };
        if quoted.is_empty() {
            return vec![Right::Admin];
        }
        let described = self.writes.iter().map(|topic| Right::Describe(topic));
        quoted
            .iter()
            .map(|topic| Right::Read(topic))
            .chain(described)
            .collect()
    }
}
