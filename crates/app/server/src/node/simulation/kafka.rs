//! Kafka clients. Like Java's and librdkafka's, they stay with a broker until it answers with an
//! error or not at all. The value of each record is JSON with a number `n`.

use super::cluster::Cluster;
use super::network::{self, KAFKA_PORT};
use super::world::{self, CLIENTS, Host, eventually};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    FetchRequest, FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest, ProduceRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use millstream_protocol::{decode_response, encode_request};
use millstream_record::{BatchBuilder, Codec, Limits, split};
use millstream_runtime::Socket;
use millstream_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use serde_json::{Value, json};
use std::any::type_name;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_millis(2_500);

/// The broker that a client needs.
#[derive(Debug, Clone, Copy)]
pub enum Role {
    /// The leader of this partition.
    Leader(i32),
    GroupCoordinator,
    TransactionCoordinator,
}

pub struct Client {
    cluster: &'static Cluster,
    /// The topic, group or transactional id.
    name: String,
    role: Role,
    host: Host,
    socket: Option<Socket>,
}

impl Client {
    pub fn new(cluster: &'static Cluster, name: &str, role: Role) -> Self {
        Self {
            cluster,
            name: name.to_owned(),
            role,
            host: CLIENTS,
            socket: None,
        }
    }

    /// Returns the node that got the last request.
    pub const fn host(&self) -> Host {
        self.host
    }

    /// Sends the next request to this node, as a client with old or new metadata would.
    pub async fn connect_to(&mut self, host: Host) {
        self.host = host;
        self.socket = Some(connect(host).await.unwrap());
    }

    /// Repeats a request until its error code is not retriable.
    pub async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, ResponseError> {
        eventually(async || {
            let response = tokio::time::timeout(TIMEOUT, self.attempt(request, version)).await;
            let reason = match response.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(response) => match ResponseError::try_from_code(code(&response)) {
                    None => return Ok(Ok(response)),
                    Some(error) if is_retriable(error) => error.to_string(),
                    Some(error) => return Ok(Err(error)),
                },
                Err(error) => error.to_string(),
            };
            self.socket = None;
            let Self {
                name, role, host, ..
            } = &*self;
            Err(format!(
                "API {} for {role:?} of {name} at node {host}: {reason}",
                R::KEY
            ))
        })
        .await
    }

    /// Appends a batch, and returns its offset.
    pub async fn produce(
        &mut self,
        request: ProduceRequest,
        batch: BatchBuilder,
    ) -> Result<i64, ResponseError> {
        let batch = batch.build(Offset::ZERO, LeaderEpoch::NONE).unwrap();
        let partition = PartitionProduceData::default()
            .with_index(self.partition())
            .with_records(Some(batch.into_bytes()));
        let topic = TopicProduceData::default()
            .with_name(text(&self.name))
            .with_partition_data(vec![partition]);
        let request = request
            .with_timeout_ms(world::pick(&[300, 2_000]))
            .with_topic_data(vec![topic]);
        let response = self
            .call(&request, 12, |it| {
                it.responses[0].partition_responses[0].error_code
            })
            .await?;
        Ok(response.responses[0].partition_responses[0].base_offset)
    }

    fn partition(&self) -> i32 {
        let Role::Leader(index) = self.role else {
            panic!("{} is no topic", self.name)
        };
        index
    }

    async fn attempt<R: Request>(&mut self, request: &R, version: i16) -> io::Result<R::Response> {
        let mut socket = match self.socket.take() {
            Some(socket) => socket,
            None => {
                self.host =
                    Host::try_from(self.find().await?).map_err(|_| io::ErrorKind::NotFound)?;
                connect(self.host).await?
            }
        };
        let announce =
            || R::KEY != FetchRequest::KEY && world::announce(type_name::<R>(), self.host);
        if world::one_in(3) {
            announce();
        }
        let response = exchange(&mut socket, request, version).await?;
        if announce() {
            // The request has had its effect, but the fault takes the response.
            tokio::time::sleep(TIMEOUT / 20).await;
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        self.socket = Some(socket);
        Ok(response)
    }

    /// Asks any node for the broker's id, which is -1 if there is none.
    async fn find(&self) -> io::Result<i32> {
        tokio::time::timeout(TIMEOUT / 4, async {
            let socket = &mut connect(self.cluster.any_host()).await?;
            let Role::Leader(index) = self.role else {
                let key_type = matches!(self.role, Role::TransactionCoordinator).into();
                let request = FindCoordinatorRequest::default()
                    .with_key(text(&self.name))
                    .with_key_type(key_type);
                return Ok(exchange(socket, &request, 3).await?.node_id.0);
            };
            let topic = MetadataRequestTopic::default().with_name(Some(text(&self.name)));
            let request = MetadataRequest::default()
                .with_topics(Some(vec![topic]))
                .with_allow_auto_topic_creation(false);
            let response = exchange(socket, &request, 9).await?;
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let found = partitions.find(|one| one.partition_index == index);
            Ok(found.map_or(-1, |one| one.leader_id.0))
        })
        .await?
    }
}

fn is_retriable(error: ResponseError) -> bool {
    error.is_retriable() || error == ResponseError::ConcurrentTransactions
}

async fn connect(host: Host) -> io::Result<Socket> {
    network::connect(CLIENTS, network::address(host, KAFKA_PORT)).await
}

async fn exchange<R: Request>(
    socket: &mut Socket,
    request: &R,
    version: i16,
) -> io::Result<R::Response> {
    socket
        .write_all(&encode_request(request, version, 0, None).unwrap())
        .await?;
    let mut frame = vec![0; socket.read_u32().await? as usize];
    socket.read_exact(&mut frame).await?;
    Ok(decode_response::<R>(Bytes::from(frame), version).unwrap().1)
}

