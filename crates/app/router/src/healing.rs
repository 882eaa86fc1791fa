//! Copies of batches from any replica, for the repair of a damaged one.

use crate::report::REPORT_TIMEOUT;
use crate::{Failure, Router};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_partition::Replicas;
use millstream_peer::{Api, Call};
use millstream_record::{Batch, check_stored};
use millstream_storage::{INTACT_BYTES, Intact};
use millstream_types::{BrokerId, Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

#[async_trait]
impl Replicas for Router {
    async fn read_intact(
        &self,
        node: BrokerId,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Option<Intact> {
        let call = ReadIntact { partition, offsets };
        let answer = self.at_node(node, &call).await.ok()?;
        let (batches, problem) = check_stored(answer.batches.concat().into());
        problem.is_none().then_some(Intact {
            batches,
            skips_damage: answer.skips_damage,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadIntact {
    partition: TopicPartition,
    offsets: Range<Offset>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct IntactBatches {
    #[serde(skip)]
    batches: Vec<Bytes>,
    skips_damage: bool,
}

impl Call for ReadIntact {
    const API: Api = Api::ReadIntact;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Router;
    type Answer = IntactBatches;

    async fn run(&self, node: &Router) -> Result<IntactBatches, Failure> {
        let offsets = self.offsets.clone();
        let intact = node.partitions.read_intact(self.partition, offsets).await?;
        let batches: Vec<Bytes> = intact.batches.into_iter().map(Batch::into_bytes).collect();
        Ok(IntactBatches {
            batches: vec![batches.concat().into()],
            skips_damage: intact.skips_damage,
        })
    }

    fn answer_batches(answer: &mut IntactBatches) -> Option<&mut Vec<Bytes>> {
        Some(&mut answer.batches)
    }

    fn answer_bytes(&self) -> usize {
        INTACT_BYTES
    }
}
