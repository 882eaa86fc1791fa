//! Event buses of this node.

use async_trait::async_trait;
use bytes::Bytes;
use millstream_events::{Buses, Config};
use millstream_operations::Buses as Port;
use millstream_runtime::Runtime;
use millstream_task::{Error, Topics};
use millstream_telemetry::{Metrics, catalogue};
use std::sync::Arc;

/// Returns the event buses for the API.
pub fn start(runtime: &Runtime, metrics: &Metrics, topics: Arc<dyn Topics>) -> Arc<dyn Port> {
    Arc::new(NodeBuses {
        buses: Buses::new(runtime.clone(), topics, Config::default()),
        metrics: metrics.clone(),
    })
}

struct NodeBuses {
    buses: Buses,
    metrics: Metrics,
}

#[async_trait]
impl Port for NodeBuses {
    async fn put(
        &self,
        bus: &str,
        headers: &[(String, String)],
        body: Bytes,
    ) -> Result<(usize, usize), Error> {
        let accepted = self.buses.put(bus, headers, body).await?;
        // The counter is created only after a successful append, so that unknown bus names create
        // no metric series.
        self.metrics
            .counter(&catalogue::EVENTS_IN, &[bus])
            .add(accepted.accepted as u64);
        self.metrics
            .counter(&catalogue::EVENTS_DUPLICATE, &[bus])
            .add(accepted.duplicates as u64);
        Ok((accepted.accepted, accepted.duplicates))
    }

    fn topic(&self, bus: &str) -> String {
        Buses::topic(bus)
    }

    fn bus_of(&self, topic: &str) -> Option<String> {
        Buses::bus_of(topic).map(str::to_owned)
    }
}
