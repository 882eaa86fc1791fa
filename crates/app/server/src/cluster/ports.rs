//! Ports of the partitions to the other nodes: the controller through the metadata quorum, the
//! leaders through Kafka's Fetch.

use async_trait::async_trait;
use millstream_broker::LeaderClient;
use millstream_metadata::{AlterIsr, ReportLogs, ReportOffline};
use millstream_partition::{ClusterPorts, Controller, IsrChange, IsrRefused};
use millstream_peer::Client;
use millstream_quorum::Handle as Quorum;
use millstream_types::{BrokerEpoch, TopicId, TopicPartition};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Creates the ports.
pub fn cluster_ports(quorum: &Quorum, client: &Client) -> ClusterPorts {
    let controller: Arc<dyn Controller> = Arc::new(IsrController(quorum.clone()));
    let leaders = LeaderClient::new(
        quorum.node_id(),
        client.clone(),
        quorum.watch(),
        controller.clone(),
    );
    ClusterPorts {
        controller,
        leaders: Arc::new(leaders),
    }
}

struct IsrController(Quorum);

#[async_trait]
impl Controller for IsrController {
    async fn alter_isr(
        &self,
        changes: Vec<IsrChange>,
    ) -> Result<Vec<(TopicPartition, Result<(), IsrRefused>)>, String> {
        let request = AlterIsr {
            broker: self.0.node_id(),
            broker_epoch: self.broker_epoch(),
            changes,
        };
        self.0.ask(request).await.map_err(|error| error.to_string())
    }

    async fn report_logs(&self, request: ReportLogs) -> Result<bool, String> {
        self.0.ask(request).await.map_err(|error| error.to_string())
    }

    async fn report_offline(&self, request: ReportOffline) -> Result<(), String> {
        self.0.ask(request).await.map_err(|error| error.to_string())
    }

    async fn synced_topics(&self) -> BTreeSet<TopicId> {
        self.0.synced_topics().await
    }

    async fn store_synced_topics(&self, topics: BTreeSet<TopicId>) -> Result<(), String> {
        self.0
            .store_synced_topics(topics)
            .await
            .map_err(|error| error.to_string())
    }

    fn broker_epoch(&self) -> BrokerEpoch {
        self.0.broker_epoch().unwrap_or(BrokerEpoch::NONE)
    }
}
