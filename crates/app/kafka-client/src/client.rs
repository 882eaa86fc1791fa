//! Routes requests to brokers, leaders, coordinators and the controller, and repeats them after
//! retriable errors.

use crate::connection::Connection;
use crate::dialer::{Dialer, Security};
use crate::{Error, codes, wire_string};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::Request;
use millstream_runtime::Backoff;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time after which a retriable error is final. It covers the election of new leaders after a
/// broker has died.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// A client of one Kafka cluster. Clones share its connections.
#[derive(Clone)]
pub struct Client {
    dialer: Arc<Dialer>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Addresses for requests that any broker can answer. The last one that answered is the first.
    candidates: Vec<String>,
    /// Advertised addresses by node id.
    brokers: BTreeMap<i32, String>,
    /// Node ids of leaders by topic and partition.
    leaders: BTreeMap<String, BTreeMap<i32, i32>>,
    /// Node ids of coordinators by group.
    coordinators: BTreeMap<String, i32>,
    /// Connections without a request in flight, by address.
    idle: BTreeMap<String, Vec<Connection>>,
}

/// Attempts of an operation up to a deadline.
pub struct Attempts {
    backoff: Backoff,
    deadline: Instant,
}

impl Attempts {
    pub fn new(limit: Duration) -> Self {
        Self {
            backoff: BACKOFF,
            deadline: Instant::now() + limit,
        }
    }

    /// Pauses, and returns whether there is time for another attempt.
    pub async fn wait(&mut self) -> bool {
        if Instant::now() >= self.deadline {
            return false;
        }
        sleep(self.backoff.next_delay()).await;
        true
    }
}

impl Client {
    /// Connects to the first of `addresses` (`host:port`) that answers, and learns the other
    /// brokers from it.
    ///
    /// # Errors
    /// A file is unusable, the login is refused, or no address answers. Each address is tried once.
    pub async fn connect(addresses: Vec<String>, security: Security) -> Result<Self, Error> {
        let state = State {
            candidates: addresses,
            ..State::default()
        };
        let client = Self {
            dialer: Arc::new(Dialer::new(security)?),
            state: Arc::new(Mutex::new(state)),
        };
        let Err(error) = client.metadata(Some(&[])).await else {
            return Ok(client);
        };
        let advice = match error.kind {
            // A listener with SASL tells its versions, and closes the connection at the next
            // request.
            ErrorKind::Timeout if !client.dialer.has_login() => client.dialer.wording().pick(
                "; if the listener needs a login, add --user NAME and set MILLSTREAM_PASSWORD",
                "; if the listener needs a login, set `user` and `password`",
            ),
            ErrorKind::Unavailable => client
                .dialer
                .wording()
                .pick("; check --brokers and MILLSTREAM_BROKERS", "; check `url`"),
            _ => "",
        };
        Err(Error::new(error.kind, format!("{}{advice}", error.message)))
    }

