//! The service: takes a request frame and returns a response. It only dispatches; each API has its
//! own handler.

use crate::Error;
use crate::authentication::{Admission, Authentication};
use crate::authorization::{self, Access};
use crate::client_metrics::instances::Instances;
use crate::config::{Config, Settings};
use crate::fetch::append_gate::AppendGate;
use crate::fetch::cold_reads::ColdReads;
use crate::fetch::followers::FollowerSessions;
use crate::fetch::response::FetchResponseBuilder;
use crate::fetch::session::Sessions;
use crate::handlers::produce::Produced;
use crate::handlers::{delegation_tokens, sasl};
use crate::meters::Meters;
use crate::quotas::{Client, Mutations, QuotaType, Quotas};
use crate::refusals::Refusals;
use crate::shares::{
    Registry, RegistryPorts, ShareFetchResponseBuilder, ShareSessions, watch_locks,
};
use crate::topics::TopicOwners;
use async_trait::async_trait;
use millstream_coordinator::Handle as Coordinator;
use millstream_metadata::access::Authorizer;
use millstream_metadata::{CLUSTER_LISTENER, Image};
use millstream_net::{Answer, ConnectionContext, Frame, Handler, Part};
use millstream_partition::Partitions;
use millstream_peer::Handlers;
use millstream_protocol::{RequestKind, ResponseKind};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_sasl::jwt::Verifier;
use millstream_telemetry::Metrics;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Dependencies of the service.
pub struct Deps {
    pub runtime: Runtime,
    pub metrics: Metrics,
    /// Metadata image and metadata decisions.
    pub quorum: Quorum,
    /// Logs of this broker.
    pub partitions: Partitions,
    /// Group and transaction coordinator of this broker.
    pub coordinator: Coordinator,
    pub authorizer: Authorizer,
    /// Validates the tokens of OAUTHBEARER.
    pub tokens: Option<Arc<dyn Verifier>>,
    /// `None` if no object can own a topic.
    pub owners: Option<Arc<dyn TopicOwners>>,
}

/// Handles Kafka requests. Clones share their state; each listener has one.
#[derive(Clone)]
pub struct Service(Arc<Broker>);

/// State that all handlers share.
pub(crate) struct Broker {
    pub(crate) settings: Settings,
    pub(crate) runtime: Runtime,
    pub(crate) metrics: Metrics,
    pub(crate) quorum: Quorum,
    pub(crate) partitions: Partitions,
    pub(crate) coordinator: Coordinator,
    pub(crate) sessions: Mutex<Sessions>,
    pub(crate) follower_sessions: FollowerSessions,
    pub(crate) cold_reads: ColdReads,
    pub(crate) append_gate: AppendGate,
    pub(crate) refusals: Refusals,
    pub(crate) share_sessions: Arc<Mutex<ShareSessions>>,
    pub(crate) shares: Arc<Registry>,
    pub(crate) quotas: Quotas,
    pub(crate) authentication: Authentication,
    pub(crate) authorizer: Authorizer,
    pub(crate) owners: Option<Arc<dyn TopicOwners>>,
    pub(crate) client_instances: Mutex<Instances>,
    /// Client software by connection, for clients that sent it.
    pub(crate) software: Mutex<HashMap<u64, Software>>,
    meters: Meters,
}

/// Name and version of the client's software, as the client reports them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Software {
    pub(crate) name: String,
    pub(crate) version: String,
}

/// Context of one request.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    /// API version of the request and its response.
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    /// Listener of the connection. Responses contain the brokers' addresses on this listener.
    pub(crate) listener: &'a str,
    pub(crate) client_id: &'a str,
    /// Authenticated user.
    pub(crate) user: &'a str,
    pub(crate) access: &'a Access,
    /// IP address of the client.
    pub(crate) peer: IpAddr,
    /// Set if the connection starts its next request as soon as this one waits.
    pub(crate) more: bool,
    /// Address of the client with its port.
    pub(crate) source: SocketAddr,
    /// Connection id.
    pub(crate) connection: u64,
    /// Quota for partition changes.
    pub(crate) mutations: &'a Mutations<'a>,
}

