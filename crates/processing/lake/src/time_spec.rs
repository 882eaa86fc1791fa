//! The partition spec of a topic's own table: no field, or one transform of `_timestamp`.
//!
//! All live files have the same spec, because a table with files changes it only in a rebuild.

use crate::{Error, Table};
use iceberg::spec::{PartitionSpec, PartitionSpecRef, TableMetadata, Transform};
use millstream_schema::layout::TIMESTAMP;
use std::sync::Arc;

/// Names of the partition fields. Iceberg refuses a column with the name of such a field.
pub(crate) const FIELD_NAMES: [&str; 3] = ["_timestamp_hour", "_timestamp_day", "_timestamp_month"];

impl Table {
    /// Returns the spec of new files.
    pub(crate) fn spec(&self) -> &PartitionSpecRef {
        let staged = self.rebuild.as_ref().and_then(|one| one.spec.as_ref());
        staged.unwrap_or_else(|| self.metadata().default_partition_spec())
    }

    pub(crate) fn time_transform(&self) -> Option<Transform> {
        transform_of(self.spec())
    }

    /// Changes the spec of a table without files, or stages that of a rebuild.
    pub(crate) async fn partition_by(&mut self, transform: Option<Transform>) -> Result<(), Error> {
        if transform == self.time_transform() {
            return Ok(());
        }
        let spec = Some(self.spec_with(transform)?);
        if let Some(rebuild) = &mut self.rebuild {
            rebuild.spec = spec;
            return Ok(());
        }
        let mut change = self.change();
        change.spec = spec;
        self.publish(change).await
    }

    /// Returns a spec with the ids that its commit will give it, which the manifests need before.
    fn spec_with(&self, transform: Option<Transform>) -> Result<PartitionSpecRef, Error> {
        let known = || self.metadata().partition_specs_iter();
        if let Some(same) = known().find(|spec| transform_of(spec) == transform) {
            return Ok(same.clone());
        }
        let mut spec = PartitionSpec::builder(self.schema().clone())
            .with_spec_id(known().map(|spec| spec.spec_id() + 1).max().unwrap_or(0))
            .with_last_assigned_field_id(self.metadata().last_partition_id());
        if let Some(transform) = transform {
            let name = format!("{TIMESTAMP}_{transform}");
            spec = spec.add_partition_field(TIMESTAMP, name, transform)?;
        }
        Ok(Arc::new(spec.build()?))
    }
}

/// Returns whether the offsets of each partition of the topic ascend within each file, and from
/// file to file. Former specs count too, because a rebuild does not sort the rows of old files.
pub(crate) fn is_ordered(metadata: &TableMetadata) -> bool {
    let mut specs = metadata.partition_specs_iter();
    specs.all(|spec| spec.is_unpartitioned())
}

fn transform_of(spec: &PartitionSpec) -> Option<Transform> {
    spec.fields().first().map(|field| field.transform)
}
