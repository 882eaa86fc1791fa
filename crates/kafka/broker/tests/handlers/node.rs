//! A node without sockets: a simulated disk, a quorum of one, partitions, groups, and the service.

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use kafka_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use kafka_protocol::messages::{ProduceResponse, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use millstream_broker::{Config, Deps, NodeOption, Sasl, Service};
use millstream_coordinator::{
    Config as GroupConfig, Controller, ControllerError, Handle as Coordinator, Ports,
};
use millstream_metadata::topics::{Create, Layout, ensure};
use millstream_metadata::{Listener, producer_ids};
use millstream_net::{Answer, Authentication, ConnectionContext, Frame, Handler, Part};
use millstream_partition::{
    Config as PartitionConfig, Deps as PartitionDeps, Folders, Layout as FolderLayout, Partitions,
};
use millstream_protocol::{decode_response, encode_request};
use millstream_quorum::{Config as QuorumConfig, Handle as Quorum, Service as QuorumService};
use millstream_record::{BatchBuilder, Codec};
use millstream_runtime::{Runtime, SimDisk};
use millstream_telemetry::Metrics;
use millstream_types::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use millstream_types::{
    BrokerId, ConfigDef, ConfigType, LeaderEpoch, Offset, PartitionIndex, ProducerEpoch,
    ProducerId, TimestampMs, TopicId,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

pub const ME: BrokerId = BrokerId(1);
/// An option of the node that is not a broker option.
static NODE_ID: ConfigDef = ConfigDef::new(
    "node.id",
    ConfigType::Int,
    "1",
    "The node's number in its cluster.",
);

pub struct Node {
    pub runtime: Runtime,
    pub quorum: Quorum,
    pub partitions: Partitions,
    pub coordinator: Coordinator,
    pub service: Service,
    pub metrics: Metrics,
    pub context: ConnectionContext,
}

impl Node {
    pub async fn start() -> Self {
        Self::with(&[]).await
    }

    pub async fn with(options: &[(&str, &str)]) -> Self {
        Self::on(3, Arc::new(SimDisk::new()), options).await
    }

    /// Starts a node with this seed over a disk that another node may have used.
    pub async fn on(seed: u64, disk: Arc<SimDisk>, options: &[(&str, &str)]) -> Self {
        Self::over(Runtime::simulated(seed, disk), "boot", options).await
    }

    /// Starts a node with a listener that requires authentication, and the initial user alice.
    pub async fn with_sasl(sasl: Sasl) -> Self {
        Self::build(
            (Runtime::simulated(3, Arc::new(SimDisk::new())), "boot"),
            &[],
            sasl,
            &[],
        )
        .await
    }

    /// Starts a node over this runtime and boot id.
    pub async fn over(runtime: Runtime, boot: &str, options: &[(&str, &str)]) -> Self {
        Self::build((runtime, boot), options, Sasl::default(), &[]).await
    }

    /// Starts a node with further data directories besides "data".
    pub async fn in_folders(disk: Arc<SimDisk>, others: &[&str]) -> Self {
        Self::build(
            (Runtime::simulated(3, disk), "boot"),
            &[],
            Sasl::default(),
            others,
        )
        .await
    }

    async fn build(
        (runtime, boot): (Runtime, &str),
        options: &[(&str, &str)],
        sasl: Sasl,
        others: &[&str],
    ) -> Self {
        let metrics = Metrics::new();
        let listener = Listener {
            name: "PLAINTEXT".into(),
            host: "broker.example".into(),
            port: 9092,
        };
        let quorum = QuorumService::start(
            &runtime,
            QuorumConfig::new("data".into(), ME, vec![listener]),
        )
        .await
        .unwrap();
        let partitions = start_partitions(&runtime, &metrics, &quorum, (boot, others)).await;
        let coordinator = start_coordinator(&runtime, &metrics, &quorum, &partitions);
        let values = options
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let authorizer = millstream_metadata::access::Authorizer::default();
        if !sasl.listeners.is_empty() {
            let alice = ("alice".to_owned(), "one".to_owned());
            authorizer.initial_users().replace(&[alice]);
        }
        let deps = Deps {
            authorizer,
            tokens: None,
            owners: None,
            runtime: runtime.clone(),
            metrics: metrics.clone(),
            quorum: quorum.clone(),
            partitions: partitions.clone(),
            coordinator: coordinator.clone(),
        };
        let needs_authentication = !sasl.listeners.is_empty();
        let tls = BTreeMap::new();
        let node_options = vec![NodeOption {
            name: NODE_ID.name.to_owned(),
            definition: &NODE_ID,
            is_given: false,
            value: None,
        }];
        let service = Service::new(
            Config {
                node: ME,
                values,
                node_options,
                sasl,
                tls,
            },
            deps,
        )
        .unwrap();
        let context = connection(1, needs_authentication);
        Self {
            runtime,
            quorum,
            partitions,
            coordinator,
            service,
            metrics,
            context,
        }
    }

    /// Sends a request and returns the raw result.
    pub async fn send<R: Request>(&self, version: i16, body: &R) -> Answer {
        self.send_on(&self.context, version, body).await
    }

    /// Sends a request on a connection and returns the raw result.
    pub async fn send_on<R: Request>(
        &self,
        connection: &ConnectionContext,
        version: i16,
        body: &R,
    ) -> Answer {
        let frame = encode_request(body, version, 42, Some(&"test".into())).unwrap();
        self.service
            .handle(
                connection,
                Frame {
                    bytes: frame.slice(4..),
                    more: false,
                },
            )
            .await
    }

    /// Sends a request and returns the response.
    pub async fn ask<R: Request>(&self, version: i16, body: &R) -> R::Response {
        self.ask_on(&self.context, version, body).await
    }

    /// Sends a request on a connection and returns the response.
    pub async fn ask_on<R: Request>(
        &self,
        connection: &ConnectionContext,
        version: i16,
        body: &R,
    ) -> R::Response {
        match self.send_on(connection, version, body).await {
            Answer::Reply(parts) => {
                let (correlation_id, response) =
                    decode_response::<R>(whole(parts).await, version).unwrap();
                assert_eq!(correlation_id, 42);
                response
            }
            other => panic!("no answer but {other:?}"),
        }
    }

    /// Returns whether the coordinator has loaded every partition of the internal topics.
    pub fn is_coordinating(&self) -> bool {
        let image = self.quorum.image();
        let led = |name: &str, leads: &dyn Fn(PartitionIndex) -> bool| {
            image
                .topic_named(name)
                .is_none_or(|topic| topic.partitions().all(|(index, _)| leads(index)))
        };
        led(OFFSETS_TOPIC, &|index| self.coordinator.coordinates(index))
            && led(TRANSACTIONS_TOPIC, &|index| {
                self.coordinator.txn_coordinates(index)
            })
            && led(SHARE_STATE_TOPIC, &|index| {
                self.coordinator.share_coordinates(index)
            })
    }

    pub fn topic_id(&self, name: &str) -> Uuid {
        self.quorum
            .image()
            .topic_id(name)
            .unwrap_or(TopicId::ZERO)
            .0
    }

    /// Creates a topic.
    pub async fn topic(&self, name: &str, partitions: i32, options: &[(&str, &str)]) {
        let configs = options.iter().map(|(name, value)| {
            let value = Some(StrBytes::from_string((*value).to_owned()));
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_string((*name).to_owned()))
                .with_value(value)
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(1)
            .with_configs(configs.collect());
        let response = self
            .ask(7, &CreateTopicsRequest::default().with_topics(vec![topic]))
            .await;
        assert_eq!(
            response.topics[0].error_code, 0,
            "{:?}",
            response.topics[0].error_message
        );
    }

    /// Creates a compacted topic for the node's own state, which clients cannot create.
    pub async fn reserved_topic(&self, name: &str) {
        let id = TopicId(Uuid::from_u128(self.runtime.random.next_u128()));
        let layout = Layout::Counts {
            partitions: 1,
            replication_factor: 1,
            draw: 0,
        };
        let configs = [("cleanup.policy".to_owned(), Some("compact".to_owned()))].into();
        let request = Create {
            name: name.to_owned(),
            id,
            layout,
            configs,
            validate_only: false,
        };
        self.quorum
            .decide(|image| ensure(image, &request))
            .await
            .unwrap();
        while self
            .partitions
            .named(name, PartitionIndex(0))
            .ok()
            .flatten()
            .is_none()
        {
            tokio::task::yield_now().await;
        }
    }

    /// Produces to partition 0 with acks=all and returns the first offset.
    pub async fn produce(&self, topic: &str, records: Bytes) -> i64 {
        let response = self.ask(9, &produce(topic, 0, Some(records), -1)).await;
        let answer = &response.responses[0].partition_responses[0];
        assert_eq!(answer.error_code, 0, "{:?}", answer.error_message);
        answer.base_offset
    }
}

fn start_coordinator(
    runtime: &Runtime,
    metrics: &Metrics,
    quorum: &Quorum,
    partitions: &Partitions,
) -> Coordinator {
    let controller = Arc::new(TestController {
        quorum: quorum.clone(),
        runtime: runtime.clone(),
    });
    let cluster = Arc::new(crate::adapters::cluster_view::ClusterView::new(quorum));
    let ports = Ports {
        controller,
        participants: Arc::new(partitions.clone()),
        nodes: Arc::new(millstream_coordinator::memory::SingleNode),
        cluster,
    };
    let coordinator = millstream_coordinator::Service::start(
        runtime.clone(),
        GroupConfig::default(),
        ports,
        metrics,
    );
    runtime.tasks.spawn_until_stopped(
        "elections",
        elections(partitions.clone(), coordinator.clone()),
    );
    coordinator
}

async fn start_partitions(
    runtime: &Runtime,
    metrics: &Metrics,
    quorum: &Quorum,
    (boot, others): (&str, &[&str]),
) -> Partitions {
    let others = others.iter().map(|folder| (*folder).into()).collect();
    let layout = FolderLayout {
        first: "data".into(),
        others,
        identity: quorum.identity(),
    };
    let folders = Folders::open(runtime, &layout, Some(boot)).await.unwrap();
    let deps = PartitionDeps {
        runtime: runtime.clone(),
        metrics: metrics.clone(),
        image: quorum.watch(),
        cold: None,
        cluster: None,
    };
    Partitions::start(PartitionConfig::new(ME), folders, deps)
        .await
        .unwrap()
}

/// Returns a connection. `needs_authentication` is set if its listener requires authentication.
pub fn connection(id: u64, needs_authentication: bool) -> ConnectionContext {
    let mut context =
        ConnectionContext::new("PLAINTEXT".into(), "127.0.0.1:40000".parse().unwrap(), id);
    if needs_authentication {
        context.authentication = Authentication::needed();
    }
    context
}

/// Joins the parts of a response into one frame without the length prefix, after checking that
/// prefix.
pub async fn whole(parts: Vec<Part>) -> Bytes {
    let mut frame = BytesMut::new();
    for part in parts {
        match part {
            Part::Bytes(bytes) => frame.extend_from_slice(&bytes),
            Part::File(range) => frame.extend_from_slice(&range.read().await.unwrap()),
        }
    }
    let frame = frame.freeze();
    let length_prefix = i32::from_be_bytes(frame[..4].try_into().unwrap());
    assert_eq!(
        usize::try_from(length_prefix).unwrap(),
        frame.len() - 4,
        "the frame's length"
    );
    frame.slice(4..)
}

pub fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// Returns a produce request for one partition, by topic name.
pub fn produce(topic: &str, partition: i32, records: Option<Bytes>, acks: i16) -> ProduceRequest {
    let data = PartitionProduceData::default()
        .with_index(partition)
        .with_records(records);
    let topic = TopicProduceData::default()
        .with_name(topic_name(topic))
        .with_partition_data(vec![data]);
    ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(1_000)
        .with_topic_data(vec![topic])
}

/// Returns the error code of the only partition.
pub fn code(response: &ProduceResponse) -> i16 {
    response.responses[0].partition_responses[0].error_code
}

pub fn batch(values: &[&str]) -> Bytes {
    fill(BatchBuilder::new(Codec::None), values)
}

pub fn sequenced(producer: i64, sequence: i32, values: &[&str]) -> Bytes {
    fill(
        BatchBuilder::new(Codec::None).producer(ProducerId(producer), ProducerEpoch(0), sequence),
        values,
    )
}

pub fn fill(mut builder: BatchBuilder, values: &[&str]) -> Bytes {
    for value in values {
        builder.push(
            TimestampMs(1_767_225_600_000),
            Some(b"k"),
            Some(value.as_bytes()),
            [],
        );
    }
    builder
        .build(Offset(0), LeaderEpoch(0))
        .unwrap()
        .into_bytes()
}

struct TestController {
    quorum: Quorum,
    runtime: Runtime,
}

#[async_trait]
impl Controller for TestController {
    fn internal_topic(&self, name: &str) -> Option<i32> {
        self.quorum
            .image()
            .topic_named(name)
            .map(|topic| i32::try_from(topic.partitions.len()).unwrap())
    }

    async fn ensure_internal_topic(&self, name: &str) -> Result<i32, ControllerError> {
        let id = TopicId(Uuid::from_u128(self.runtime.random.next_u128()));
        let layout = Layout::Counts {
            partitions: 3,
            replication_factor: 1,
            draw: 0,
        };
        let policy = if name == SHARE_STATE_TOPIC {
            "delete"
        } else {
            "compact"
        };
        let configs = [("cleanup.policy", policy)];
        let configs = configs
            .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
            .into();
        let request = Create {
            name: name.to_owned(),
            id,
            layout,
            configs,
            validate_only: false,
        };
        Ok(self
            .quorum
            .decide(|image| ensure(image, &request))
            .await
            .unwrap()
            .partitions)
    }

    async fn allocate_producer_ids(&self) -> Result<Range<i64>, ControllerError> {
        let epoch = self.quorum.broker_epoch().unwrap();
        Ok(self
            .quorum
            .decide(|image| producer_ids::allocate_block(image, ME, epoch))
            .await
            .unwrap())
    }
}

async fn elections(partitions: Partitions, coordinator: Coordinator) {
    let mut changes = partitions.changes();
    let mut led = BTreeSet::new();
    loop {
        changes.borrow_and_update();
        for handle in partitions.all() {
            let topic = handle.topic().to_owned();
            let index = handle.id().partition;
            let is_new = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC]
                .contains(&topic.as_str())
                && led.insert(handle.id());
            match topic.as_str() {
                OFFSETS_TOPIC if is_new => coordinator.elected(index, Arc::new(handle)),
                TRANSACTIONS_TOPIC if is_new => coordinator.txn_elected(index, Arc::new(handle)),
                SHARE_STATE_TOPIC if is_new => coordinator.share_elected(index, Arc::new(handle)),
                _ => {}
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}
