//! A queue, which must deliver each message until a worker deletes it.

use super::Workload;
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::world::{self, eventually, one_in};
use async_trait::async_trait;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub struct Queue {
    cluster: &'static Cluster,
    url: Value,
    sent: u64,
    /// Acknowledged messages that the worker has not tried to delete.
    open: BTreeSet<String>,
    received: BTreeSet<String>,
}

impl Queue {
    pub async fn new(cluster: &'static Cluster) -> Self {
        let queue = json!({"QueueName": "jobs", "Attributes": {"VisibilityTimeout": "1"}});
        let created = eventually(async || cluster.sqs("CreateQueue", &queue).await).await;
        Self {
            cluster,
            url: created["QueueUrl"].clone(),
            sent: 0,
            open: BTreeSet::new(),
            received: BTreeSet::new(),
        }
    }

    async fn work(&mut self, deletes: bool) -> Result<(), String> {
        let request = json!({"QueueUrl": self.url, "MaxNumberOfMessages": 10});
        let response = self.cluster.sqs("ReceiveMessage", &request).await?;
        for message in response["Messages"].as_array().into_iter().flatten() {
            let body = message["Body"].as_str().unwrap();
            if !self.received.insert(body.to_owned()) {
                world::count("redelivery");
            }
            if deletes {
                self.open.remove(body);
                let request =
                    json!({"QueueUrl": self.url, "ReceiptHandle": message["ReceiptHandle"]});
                self.cluster.sqs("DeleteMessage", &request).await?;
            }
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl Workload for Queue {
    async fn step(&mut self) {
        self.sent += 1;
        let body = self.sent.to_string();
        let message = json!({"QueueUrl": self.url, "MessageBody": body});
        eventually(async || self.cluster.sqs("SendMessage", &message).await).await;
        self.open.insert(body);
        eventually(async || self.work(!one_in(3)).await).await;
    }

    async fn check(&mut self) {
        eventually(async || {
            self.work(true).await?;
            let missing = format!("the queue owes the messages {:?}", self.open);
            self.open.is_empty().then_some(()).ok_or(missing)
        })
        .await;
    }
}
