//! Use of the disks of all nodes, for the balancer.

use crate::report::REPORT_TIMEOUT;
use crate::{Failure, Router};
use millstream_metadata::balancer::DiskReport;
use millstream_peer::{Api, Call};
use millstream_types::BrokerId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Serialize, Deserialize)]
pub(crate) struct ReportDisks;

impl Call for ReportDisks {
    const API: Api = Api::ReportDisks;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Router;
    type Answer = DiskReport;

    async fn run(&self, node: &Router) -> Result<DiskReport, Failure> {
        let mut free_bytes = 0u64;
        for folder in node.partitions.folders() {
            if !folder.is_broken
                && folder.refusal.is_none()
                && let Ok((free, _)) = node.runtime.disk.space(&folder.path).await
            {
                free_bytes = free_bytes.saturating_add(free);
            }
        }
        let replicas = node.partitions.all().into_iter();
        Ok(DiskReport {
            free_bytes,
            replicas: replicas.map(|one| (one.id(), one.size())).collect(),
        })
    }
}

impl Router {
    /// Returns the reports of the nodes that answer.
    pub async fn disk_reports(&self) -> BTreeMap<BrokerId, DiskReport> {
        let answers = self.report(&ReportDisks).await.into_iter();
        answers
            .filter_map(|(node, report)| Some((node, report.ok()?)))
            .collect()
    }
}
