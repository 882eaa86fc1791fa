//! Byte quotas of the users of HTTP and PostgreSQL, who share them with their Kafka clients.

use crate::Caller;
use std::time::Duration;

/// Interval at which a throttled client asks for its quota again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Direction of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transfer {
    /// Counts against `producer_byte_rate`.
    Produce,
    /// Counts against `consumer_byte_rate`.
    Fetch,
}

/// Port to the client quotas of the broker.
pub trait ByteQuotas: Send + Sync + 'static {
    /// Charges as many of the bytes as may pass now, and returns their number.
    fn admit(&self, user: &str, client_id: &str, transfer: Transfer, bytes: usize) -> usize;
}

impl Caller {
    /// Waits until the user's quota has admitted `bytes`. The client id is the name of the
    /// protocol. A client that gives up is charged only for the time that it has waited.
    pub async fn pace(&self, transfer: Transfer, mut bytes: usize) {
        let config = &self.access.config;
        while bytes > 0 {
            match config
                .quotas
                .admit(self.name(), self.access.protocol, transfer, bytes)
            {
                0 => config.runtime.clock.sleep(RETRY_INTERVAL).await,
                admitted => bytes -= admitted,
            }
        }
    }
}
