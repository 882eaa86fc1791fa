//! Services of this node for the other nodes. Each one starts when its part of the node is ready.

use async_trait::async_trait;
use bytes::Bytes;
use millstream_metadata::access::{ANONYMOUS, AuditEvent, AuditLog, Caller, Outcome, Resource};
use millstream_net::ExternalConnections;
use millstream_peer::{Api, Handlers, Services, Stream};
use millstream_quorum::{EarlyCalls, Handle as Quorum, Inbound};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio_rustls::TlsStream;

/// Serves connections of other nodes.
pub type StreamService = Box<dyn Fn(Stream) + Send + Sync>;

/// Services that have started. A connection for any other service is closed, and the calling node
/// retries.
#[derive(Default)]
pub struct NodeServices {
    pub handlers: Handlers,
    pub early_calls: EarlyCalls,
    /// Set if the node's options require a login.
    requires_login: bool,
    /// Metadata, once it has caught up with the cluster.
    metadata: OnceLock<Quorum>,
    audit_log: OnceLock<Arc<dyn AuditLog>>,
    quorum: OnceLock<Inbound>,
    kafka: OnceLock<ExternalConnections>,
    http: OnceLock<StreamService>,
    sql: OnceLock<StreamService>,
}

impl NodeServices {
    pub fn new(requires_login: bool) -> Self {
        Self {
            requires_login,
            ..Self::default()
        }
    }

    /// Decides by the users in this metadata whether a new node needs the token.
    pub fn read_users_from(&self, metadata: Quorum) {
        self.metadata.get_or_init(|| metadata);
    }

    pub fn serve_quorum(&self, quorum: Inbound) {
        self.quorum.get_or_init(|| quorum);
    }

    pub fn audit_joins_in(&self, log: Arc<dyn AuditLog>) {
        self.audit_log.get_or_init(|| log);
    }

    pub fn serve_kafka(&self, kafka: ExternalConnections) {
        self.kafka.get_or_init(|| kafka);
    }

    #[cfg(feature = "sql")]
    pub fn serve_sql(&self, sql: StreamService) {
        self.sql.get_or_init(|| sql);
    }

    pub fn serve_http(&self, http: StreamService) {
        self.http.get_or_init(|| http);
    }
}

#[async_trait]
impl Services for NodeServices {
    async fn call(&self, api: Api, body: Bytes) -> Result<Bytes, String> {
        if !api.is_quorum() {
            return self.handlers.answer(api, body).await;
        }
        let Some(quorum) = self.quorum.get() else {
            self.early_calls.note(api);
            return Err("the node is still starting".to_owned());
        };
        quorum.handle(api, body).await
    }

    /// A member has all rights, so any user, role or ACL makes the token necessary.
    fn needs_token(&self) -> Option<bool> {
        if self.requires_login {
            return Some(true);
        }
        Some(self.metadata.get()?.image().has_users())
    }

    fn audit_join(&self, from: SocketAddr, is_accepted: bool) {
        let Some(log) = self
            .audit_log
            .get()
            .filter(|_| self.needs_token() == Some(true))
        else {
            return;
        };
        let caller = Caller {
            user: ANONYMOUS.to_owned(),
            host: from.ip().to_canonical(),
            protocol: "cluster",
        };
        log.record(AuditEvent {
            token: None,
            caller: &caller,
            outcome: if is_accepted {
                Outcome::Changed
            } else {
                Outcome::Denied
            },
            action: "join",
            resource: &Resource::CLUSTER.to_string(),
        });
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

    fn sql(&self, stream: Stream) {
        if let Some(sql) = self.sql.get() {
            sql(stream);
        }
    }

    fn http(&self, stream: Stream) {
        if let Some(http) = self.http.get() {
            http(stream);
        }
    }
}
