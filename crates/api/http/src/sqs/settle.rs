//! Receipt handles, and the operations that take them: deletion and change of visibility.

use super::batch::{self, Batch};
use super::error::{INVALID_RECEIPT, missing};
use super::{Answer, AwsError, Call, VISIBILITY_SECONDS, within};
use crate::v1::queues::Queue;
use millstream_events::WorkQueue;
use millstream_operations::{Receipt, Settle, Settled};
use serde::Deserialize;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::time::Duration;

/// Input of an operation on one message, or an entry of a batch.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Entry {
    queue_url: String,
    id: String,
    receipt_handle: String,
    visibility_timeout: Option<i64>,
}

/// Returns the change that an operation makes for an entry.
type Change = fn(&Entry) -> Answer<Settle>;

pub fn deletion(_: &Entry) -> Answer<Settle> {
    Ok(Settle::Delete)
}

pub fn visibility(entry: &Entry) -> Answer<Settle> {
    let seconds = within(
        "VisibilityTimeout",
        entry.visibility_timeout,
        VISIBILITY_SECONDS,
    )?;
    let seconds = seconds.ok_or_else(|| missing("VisibilityTimeout"))?;
    Ok(Settle::Hide(Duration::from_secs(seconds.into())))
}

/// Returns a receipt with a signature, so that no handle can be derived from another one.
pub fn handle_of(queue: &WorkQueue, receipt: Receipt) -> String {
    let text = receipt.to_string();
    format!("{text}{:016x}", signature(queue, &text))
}

impl Call {
    pub(super) async fn settle_one(&self, change: Change) -> Answer {
        let entry: Entry = self.input()?;
        let queue = self.queue_to_consume(&entry.queue_url).await?;
        let entries = [entry];
        match self.settle(&queue, &entries, change).await?.pop() {
            Some(Err(error)) if error.code != INVALID_RECEIPT => Err(error),
            Some(Ok(response)) => Ok(response),
            _ => Err(AwsError::new(
                INVALID_RECEIPT,
                "The input receipt handle is invalid.",
            )),
        }
    }

    pub(super) async fn settle_batch(&self, operation: &str, change: Change) -> Answer {
        let Batch::<Entry> { queue_url, entries } = self.input()?;
        let queue = self.queue_to_consume(&queue_url).await?;
        let ids: Vec<&str> = entries.iter().map(|entry| entry.id.as_str()).collect();
        batch::check_ids(operation, &ids)?;
        let results = self.settle(&queue, &entries, change).await?;
        Ok(batch::response(&ids, results))
    }

    /// Returns one result for each entry.
    async fn settle(
        &self,
        queue: &Queue,
        entries: &[Entry],
        change: Change,
    ) -> Answer<Vec<Answer>> {
        let mut results: Vec<Answer> = Vec::with_capacity(entries.len());
        let mut changes: Vec<(Receipt, Settle)> = Vec::with_capacity(entries.len());
        for entry in entries {
            let receipt = receipt_of(&queue.document.spec, &entry.receipt_handle);
            let receipt = receipt.ok_or_else(|| entry.invalid());
            let checked = receipt.and_then(|receipt| Ok((receipt, change(entry)?)));
            changes.extend(checked.as_ref().ok().copied());
            results.push(checked.map(|_| json!({})));
        }
        if changes.is_empty() {
            return Ok(results);
        }
        let outcomes = self
            .node
            .queues
            .settle(&queue.reference(), &changes)
            .await?;
        if changes.iter().any(|(_, change)| *change == Settle::Delete) {
            queue.make_room(&self.node).await;
        }
        let sent = (results.iter_mut().zip(entries)).filter(|(result, _)| result.is_ok());
        for ((result, entry), outcome) in sent.zip(outcomes) {
            match outcome {
                Settled::Done => {}
                Settled::InvalidReceipt => *result = Err(entry.invalid()),
                Settled::Gone => {
                    *result = Err(AwsError::invalid(format!(
                        "Value {} for parameter ReceiptHandle is invalid. Reason: Message does not exist or is not available for visibility timeout change.",
                        entry.receipt_handle
                    )));
                }
            }
        }
        Ok(results)
    }
}

impl Entry {
    fn invalid(&self) -> AwsError {
        let message = format!(
            "The input receipt handle {:?} is not a valid receipt handle.",
            self.receipt_handle
        );
        AwsError::new(INVALID_RECEIPT, message)
    }
}

fn receipt_of(queue: &WorkQueue, handle: &str) -> Option<Receipt> {
    let (text, given) = handle.split_at_checked(handle.len().checked_sub(16)?)?;
    let is_signed = u64::from_str_radix(given, 16) == Ok(signature(queue, text));
    Receipt::parse(text).filter(|_| is_signed)
}

/// The hash is cut short and receipts have one length, so it cannot be extended.
fn signature(queue: &WorkQueue, text: &str) -> u64 {
    let hash = Sha256::new_with_prefix(&queue.receipt_key)
        .chain_update(text)
        .finalize();
    let bytes = hash.iter().take(8);
    bytes.fold(0, |sum, byte| (sum << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::{Offset, PartitionIndex, TopicId, TopicPartition};
    use uuid::Uuid;

    #[test]
    fn only_the_queue_can_make_a_handle() {
        let queue = WorkQueue::new(1, "key");
        let receipt = |offset| Receipt {
            queue: 1,
            partition: TopicPartition::new(TopicId(Uuid::from_u128(9)), PartitionIndex(0)),
            offset: Offset(offset),
            count: 1,
        };
        let handle = handle_of(&queue, receipt(5));
        assert_eq!(receipt_of(&queue, &handle), Some(receipt(5)));
        for forged in [
            handle.replace(&receipt(5).to_string(), &receipt(6).to_string()),
            handle_of(&WorkQueue::new(1, "other"), receipt(5)),
            receipt(5).to_string(),
            format!("{}a", "é".repeat(20)),
            String::new(),
        ] {
            assert_eq!(receipt_of(&queue, &forged), None, "{forged}");
        }
    }
}