/// Result of a handler.
enum Reply {
    Kind(ResponseKind),
    /// Fetch response whose records are still in their files.
    Fetched(FetchResponseBuilder),
    /// Share fetch response whose records are still in their files.
    ShareFetched(ShareFetchResponseBuilder),
    Nothing,
    Close(String),
}

impl<T: Into<ResponseKind>> From<T> for Reply {
    fn from(body: T) -> Self {
        Self::Kind(body.into())
    }
}

impl Reply {
    fn produced(outcome: Produced) -> Self {
        match outcome {
            Produced::Answer(response) => response.into(),
            Produced::Nothing => Self::Nothing,
            Produced::Close(reason) => Self::Close(reason),
        }
    }

    fn set_throttle_time(&mut self, time: Duration) {
        let milliseconds = i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        match self {
            Self::Kind(kind) => kind.set_throttle_time_ms(milliseconds),
            Self::Fetched(fetched) => fetched.answer.throttle_time_ms = milliseconds,
            Self::ShareFetched(shared) => shared.answer.message.throttle_time_ms = milliseconds,
            Self::Nothing | Self::Close(_) => {}
        }
    }
}

impl Service {
    /// Creates the service.
    ///
    /// # Errors
    /// An option is unknown or out of range.
    pub fn new(config: Config, deps: Deps) -> Result<Self, Error> {
        let settings = Settings::new(&config)?;
        let Deps {
            runtime,
            metrics,
            quorum,
            partitions,
            coordinator,
            authorizer,
            owners,
            tokens,
        } = deps;
        let authentication = Authentication::new(config.sasl, tokens);
        let sessions = Mutex::new(Sessions::new(settings.fetch_session_slots));
        let share_sessions = Arc::new(Mutex::new(ShareSessions::new(settings.share_sessions)));
        let shares = Registry::new(RegistryPorts {
            runtime: runtime.clone(),
            metrics: metrics.clone(),
            coordinator: coordinator.clone(),
            partitions: partitions.clone(),
            quorum: quorum.clone(),
            settings: settings.clone(),
        });
        let locks = watch_locks(shares.clone(), share_sessions.clone());
        runtime
            .tasks
            .spawn_until_stopped("locks of share partitions", locks);
        let meters = Meters::new(&metrics);
        let quotas = Quotas::default();
        Ok(Self(Arc::new(Broker {
            settings,
            runtime,
            metrics,
            quorum,
            partitions,
            coordinator,
            sessions,
            follower_sessions: FollowerSessions::default(),
            cold_reads: ColdReads::default(),
            append_gate: AppendGate::default(),
            refusals: Refusals::default(),
            share_sessions,
            shares,
            quotas,
            authentication,
            authorizer,
            owners,
            client_instances: Mutex::default(),
            software: Mutex::default(),
            meters,
        })))
    }

    /// Answers the calls of coordinators and share partitions on other nodes from now on.
    pub fn serve_nodes(&self, handlers: &Handlers) {
        self.0.coordinator.serve(handlers);
        self.0.shares.serve(handlers);
    }
}

impl Service {
    /// Charges bytes that a user produces through another listener to the quota of its Kafka
    /// clients. Returns the number of bytes that may pass now, which is 0 above the quota.
    #[must_use]
    pub fn admit_produced(&self, user: &str, client_id: &str, bytes: usize) -> usize {
        self.admit_bytes(
            Client {
                user,
                id: client_id,
            },
            QuotaType::Produced,
            bytes,
        )
    }

    /// Like [`Self::admit_produced`], for fetched bytes.
    #[must_use]
    pub fn admit_fetched(&self, user: &str, client_id: &str, bytes: usize) -> usize {
        self.admit_bytes(
            Client {
                user,
                id: client_id,
            },
            QuotaType::Fetched,
            bytes,
        )
    }

    fn admit_bytes(&self, client: Client<'_>, quota_type: QuotaType, bytes: usize) -> usize {
        let broker = &*self.0;
        let now = broker.runtime.clock.elapsed();
        let (admitted, charge) =
            broker
                .quotas
                .admit(&broker.image(), client, (quota_type, bytes), now);
        charge.record_metrics(&broker.metrics, quota_type);
        admitted
    }
}