    /// Repeats `attempt` with new routes while its error is retriable.
    pub(crate) async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut attempts = Attempts::new(RETRY_TIMEOUT);
        loop {
            let error = match attempt().await {
                Err(error) if error.kind.is_retriable() => error,
                outcome => return outcome,
            };
            if !attempts.wait().await {
                let message = format!(
                    "{}; gave up after {} seconds",
                    error.message,
                    RETRY_TIMEOUT.as_secs()
                );
                return Err(Error::new(error.kind, message));
            }
            self.forget_routes();
        }
    }

    pub(crate) fn forget_routes(&self) {
        let mut state = self.state.lock();
        state.leaders.clear();
        state.coordinators.clear();
    }

    pub(crate) fn forget_coordinator(&self, group: &str) {
        self.state.lock().coordinators.remove(group);
    }

    async fn send<R: Request + Sync>(
        &self,
        address: &str,
        request: &R,
    ) -> Result<R::Response, Error> {
        let idle = self.state.lock().idle.get_mut(address).and_then(Vec::pop);
        let mut connection = match idle.filter(|idle| !idle.is_expiring()) {
            Some(connection) => connection,
            None => self.dialer.connect(address).await?,
        };
        let response = connection.call(request).await;
        let mut state = self.state.lock();
        if response.is_ok() {
            state
                .idle
                .entry(address.to_owned())
                .or_default()
                .push(connection);
        } else {
            // The other connections of a broker that has restarted are closed too.
            state.idle.remove(address);
            // A paused broker would delay the search for its successor by another timeout.
            state
                .candidates
                .sort_by_key(|candidate| candidate == address);
        }
        response
    }

    fn address_of(&self, broker: i32) -> Result<String, Error> {
        let address = self.state.lock().brokers.get(&broker).cloned();
        address.ok_or_else(|| {
            let message = format!("broker {broker} is offline");
            Error::new(ErrorKind::Unavailable, message)
        })
    }

    /// Opens a connection that the caller keeps.
    pub(crate) async fn dial(&self, broker: i32) -> Result<Connection, Error> {
        self.dialer.connect(&self.address_of(broker)?).await
    }

    /// Sends a request to the broker with this node id.
    pub(crate) async fn call<R: Request + Sync>(
        &self,
        broker: i32,
        request: &R,
    ) -> Result<R::Response, Error> {
        let address = self.address_of(broker)?;
        self.send(&address, request)
            .await
            .map_err(|error| match error.kind {
                ErrorKind::Unavailable => {
                    let message = format!(
                        "{}; broker {broker} has this address in advertised.listeners",
                        error.message
                    );
                    Error::new(error.kind, message)
                }
                _ => error,
            })
    }

    /// Sends a request to the first broker that answers.
    pub(crate) async fn call_any<R: Request + Sync>(
        &self,
        request: &R,
    ) -> Result<R::Response, Error> {
        let candidates = self.state.lock().candidates.clone();
        let mut kind = ErrorKind::Unavailable;
        let mut reasons = Vec::new();
        for address in candidates {
            match self.send(&address, request).await {
                Ok(response) => {
                    self.state
                        .lock()
                        .candidates
                        .sort_by_key(|candidate| *candidate != address);
                    return Ok(response);
                }
                Err(error) if error.kind.is_retriable() => {
                    kind = error.kind;
                    reasons.push(error.message);
                }
                Err(error) => return Err(error),
            }
        }
        Err(Error::new(kind, reasons.join("; ")))
    }

    pub(crate) async fn call_controller<R: Request + Sync>(
        &self,
        request: &R,
    ) -> Result<R::Response, Error> {
        let controller = self.metadata(Some(&[])).await?.controller_id.0;
        self.call(controller, request).await
    }

    /// Reads the metadata of these topics, or of all topics, and keeps the routes in it.
    pub(crate) async fn metadata(
        &self,
        topics: Option<&[String]>,
    ) -> Result<MetadataResponse, Error> {
        let topics = topics.map(|names| {
            names
                .iter()
                .map(|name| MetadataRequestTopic::default().with_name(Some(wire_string(name))))
                .collect::<Vec<_>>()
        });
        let request = MetadataRequest::default()
            .with_topics(topics)
            .with_allow_auto_topic_creation(false);
        let response = self.call_any(&request).await?;
        let mut state = self.state.lock();
        for broker in &response.brokers {
            state.add_broker(broker.node_id.0, &broker.host, broker.port);
        }
        for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
            let leaders = topic
                .partitions
                .iter()
                .map(|one| (one.partition_index, one.leader_id.0));
            state
                .leaders
                .insert(name_of(topic).to_owned(), leaders.collect());
        }
        Ok(response)
    }

    /// Reads the metadata of one topic.
    pub(crate) async fn topic_metadata(&self, name: &str) -> Result<MetadataResponseTopic, Error> {
        let topic = self
            .metadata(Some(&[name.to_owned()]))
            .await?
            .topics
            .pop()
            .ok_or_else(|| codes::no_topic(name))?;
        check_topic(&topic)?;
        Ok(topic)
    }

    /// Returns the node id of a partition's leader.
    pub(crate) async fn leader(&self, topic: &str, partition: i32) -> Result<i32, Error> {
        if !self.state.lock().leaders.contains_key(topic) {
            self.topic_metadata(topic).await?;
        }
        self.known_leader(topic, partition)
    }

    pub(crate) fn known_leader(&self, topic: &str, partition: i32) -> Result<i32, Error> {
        let leader = self
            .state
            .lock()
            .leaders
            .get(topic)
            .and_then(|leaders| leaders.get(&partition).copied());
        leader.filter(|leader| *leader >= 0).ok_or_else(|| {
            Error::new(
                ErrorKind::Unavailable,
                format!("partition {partition} of topic {topic:?} has no leader"),
            )
        })
    }

    /// Reads the leaders of the topics that have no routes. Returns the errors of topics by name.
    pub(crate) async fn find_leaders(
        &self,
        mut topics: BTreeSet<String>,
    ) -> Result<BTreeMap<String, Error>, Error> {
        topics.retain(|topic| !self.state.lock().leaders.contains_key(topic));
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        let names: Vec<String> = topics.into_iter().collect();
        let topics = self.metadata(Some(names.as_slice())).await?.topics;
        Ok(topics
            .iter()
            .filter_map(|topic| Some((name_of(topic).to_owned(), check_topic(topic).err()?)))
            .collect())
    }

    /// Returns the node id of a group's coordinator.
    pub(crate) async fn coordinator(&self, group: &str) -> Result<i32, Error> {
        let known = self.state.lock().coordinators.get(group).copied();
        if let Some(broker) = known {
            return Ok(broker);
        }
        let found = self
            .call_any(&FindCoordinatorRequest::default().with_key(wire_string(group)))
            .await?;
        codes::check(
            found.error_code,
            found.error_message.as_ref(),
            &format!("use group {group:?}"),
        )?;
        let mut state = self.state.lock();
        state.add_broker(found.node_id.0, &found.host, found.port);
        state.coordinators.insert(group.to_owned(), found.node_id.0);
        Ok(found.node_id.0)
    }
}

impl State {
    fn add_broker(&mut self, id: i32, host: &str, port: i32) {
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let address = if is_bare_ipv6 {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        if !self.candidates.contains(&address) {
            self.candidates.push(address.clone());
        }
        self.brokers.insert(id, address);
    }
}

pub fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_ref().map_or("", |name| name.0.as_str())
}

fn check_topic(topic: &MetadataResponseTopic) -> Result<(), Error> {
    match Code::try_from_code(topic.error_code) {
        Some(Code::UnknownTopicOrPartition | Code::InvalidTopicException) => {
            Err(codes::no_topic(name_of(topic)))
        }
        _ => codes::check(
            topic.error_code,
            None,
            &format!("use topic {:?}", name_of(topic)),
        ),
    }
}
