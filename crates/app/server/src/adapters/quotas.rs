//! The broker's client quotas for the users of HTTP and PostgreSQL.

use millstream_access::{ByteQuotas, Transfer};
use millstream_broker::Service;

pub struct BrokerQuotas(pub Service);

impl ByteQuotas for BrokerQuotas {
    fn admit(&self, user: &str, client_id: &str, transfer: Transfer, bytes: usize) -> usize {
        match transfer {
            Transfer::Produce => self.0.admit_produced(user, client_id, bytes),
            Transfer::Fetch => self.0.admit_fetched(user, client_id, bytes),
        }
    }
}