#[async_trait]
impl Handler for Service {
    async fn handle(&self, connection: &ConnectionContext, frame: Frame) -> Answer {
        let broker = &*self.0;
        broker.wait_while_muted(connection.id).await;
        let started = broker.runtime.clock.elapsed();
        let bytes = frame.bytes.len();
        broker.offer_login(connection, &frame.bytes);
        if connection.authentication.is_needed()
            && let Some(answer) = broker.before_decoding(connection, &frame.bytes)
        {
            return Box::pin(answer).await;
        }
        let request = match millstream_protocol::decode(frame.bytes) {
            Ok(request) => request,
            Err(refused) => {
                return match refused.answer() {
                    Some(answer) => Answer::Reply(vec![Part::Bytes(answer)]),
                    None => Answer::Close(refused.to_string()),
                };
            }
        };
        let is_metadata = matches!(request.body, RequestKind::Metadata(_));
        if is_metadata && let Err(reason) = broker.until_routable().await {
            return Answer::Close(reason.to_owned());
        }
        let user = if connection.authentication.is_needed() {
            match broker.admit(connection, &request) {
                Admission::Proceed(user) => user,
                Admission::Answer(answer) => return Box::pin(answer).await,
            }
        } else {
            None
        };
        let user = user.as_deref().unwrap_or_else(|| user_of(connection));
        let client_id = request.client_id.as_deref().unwrap_or_default();
        let client = Client {
            user,
            id: client_id,
        };
        let mutations = Mutations::new(&broker.quotas, client, &*broker.runtime.clock);
        let image = broker.image();
        let access = broker.access(&image, connection, user, request.api);
        let call = Call {
            access: &access,
            version: request.version,
            correlation_id: request.correlation_id,
            listener: &connection.listener,
            client_id,
            peer: connection.peer.ip(),
            more: frame.more,
            user,
            source: connection.peer,
            connection: connection.id,
            mutations: &mutations,
        };
        let (mut reply, throttle) = broker
            .dispatch_throttled(&call, &image, request.body, bytes)
            .await;
        // A fetch can have waited for records that were written after a change of the password.
        if matches!(reply, Reply::Fetched(_) | Reply::ShareFetched(_))
            && let Some(reason) = broker.outdated_login(connection)
        {
            return Answer::Close(reason);
        }
        if !throttle.is_zero() {
            broker
                .quotas
                .mute(connection.id, broker.runtime.clock.elapsed() + throttle);
            reply.set_throttle_time(throttle);
        }
        let answer = encode_reply(reply, call.version, call.correlation_id);
        let took = broker.runtime.clock.elapsed().saturating_sub(started);
        broker.meters.record(request.api, took, bytes, &answer);
        answer
    }

    fn may_overlap(&self, frame: &[u8]) -> bool {
        // A plain produce request enters its partitions' queues before it first waits, so the next
        // request cannot overtake it. Transactional requests first wait for their coordinator, and
        // throttled requests wait for the throttle time. Their order is kept because each request
        // completes before the next one starts.
        millstream_protocol::is_plain_produce(frame) && self.0.image().client_quotas().is_empty()
    }

    fn may_wait(&self, frame: &[u8]) -> bool {
        millstream_protocol::may_wait(frame)
    }

    /// After an error code, a client can ask this node for metadata again, and get the old leaders
    /// and coordinators. After a closed connection it asks another node.
    async fn until_dismissed(&self, connection: &ConnectionContext) {
        match &*connection.listener {
            CLUSTER_LISTENER => std::future::pending().await,
            _ => self.0.quorum.until_cut_off().await,
        }
    }

    fn closed(&self, connection: &ConnectionContext) {
        let _ = self.0.quotas.take_muted(connection.id);
        self.0.software.lock().remove(&connection.id);
        self.0.refusals.forget(connection.id);
        self.0.share_disconnected(connection.id);
        self.0.follower_sessions.remove(connection.id);
        if connection.authentication.is_needed() {
            self.0.authentication.forget(connection.id);
        }
    }
}