pub fn text<T: From<StrBytes>>(name: &str) -> T {
    StrBytes::from_string(name.to_owned()).into()
}

/// Returns a batch with one record.
pub fn record(n: i64, header: Option<(&str, &str)>) -> BatchBuilder {
    let mut batch = BatchBuilder::new(Codec::None);
    let value = json!({"n": n}).to_string();
    let header = header.map(|(name, value)| (name, Some(value.as_bytes())));
    batch.push(world::now(), None, Some(value.as_bytes()), header);
    batch
}

/// The only producer of a partition. It is idempotent, so record `n` must get the offset `n`.
pub struct Producer {
    client: Client,
    id: ProducerId,
    sequence: i32,
    pub acknowledged: i64,
}

impl Producer {
    pub async fn new(cluster: &'static Cluster, topic: &str, partition: i32) -> Self {
        let mut client = Client::new(cluster, topic, Role::Leader(partition));
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let response = client.call(&request, 4, |it| it.error_code).await;
        Self {
            client,
            id: ProducerId(response.unwrap().producer_id.0),
            sequence: 0,
            acknowledged: 0,
        }
    }

    /// Continues a partition whose earlier producer has stopped.
    pub async fn at_end(cluster: &'static Cluster, topic: &str, partition: i32) -> Self {
        let numbers = Consumer::new(cluster, topic, partition).poll().await;
        Self {
            acknowledged: numbers.len() as i64,
            ..Self::new(cluster, topic, partition).await
        }
    }

    pub async fn connect_to(&mut self, host: Host) {
        self.client.connect_to(host).await;
    }

    pub async fn send(&mut self, header: Option<(&str, &str)>) {
        let n = self.acknowledged;
        let batch = record(n, header).producer(self.id, ProducerEpoch(0), self.sequence);
        let offset = self
            .client
            .produce(ProduceRequest::default().with_acks(-1), batch)
            .await;
        assert_eq!(
            offset,
            Ok(n),
            "offset in {}-{}",
            self.client.name,
            self.client.partition()
        );
        self.sequence += 1;
        self.acknowledged += 1;
        world::announce("acknowledgement", self.client.host);
    }
}

/// A consumer of one partition. It has Java's default of `read_uncommitted`, unless clients write
/// transactions to the topic.
pub struct Consumer {
    client: Client,
    position: i64,
    pub values: Vec<Value>,
}

impl Consumer {
    pub fn new(cluster: &'static Cluster, topic: &str, partition: i32) -> Self {
        Self {
            client: Client::new(cluster, topic, Role::Leader(partition)),
            position: 0,
            values: Vec::new(),
        }
    }

    pub fn numbers(&self) -> Vec<i64> {
        self.values
            .iter()
            .map(|it| it["n"].as_i64().unwrap())
            .collect()
    }

    /// Reads up to the last stable offset, and returns the numbers of all records so far.
    pub async fn poll(&mut self) -> Vec<i64> {
        loop {
            let data = self.fetch().await;
            let before = self.position;
            self.take(&data);
            if self.position >= data.last_stable_offset {
                return self.numbers();
            }
            if self.position == before {
                world::pause(100).await;
            }
        }
    }

    /// Waits for `count` records, and returns the numbers of all.
    pub async fn read(&mut self, count: i64) -> Vec<i64> {
        eventually(async || {
            let numbers = self.poll().await;
            let read = numbers.len() as i64;
            let Client { name, host, .. } = &self.client;
            let missing = format!("node {host} has {read} of {count} records of {name}");
            (read >= count).then_some(numbers).ok_or(missing)
        })
        .await
    }

    /// Waits for the records `0..count`, each once and in order.
    pub async fn expect(&mut self, count: i64) {
        let numbers = self.read(count).await;
        assert_eq!(numbers, Vec::from_iter(0..count), "{}", self.client.name);
    }

    async fn fetch(&mut self) -> PartitionData {
        let partition = FetchPartition::default()
            .with_partition(self.client.partition())
            .with_fetch_offset(self.position)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default()
            .with_topic(text(&self.client.name))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_isolation_level((self.client.name == "transfers").into())
            .with_topics(vec![topic]);
        eventually(async || {
            let response = self
                .client
                .call(&request, 12, |it| it.responses[0].partitions[0].error_code)
                .await;
            // A former leader can lack the position. Real clients avoid it by the leader epoch.
            let mut response = response.map_err(|error| {
                self.client.socket = None;
                format!("offset {} of {}: {error}", self.position, self.client.name)
            })?;
            Ok(response.responses.remove(0).partitions.remove(0))
        })
        .await
    }

    fn take(&mut self, data: &PartitionData) {
        let Some(records) = data.records.clone().filter(|bytes| !bytes.is_empty()) else {
            return;
        };
        let mut aborted = data.aborted_transactions.clone().unwrap_or_default();
        for batch in split(records).unwrap() {
            self.position = batch.next_offset().0;
            let abort = aborted.iter().position(|one| {
                one.producer_id.0 == batch.producer_id().0 && one.first_offset < self.position
            });
            match (batch.is_control(), abort) {
                (true, Some(index)) => drop(aborted.remove(index)),
                (false, None) => {
                    let records = batch.records(&Limits::default()).unwrap();
                    for value in records.values.iter() {
                        self.values
                            .push(serde_json::from_slice(value.unwrap()).unwrap());
                    }
                }
                _ => {}
            }
        }
    }
}
