//! Client for the brokers that lead partitions which this broker follows: Kafka's Fetch over the
//! cluster listener.

mod session;

use async_trait::async_trait;
use millstream_metadata::{CLUSTER_LISTENER, Image};
use millstream_partition::{Controller, LeaderSession, Leaders};
use millstream_peer::{Channel, Client};
use millstream_types::BrokerId;
use session::Session;
use std::sync::Arc;
use tokio::sync::watch;

/// Connects to the leaders of partitions.
pub struct LeaderClient {
    local: BrokerId,
    client: Client,
    /// Image of the quorum, which has the brokers' addresses.
    image: watch::Receiver<Arc<Image>>,
    controller: Arc<dyn Controller>,
}

impl LeaderClient {
    #[must_use]
    pub fn new(
        local: BrokerId,
        client: Client,
        image: watch::Receiver<Arc<Image>>,
        controller: Arc<dyn Controller>,
    ) -> Self {
        Self {
            local,
            client,
            image,
            controller,
        }
    }

    fn address(&self, broker: BrokerId) -> Result<String, String> {
        let image = self.image.borrow();
        let listeners = image
            .broker(broker)
            .map(|broker| &broker.listeners[..])
            .unwrap_or_default();
        let listener = listeners
            .iter()
            .find(|listener| listener.name == CLUSTER_LISTENER);
        let listener = listener
            .ok_or_else(|| format!("broker {broker} has not registered a cluster listener"))?;
        let is_v6 = listener.host.contains(':');
        Ok(if is_v6 {
            format!("[{}]:{}", listener.host, listener.port)
        } else {
            format!("{}:{}", listener.host, listener.port)
        })
    }
}

#[async_trait]
impl Leaders for LeaderClient {
    async fn connect(&self, leader: BrokerId) -> Result<Box<dyn LeaderSession>, String> {
        let address = self.address(leader)?;
        let stream = self
            .client
            .open(&address, Channel::Kafka)
            .await
            .map_err(|error| error.to_string())?;
        Ok(Box::new(Session::new(
            stream,
            self.local,
            self.controller.broker_epoch(),
        )))
    }
}