/// Returns the user of a connection without SASL.
fn user_of(connection: &ConnectionContext) -> &str {
    let principal = &*connection.principal;
    principal.strip_prefix("User:").unwrap_or(principal)
}

fn encode_reply(reply: Reply, version: i16, correlation_id: i32) -> Answer {
    match reply {
        Reply::Fetched(fetched) => reply_or_close(fetched.encode(version, correlation_id)),
        Reply::ShareFetched(shared) => reply_or_close(shared.encode(version, correlation_id)),
        Reply::Kind(kind) => match millstream_protocol::encode_kind(&kind, version, correlation_id)
        {
            Ok(frame) => Answer::Reply(vec![Part::Bytes(frame)]),
            Err(error) => Answer::Close(error.to_string()),
        },
        Reply::Nothing => Answer::NoReply,
        Reply::Close(reason) => Answer::Close(reason),
    }
}

fn reply_or_close(encoded: Result<Vec<Part>, millstream_protocol::Error>) -> Answer {
    match encoded {
        Ok(parts) => Answer::Reply(parts),
        Err(error) => Answer::Close(error.to_string()),
    }
}

impl Broker {
    /// Returns the latest metadata image of this broker.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.quorum.image()
    }

    /// Delays the next request of a throttled client. The connection is not read from during that
    /// time.
    async fn wait_while_muted(&self, connection: u64) {
        let Some(until) = self.quotas.take_muted(connection) else {
            return;
        };
        let left = until.saturating_sub(self.runtime.clock.elapsed());
        let shutdown = self.runtime.tasks.shutdown();
        tokio::select! {
            biased;
            () = shutdown.requested() => {}
            () = self.runtime.clock.sleep(left) => {}
        }
    }

    /// Handles a request and returns the throttle time with the response.
    async fn dispatch_throttled(
        &self,
        call: &Call<'_>,
        image: &Image,
        body: RequestKind,
        bytes: usize,
    ) -> (Reply, Duration) {
        // Client quotas do not apply to other brokers.
        if image.client_quotas().is_empty() || call.listener == CLUSTER_LISTENER {
            (self.dispatch(call, body).await, Duration::ZERO)
        } else {
            Box::pin(self.dispatch_charged(call, image, body, bytes)).await
        }
    }

    /// Handles a request and charges its usage to the client's quotas.
    async fn dispatch_charged(
        &self,
        call: &Call<'_>,
        image: &Image,
        body: RequestKind,
        bytes: usize,
    ) -> (Reply, Duration) {
        let client = Client {
            user: call.user,
            id: call.client_id,
        };
        let is_produce = matches!(body, RequestKind::Produce(_));
        let (reply, time) = if client.is_limited(image, QuotaType::Time) {
            self.timed(self.dispatch(call, body)).await
        } else {
            (self.dispatch(call, body).await, Duration::ZERO)
        };
        let percent_seconds = time.as_secs_f64() * 100.0;
        #[expect(
            clippy::cast_precision_loss,
            reason = "sizes of requests and answers are far below 2^52"
        )]
        let moved = match &reply {
            Reply::Fetched(fetched) => Some((QuotaType::Fetched, fetched.records_len() as f64)),
            Reply::ShareFetched(shared) => Some((QuotaType::Fetched, shared.records_len() as f64)),
            _ if is_produce => Some((QuotaType::Produced, bytes as f64)),
            _ => None,
        };
        let charges = moved
            .into_iter()
            .chain([(QuotaType::Time, percent_seconds)]);
        let now = self.runtime.clock.elapsed();
        let waits = charges.map(|what| {
            self.quotas
                .charge(image, client, what, now)
                .record_metrics(&self.metrics, what.0)
        });
        let changed = call
            .mutations
            .throttle()
            .record_metrics(&self.metrics, QuotaType::Mutations);
        (reply, waits.max().unwrap_or_default().max(changed))
    }

    /// Measures the thread time of a future, excluding the time it waits.
    async fn timed<T>(&self, future: impl Future<Output = T>) -> (T, Duration) {
        let mut future = std::pin::pin!(future);
        let mut spent = Duration::ZERO;
        let output = std::future::poll_fn(|context| {
            let started = self.runtime.clock.elapsed();
            let polled = future.as_mut().poll(context);
            spent += self.runtime.clock.elapsed().saturating_sub(started);
            polled
        })
        .await;
        (output, spent)
    }

    /// Dispatches a request. Produce runs inline and all other handlers in a boxed future:
    /// otherwise each of the many small produce requests would need the memory of the largest
    /// handler's future.
    async fn dispatch(&self, call: &Call<'_>, body: RequestKind) -> Reply {
        match body {
            RequestKind::Produce(request) => Reply::produced(self.produce(call, request).await),
            RequestKind::Fetch(request) => {
                Reply::Fetched(Box::pin(self.fetch(call, request)).await)
            }
            other => Box::pin(self.dispatch_any(call, other)).await,
        }
    }

    /// Maps every API to its handler. The match is exhaustive, so that an API without a handler
    /// does not compile.
    #[expect(clippy::too_many_lines, reason = "a table with one line per API")]
    async fn dispatch_any(&self, call: &Call<'_>, body: RequestKind) -> Reply {
        use RequestKind as R;
        if let Some(response) = authorization::refusal(call, &body) {
            return Reply::Kind(response);
        }
        match body {
            R::Produce(request) => Reply::produced(self.produce(call, request).await),
            R::Fetch(request) => Reply::Fetched(Box::pin(self.fetch(call, request)).await),
            R::ApiVersions(request) => self.api_versions(call, &request).into(),
            R::Metadata(request) => self.metadata(call, request).await.into(),
            R::ListOffsets(request) => self.list_offsets(call, request).await.into(),
            R::OffsetForLeaderEpoch(request) => self.offset_for_leader_epoch(call, request).into(),
            R::FindCoordinator(request) => self.find_coordinator(call, request).await.into(),
            R::JoinGroup(request) => self.join_group(call, request).await.into(),
            R::SyncGroup(request) => self.sync_group(call, request).await.into(),
            R::Heartbeat(request) => self.heartbeat(&request).into(),
            R::ConsumerGroupHeartbeat(request) => {
                self.consumer_group_heartbeat(call, request).await.into()
            }
            R::ConsumerGroupDescribe(request) => self.consumer_group_describe(call, request).into(),
            R::LeaveGroup(request) => self.leave_group(call, request).await.into(),
            R::OffsetCommit(request) => self.offset_commit(call, request).await.into(),
            R::OffsetFetch(request) => self.offset_fetch(call, request).await.into(),
            R::OffsetDelete(request) => self.offset_delete(call, request).await.into(),
            R::DescribeGroups(request) => self.describe_groups(call, request).into(),
            R::ListGroups(request) => self.list_groups(call, &request).into(),
            R::DeleteGroups(request) => self.delete_groups(call, request).await.into(),
            R::InitProducerId(request) => self.init_producer_id(call, request).await.into(),
            R::AddPartitionsToTxn(request) => {
                self.add_partitions_to_txn(call, request).await.into()
            }
            R::AddOffsetsToTxn(request) => self.add_offsets_to_txn(call, request).await.into(),
            R::TxnOffsetCommit(request) => self.txn_offset_commit(call, request).await.into(),
            R::EndTxn(request) => self.end_txn(call, request).await.into(),
            R::DescribeTransactions(request) => self.describe_transactions(call, request).into(),
            R::ListTransactions(request) => self.list_transactions(call, request).into(),
            R::DescribeProducers(request) => self.describe_producers(call, request).into(),
            R::WriteTxnMarkers(request) => self.write_txn_markers(call, request).await.into(),
            R::CreateTopics(request) => self.create_topics(call, request).await.into(),
            R::DeleteTopics(request) => self.delete_topics(call, request).await.into(),
            R::CreatePartitions(request) => self.create_partitions(call, request).await.into(),
            R::DeleteRecords(request) => self.delete_records(call, request).await.into(),
            R::DescribeConfigs(request) => self.describe_configs(call, request).into(),
            R::AlterConfigs(request) => self.alter_configs(call, request).await.into(),
            R::IncrementalAlterConfigs(request) => {
                self.incremental_alter_configs(call, request).await.into()
            }
            R::DescribeCluster(request) => self.describe_cluster(call, &request).into(),
            R::DescribeLogDirs(request) => self.describe_log_dirs(request).await.into(),
            R::AlterReplicaLogDirs(request) => self.alter_replica_log_dirs(call, request).into(),
            R::ElectLeaders(request) => self.elect_leaders(call, request).await.into(),
            R::AlterPartitionReassignments(request) => self
                .alter_partition_reassignments(call, request)
                .await
                .into(),
            R::ListPartitionReassignments(request) => {
                self.list_partition_reassignments(&request).await.into()
            }
            R::DescribeClientQuotas(request) => self.describe_client_quotas(call, request).into(),
            R::AlterClientQuotas(request) => self.alter_client_quotas(call, request).await.into(),
            R::DescribeQuorum(request) => self.describe_quorum(call, request).await.into(),
            R::UpdateFeatures(request) => self.update_features(call, request).into(),
            R::UnregisterBroker(request) => self.unregister_broker(call, request).await.into(),
            R::GetTelemetrySubscriptions(request) => {
                self.get_telemetry_subscriptions(call, &request).into()
            }
            R::PushTelemetry(request) => self.push_telemetry(call, &request).into(),
            R::ListConfigResources(request) => self.list_config_resources(call, &request).into(),
            R::DescribeTopicPartitions(request) => {
                self.describe_topic_partitions(call, request).into()
            }
            R::DescribeAcls(request) => self.describe_acls(call, request).into(),
            R::CreateAcls(request) => self.create_acls(call, request).await.into(),
            R::DeleteAcls(request) => self.delete_acls(call, request).await.into(),
            R::CreateDelegationToken(request) => {
                delegation_tokens::create_delegation_token(call, request).into()
            }
            R::RenewDelegationToken(_) => delegation_tokens::renew_delegation_token(call).into(),
            R::ExpireDelegationToken(_) => delegation_tokens::expire_delegation_token(call).into(),
            R::DescribeDelegationToken(_) => {
                delegation_tokens::describe_delegation_token(call).into()
            }
            R::SaslHandshake(_) => sasl::unexpected_handshake().into(),
            R::SaslAuthenticate(_) => sasl::unexpected_authenticate().into(),
            R::DescribeUserScramCredentials(request) => {
                self.describe_user_scram_credentials(request).into()
            }
            R::AlterUserScramCredentials(request) => self
                .alter_user_scram_credentials(call, request)
                .await
                .into(),
            R::ShareFetch(request) => Reply::ShareFetched(self.share_fetch(call, request).await),
            R::ShareAcknowledge(request) => self.share_acknowledge(call, request).await.into(),
            R::InitializeShareGroupState(request) => {
                self.initialize_share_states(call, request).await.into()
            }
            R::ReadShareGroupState(request) => self.read_share_states(call, request).await.into(),
            R::WriteShareGroupState(request) => self.write_share_states(call, request).await.into(),
            R::DeleteShareGroupState(request) => {
                self.delete_share_states(call, request).await.into()
            }
            R::ReadShareGroupStateSummary(request) => {
                self.share_state_summaries(call, request).await.into()
            }
            R::ShareGroupHeartbeat(request) => {
                self.share_group_heartbeat(call, request).await.into()
            }
            R::ShareGroupDescribe(request) => self.share_group_describe(call, request).into(),
            R::DescribeShareGroupOffsets(request) => self
                .describe_share_group_offsets(call, request)
                .await
                .into(),
            R::AlterShareGroupOffsets(request) => {
                self.alter_share_group_offsets(call, request).await.into()
            }
            R::DeleteShareGroupOffsets(request) => {
                self.delete_share_group_offsets(call, request).await.into()
            }
        }
    }
}
