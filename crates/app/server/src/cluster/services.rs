//! Services of this node for the other nodes. Each one starts when its part of the node is ready.

use crate::audit::{APPEND_CALL, AuditTopic};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_net::ExternalConnections;
use millstream_peer::{Services, Stream};
use millstream_quorum::{EarlyCalls, Inbound};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio_rustls::TlsStream;

/// Serves connections of other nodes.
pub type StreamService = Box<dyn Fn(Stream) + Send + Sync>;

/// Services that have started. A connection for any other service is closed, and the calling node
/// retries.
#[derive(Default)]
pub struct NodeServices {
    pub early_calls: EarlyCalls,
    quorum: OnceLock<Inbound>,
    audit: OnceLock<Arc<AuditTopic>>,
    kafka: OnceLock<ExternalConnections>,
    http: OnceLock<StreamService>,
    postgres: OnceLock<StreamService>,
}

impl NodeServices {
    pub fn serve_quorum(&self, quorum: Inbound) {
        self.quorum.get_or_init(|| quorum);
    }

    pub fn serve_audit(&self, topic: Arc<AuditTopic>) {
        self.audit.get_or_init(|| topic);
    }

    pub fn serve_kafka(&self, kafka: ExternalConnections) {
        self.kafka.get_or_init(|| kafka);
    }

    #[cfg(feature = "sql")]
    pub fn serve_postgres(&self, postgres: StreamService) {
        self.postgres.get_or_init(|| postgres);
    }

    pub fn serve_http(&self, http: StreamService) {
        self.http.get_or_init(|| http);
    }
}

#[async_trait]
impl Services for NodeServices {
    async fn call(&self, api: u16, body: Bytes) -> Result<Bytes, String> {
        if api == APPEND_CALL {
            let topic = self
                .audit
                .get()
                .ok_or("the node is still starting, or has audit.log.enable=false")?;
            return topic.append(&body).await.map(|()| Bytes::new());
        }
        let Some(quorum) = self.quorum.get() else {
            self.early_calls.note(api);
            return Err("the node is still starting".to_owned());
        };
        quorum.handle(api, body).await
    }

    fn kafka(&self, stream: Stream, from: SocketAddr) {
        let Some(kafka) = self.kafka.get() else {
            return;
        };
        match stream {
            Stream::Plain(stream) => kafka.serve(stream, from),
            Stream::Tls(stream) => match *stream {
                TlsStream::Server(stream) => kafka.serve_tls(stream, from),
                TlsStream::Client(_) => {}
            },
        }
    }

    fn postgres(&self, stream: Stream) {
        if let Some(postgres) = self.postgres.get() {
            postgres(stream);
        }
    }

    fn http(&self, stream: Stream) {
        if let Some(http) = self.http.get() {
            http(stream);
        }
    }
}
