//! The adapter that erases the type of a kind's spec, so that one registry can hold all kinds.

use super::{Finding, Footprint, Health, Object, ObjectKind, Probe, parse_spec};
use crate::{DeploymentStatus, Error};
use futures::future::BoxFuture;
use millstream_types::TimestampMs;
use serde_json::Value;

/// An [`ObjectKind`] that takes its specs as JSON.
pub trait AnyKind: Send + Sync {
    /// Checks the names and types of a spec's fields, as [`parse_spec`] does.
    fn check(&self, spec: &Value) -> Result<(), String>;

    /// See [`ObjectKind::has`]. A spec that does not parse counts, so that its object stays listed.
    fn has(&self, spec: &Value) -> bool;

    /// See [`ObjectKind::footprint_of`]. Returns `None` unless the kind [has](Self::has) the spec.
    fn footprint(&self, name: &str, spec: &Value) -> Option<Footprint>;

    /// See [`ObjectKind::acl_name`].
    fn acl_name(&self, name: &str) -> String;

    /// See [`ObjectKind::schema`].
    fn schema(&self) -> Option<Value>;

    /// See [`ObjectKind::findings`].
    fn findings(&self, status: &DeploymentStatus) -> Vec<Finding>;

    /// See [`ObjectKind::stored_time`].
    fn stored_time(&self, status: &DeploymentStatus) -> Option<TimestampMs>;

    /// See [`ObjectKind::health`].
    fn health<'a>(
        &'a self,
        object: &'a Object,
        probe: &'a dyn Probe,
    ) -> BoxFuture<'a, Result<Health, Error>>;
}

pub(super) struct Erased<K>(pub K);

impl<K: ObjectKind> AnyKind for Erased<K> {
    fn check(&self, spec: &Value) -> Result<(), String> {
        parse_spec::<K::Spec>(spec).map(drop)
    }

    fn has(&self, spec: &Value) -> bool {
        let parsed = parse_spec::<K::Spec>(spec).ok();
        parsed.is_none_or(|spec| self.0.has(&spec))
    }

    fn footprint(&self, name: &str, spec: &Value) -> Option<Footprint> {
        match parse_spec::<K::Spec>(spec) {
            Ok(spec) => self.0.has(&spec).then(|| self.0.footprint(name, &spec)),
            Err(_) => Some(Footprint::unknown(&self.0.acl_name(name))),
        }
    }

    fn acl_name(&self, name: &str) -> String {
        self.0.acl_name(name)
    }

    fn schema(&self) -> Option<Value> {
        self.0.schema()
    }

    fn findings(&self, status: &DeploymentStatus) -> Vec<Finding> {
        let mut findings = self.0.findings(status);
        findings.extend(Finding::rows_differ(status));
        findings
    }

    fn stored_time(&self, status: &DeploymentStatus) -> Option<TimestampMs> {
        self.0.stored_time(status)
    }

    fn health<'a>(
        &'a self,
        object: &'a Object,
        probe: &'a dyn Probe,
    ) -> BoxFuture<'a, Result<Health, Error>> {
        self.0.health(object, probe)
    }
}
