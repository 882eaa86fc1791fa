//! Calls to other members over the connections of crate `peer`.

use crate::rpc::network::cluster_address;
use crate::{Handle, Peers};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_metadata::Image;
use millstream_peer::{Api, Client, Error as CallError, Members};
use millstream_runtime::Socket;
use millstream_types::BrokerId;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::lookup_host;

/// Timeout for probing a port. A host that does not answer in time may only be busy.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// Peers that are reached over TCP.
pub struct RemotePeers(pub Client);

#[async_trait]
impl Peers for RemotePeers {
    async fn call(
        &self,
        address: &str,
        api: Api,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, CallError> {
        self.0.call(address, api, body, limit).await
    }

    async fn is_dead(&self, address: &str) -> bool {
        tokio::time::timeout(PROBE_TIMEOUT, refuses(address))
            .await
            .unwrap_or(false)
    }

    fn separate(&self) -> Arc<dyn Peers> {
        Arc::new(Self(self.0.separate()))
    }
}

impl Members for Handle {
    fn address(&self, node: BrokerId) -> Option<String> {
        node_address(&self.image(), node)
    }

    fn applied_index(&self) -> u64 {
        Self::applied_index(self)
    }
}

/// Returns the address of a node's cluster listener.
#[must_use]
pub fn node_address(image: &Image, node: BrokerId) -> Option<String> {
    cluster_address(image.broker(node)?)
}

/// Returns whether all IP addresses of the host refuse connections. The kernel refuses them only if
/// no process listens: the queue of a busy or paused process drops them instead.
async fn refuses(address: &str) -> bool {
    let Ok(addresses) = lookup_host(address).await else {
        return false;
    };
    let mut is_refused = false;
    for address in addresses {
        match Socket::connect(&address.to_string()).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => is_refused = true,
            _ => return false,
        }
    }
    is_refused
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn only_a_closed_port_refuses() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(
            !refuses(&address).await,
            "nobody accepts, but a process listens"
        );
        drop(listener);
        assert!(refuses(&address).await);
    }
}
