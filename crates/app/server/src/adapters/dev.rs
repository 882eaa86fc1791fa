//! The advertised address of a node of `serve --dev`.

use async_trait::async_trait;
use millstream_metadata::{BrokerRecord, Decision, Image, Record};
use millstream_quorum::Handle as Quorum;
use millstream_task::Error;

pub struct QuorumDevNode(pub Quorum);

#[async_trait]
impl millstream_http::DevNode for QuorumDevNode {
    async fn advertise(&self, host: &str, port: u16) -> Result<(), Error> {
        let node = self.0.node_id();
        let decide = |image: &Image| {
            let Some(own) = image.broker(node) else {
                let reason = format!("node {node} is not registered");
                return Err(millstream_metadata::Error::InvalidRequest { reason });
            };
            let mut listeners = own.listeners.clone();
            if let Some(first) = listeners.first_mut() {
                host.clone_into(&mut first.host);
                first.port = port;
            }
            // The epoch stays, so that the node keeps its partitions.
            let record = Record::RegisterBroker(BrokerRecord {
                broker: node,
                incarnation: own.incarnation,
                directory: own.directory,
                epoch: own.epoch,
                listeners,
                rack: own.rack.clone(),
                capacity: own.capacity,
                fenced: own.fenced,
            });
            Ok(Decision::new(vec![record], ()))
        };
        let decided = self.0.decide(decide).await;
        decided.map_err(|error| Error::new(error.kind(), error.to_string()))
    }
}
