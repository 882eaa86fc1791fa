//! Answers the calls of other nodes.

use crate::appends::{Append, Empty};
use crate::backup::{
    CopyPartition, GetBackupStatus, Pause, Progress, Resume, TakeCuts, WriteCheckpoint,
};
use crate::disks::ReportDisks;
use crate::figures::{Followers, Measure, Traffic};
use crate::groups::{DeleteGroup, DescribeGroup, ListGroups};
use crate::moves::CatchUp;
use crate::offsets::{Commit, Committed, DeleteOffsets};
use crate::reads::{GetBounds, GetCompaction, OffsetForTime, OffsetsAfter, Read};
use crate::report::Batched;
use crate::restore::FillReplica;
use crate::segments::ListSegments;
use crate::tiering::{AcceptLoss, Offload, TierStatus};
use crate::topics::{AwaitConfig, CheckLeads};
use crate::waits::Wait;
use crate::wire::{self, Request};
use crate::{Call, Router};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::ops::Range;
use std::time::Duration;

/// Numbers of the router's calls between nodes. Older versions sent audit events with 400,
/// and recovered a partition with 432.
pub const CALLS: Range<u16> = 401..450;
/// Longest wait for the metadata that the caller has.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);

impl Router {
    /// Answers a call of another node.
    ///
    /// # Errors
    /// The call is unknown or malformed, and has not run.
    pub async fn serve(&self, api: u16, request: Bytes) -> Result<Bytes, String> {
        let answer = match api {
            Read::API => self.answer::<Read>(request),
            GetBounds::API => self.answer::<GetBounds>(request),
            GetCompaction::API => self.answer::<GetCompaction>(request),
            OffsetForTime::API => self.answer::<OffsetForTime>(request),
            OffsetsAfter::API => self.answer::<OffsetsAfter>(request),
            Wait::API => self.answer::<Wait>(request),
            Append::API => self.answer::<Append>(request),
            Empty::API => self.answer::<Empty>(request),
            CheckLeads::API => self.answer::<CheckLeads>(request),
            AwaitConfig::API => self.answer::<AwaitConfig>(request),
            Commit::API => self.answer::<Commit>(request),
            Committed::API => self.answer::<Committed>(request),
            DeleteOffsets::API => self.answer::<DeleteOffsets>(request),
            ListGroups::API => self.answer::<ListGroups>(request),
            DescribeGroup::API => self.answer::<DescribeGroup>(request),
            DeleteGroup::API => self.answer::<DeleteGroup>(request),
            Batched::<Measure>::API => self.answer::<Batched<Measure>>(request),
            Batched::<CatchUp>::API => self.answer::<Batched<CatchUp>>(request),
            Batched::<Followers>::API => self.answer::<Batched<Followers>>(request),
            Batched::<ListSegments>::API => self.answer::<Batched<ListSegments>>(request),
            Batched::<TierStatus>::API => self.answer::<Batched<TierStatus>>(request),
            ReportDisks::API => self.answer::<ReportDisks>(request),
            Traffic::API => self.answer::<Traffic>(request),
            Offload::API => self.answer::<Offload>(request),
            AcceptLoss::API => self.answer::<AcceptLoss>(request),
            Pause::API => self.answer::<Pause>(request),
            Resume::API => self.answer::<Resume>(request),
            TakeCuts::API => self.answer::<TakeCuts>(request),
            CopyPartition::API => self.answer::<CopyPartition>(request),
            Progress::API => self.answer::<Progress>(request),
            GetBackupStatus::API => self.answer::<GetBackupStatus>(request),
            WriteCheckpoint::API => self.answer::<WriteCheckpoint>(request),
            FillReplica::API => self.answer::<FillReplica>(request),
            _ => {
                return Err(format!(
                    "call {api} is unknown; the node may have an older version of Millstream"
                ));
            }
        };
        answer.await
    }

    fn answer<C: Call>(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let (Request { applied, mut call }, batches) = wire::decode::<Request<C>>(request)?;
            call.set_batches(batches);
            // A node that can't store metadata still serves the partitions that only it has.
            let _ = self.quorum.wait_applied(applied, METADATA_TIMEOUT).await;
            let mut outcome = call.run(self).await;
            let batches = outcome.as_mut().ok().and_then(C::answer_batches);
            let batches = batches.map(std::mem::take).unwrap_or_default();
            wire::encode(&outcome, &batches)
        })
    }
}
