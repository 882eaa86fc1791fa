//! Writers of Iceberg tables as a kind of objects.

use crate::object::{About, Finding, FindingKind, Footprint, ObjectKind};
use crate::{DeploymentSpec, DeploymentStatus, LakeSpec};

/// Describes the writers of tables. The topic option `lake.enable` creates and deletes them.
pub struct LakeObjects;

impl ObjectKind for LakeObjects {
    type Spec = LakeSpec;

    fn about(&self) -> About {
        About::of_tasks(LakeSpec::KIND, "", &[])
    }

    fn footprint(&self, name: &str, _: &LakeSpec) -> Footprint {
        Footprint {
            inputs: vec![name.to_owned()],
            ..Footprint::named(name)
        }
    }

    fn findings(&self, status: &DeploymentStatus) -> Vec<Finding> {
        let error = status.error.as_ref().map(|error| &error.message);
        let cause = error.or_else(|| status.lake.as_ref()?.warnings.first());
        Vec::from_iter(cause.map(|cause| FindingKind::LakeTable.with(format!(": {cause}"))))
    }
}
