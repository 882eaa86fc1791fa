//! Two nodes in one process that connect over real sockets.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use millstream_peer::{
    Api, Channel, Client, Error, Identity, Listener, Secret, Services, Stream, Token,
};
use millstream_runtime::{Runtime, Tasks};
use millstream_types::{BrokerId, ClusterId};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use uuid::Uuid;

const LOOPBACK: &str = "127.0.0.1:0";
/// Not loopback, so that the listener requires TLS from all clients.
const ANY: &str = "0.0.0.0:0";
const LIMIT: Duration = Duration::from_secs(20);

/// Calls with this API wait for a permit.
const WAITS: Api = Api::Commit;
const ECHO: Api = Api::Committed;
const FAILS: Api = Api::RaftAppend;

struct Echo {
    permits: Arc<Semaphore>,
    tasks: Tasks,
}

impl Echo {
    fn answer(&self, mut stream: Stream, greeting: &'static [u8]) {
        self.tasks.spawn("stream", async move {
            let mut word = [0; 4];
            stream.read_exact(&mut word).await.unwrap();
            stream.write_all(&[greeting, &word].concat()).await.unwrap();
            stream.shutdown().await.unwrap();
        });
    }
}

#[async_trait]
impl Services for Echo {
    async fn call(&self, api: Api, body: Bytes) -> Result<Bytes, String> {
        match api {
            WAITS => self
                .permits
                .acquire()
                .await
                .map_err(|error| error.to_string())?
                .forget(),
            FAILS => return Err("it fails".to_owned()),
            _ => {}
        }
        Ok(body)
    }

    fn kafka(&self, stream: Stream, from: SocketAddr) {
        assert!(from.ip().is_loopback());
        self.answer(stream, b"kafka ");
    }

    fn http(&self, stream: Stream) {
        self.answer(stream, b"http ");
    }
}

struct Node {
    runtime: Runtime,
    token: Token,
    address: String,
    permits: Arc<Semaphore>,
}

fn token(cluster: u128) -> Token {
    Token {
        cluster: ClusterId(Uuid::from_u128(cluster)),
        secret: Secret::generate().unwrap(),
    }
}

impl Node {
    async fn start(address: &str) -> Self {
        Self::start_with(address, token(7)).await
    }

    async fn start_with(address: &str, token: Token) -> Self {
        let runtime = Runtime::real();
        let permits = Arc::new(Semaphore::new(0));
        let listener = Listener::bind(address).await.unwrap();
        let address = format!("127.0.0.1:{}", listener.address().port());
        let services = Echo {
            permits: permits.clone(),
            tasks: runtime.tasks.clone(),
        };
        listener
            .serve(
                &runtime,
                Identity::member(BrokerId(1), token.clone()),
                Arc::new(services),
            )
            .unwrap();
        Self {
            runtime,
            token,
            address,
            permits,
        }
    }

    fn member(&self) -> Client {
        client(Identity::member(BrokerId(2), self.token.clone()))
    }
}

fn client(identity: Identity) -> Client {
    Client::new(&Runtime::real(), identity)
}

async fn echo(client: &Client, node: &Node) -> Result<Bytes, Error> {
    client
        .call(&node.address, ECHO, Bytes::from_static(b"hi"), LIMIT)
        .await
}

async fn refusal(node: &Node, identity: Identity) -> String {
    match echo(&client(identity), node).await {
        Err(Error::Refused { reason, .. }) => reason,
        other => panic!("expected a refusal, not {other:?}"),
    }
}

#[tokio::test]
async fn members_call_each_other_and_open_streams_with_and_without_tls() {
    for address in [LOOPBACK, ANY] {
        let node = Node::start(address).await;
        let client = node.member();
        assert_eq!(echo(&client, &node).await.unwrap(), "hi");
        let large = Bytes::from(vec![7; 3 << 20]);
        assert_eq!(
            client
                .call(&node.address, Api::Snapshot, large.clone(), LIMIT)
                .await
                .unwrap(),
            large
        );
        let failed = client.call(&node.address, FAILS, Bytes::new(), LIMIT).await;
        assert_eq!(failed, Err(Error::Failed("it fails".to_owned())));
        for (channel, expected) in [(Channel::Kafka, "kafka word"), (Channel::Http, "http word")] {
            let mut stream = client.open(&node.address, channel).await.unwrap();
            assert_eq!(matches!(stream, Stream::Tls(_)), address == ANY);
            stream.write_all(b"word").await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            assert_eq!(answer, expected);
        }
    }
}

#[tokio::test]
async fn strangers_do_not_keep_a_member_out() {
    // They send nothing, the start of a greeting, or the start of a TLS handshake.
    for (address, start) in [(LOOPBACK, ""), (LOOPBACK, "MSTP"), (ANY, ""), (ANY, "\x16")] {
        let node = Node::start(address).await;
        let mut strangers = Vec::new();
        for _ in 0..300 {
            let mut stranger = tokio::net::TcpStream::connect(&node.address).await.unwrap();
            stranger.write_all(start.as_bytes()).await.unwrap();
            strangers.push(stranger);
        }
        echo(&node.member(), &node).await.unwrap();
    }
}

#[tokio::test]
async fn a_new_node_gets_the_secret_on_loopback_only() {
    let node = Node::start(LOOPBACK).await;
    let newcomer = client(Identity::joining(None));
    assert_eq!(echo(&newcomer, &node).await.unwrap(), "hi");
    assert_eq!(newcomer.identity().token(), Some(node.token.clone()));

    let node = Node::start(ANY).await;
    let reason = refusal(&node, Identity::joining(None)).await;
    assert!(reason.contains("--join-token"), "{reason}");
    let newcomer = client(Identity::joining(Some(node.token.clone())));
    assert_eq!(echo(&newcomer, &node).await.unwrap(), "hi");
}

#[tokio::test]
async fn a_wrong_secret_and_another_cluster_are_refused() {
    for address in [LOOPBACK, ANY] {
        let node = Node::start(address).await;
        let reason = refusal(&node, Identity::joining(Some(token(7)))).await;
        assert!(reason.contains("secret in the token is wrong"), "{reason}");
        let reason = refusal(&node, Identity::member(BrokerId(3), token(8))).await;
        assert!(reason.contains("node 3 belongs to cluster"), "{reason}");
    }
}

#[tokio::test]
async fn a_node_notices_that_it_connects_to_itself() {
    let runtime = Runtime::real();
    let identity = Identity::member(BrokerId(1), token(7));
    let listener = Listener::bind(LOOPBACK).await.unwrap();
    let address = listener.address().to_string();
    let services = Echo {
        permits: Arc::new(Semaphore::new(0)),
        tasks: runtime.tasks.clone(),
    };
    listener
        .serve(&runtime, identity.clone(), Arc::new(services))
        .unwrap();
    let called = client(identity)
        .call(&address, ECHO, Bytes::new(), LIMIT)
        .await;
    assert_eq!(called, Err(Error::Itself { address }));
}

#[tokio::test]
async fn a_joining_node_accepts_no_other() {
    let runtime = Runtime::real();
    let listener = Listener::bind(LOOPBACK).await.unwrap();
    let address = listener.address().to_string();
    let services = Echo {
        permits: Arc::new(Semaphore::new(0)),
        tasks: runtime.tasks.clone(),
    };
    let identity = Identity::joining(Some(token(7)));
    listener
        .serve(&runtime, identity.clone(), Arc::new(services))
        .unwrap();
    let newcomer = client(Identity::joining(None));
    let early = newcomer
        .call(&address, ECHO, Bytes::new(), LIMIT)
        .await
        .unwrap_err();
    assert!(matches!(&early, Error::Joining { .. }), "{early}");
    identity.joined(BrokerId(3));
    newcomer
        .call(&address, ECHO, Bytes::new(), LIMIT)
        .await
        .unwrap();
}

#[tokio::test]
async fn calls_share_a_connection_and_do_not_wait_for_a_slow_one() {
    let node = Node::start(LOOPBACK).await;
    let client = node.member();
    let other = client.clone();
    let address = node.address.clone();
    let slow = tokio::time::timeout(
        LIMIT,
        other.call(&address, WAITS, Bytes::from_static(b"slow"), LIMIT),
    );
    let fast = async {
        let calls = (0..2_000_u32).map(|number| {
            let body = Bytes::copy_from_slice(&number.to_be_bytes());
            let client = &client;
            let address = &node.address;
            async move {
                assert_eq!(
                    client
                        .call(address, ECHO, body.clone(), LIMIT)
                        .await
                        .unwrap(),
                    body
                )
            }
        });
        join_all(calls).await;
        // Only now may the slow call end.
        node.permits.add_permits(1);
    };
    let (slow, ()) = tokio::join!(slow, fast);
    assert_eq!(slow.unwrap().unwrap(), "slow");
}

#[tokio::test]
async fn a_dead_node_fails_open_calls_at_once_and_is_found_again() {
    let node = Node::start(LOOPBACK).await;
    let client = node.member();
    echo(&client, &node).await.unwrap();
    let open = client.call(&node.address, WAITS, Bytes::new(), LIMIT);
    let (open, stopped) = tokio::join!(open, node.runtime.tasks.stop_and_wait(LIMIT));
    assert!(
        stopped && matches!(open, Err(Error::Lost { .. })),
        "{open:?}"
    );
    let gone = echo(&client, &node).await.unwrap_err();
    assert!(
        gone.is_unsent() && gone.to_string().contains("nothing listens there"),
        "{gone}"
    );
    let again = Node::start_with(&node.address, node.token.clone()).await;
    assert_eq!(echo(&client, &again).await.unwrap(), "hi");
}

#[tokio::test]
async fn a_timeout_leaves_the_connection_open() {
    let node = Node::start(LOOPBACK).await;
    let client = node.member();
    echo(&client, &node).await.unwrap();
    let late = client
        .call(
            &node.address,
            WAITS,
            Bytes::new(),
            Duration::from_millis(20),
        )
        .await;
    assert!(matches!(late, Err(Error::Lost { .. })), "{late:?}");
    node.permits.add_permits(1);
    assert_eq!(echo(&client, &node).await.unwrap(), "hi");
}

#[tokio::test]
async fn the_error_names_a_listener_of_another_protocol() {
    let other = tokio::net::TcpListener::bind(LOOPBACK).await.unwrap();
    let address = other.local_addr().unwrap().to_string();
    let client = client(Identity::joining(None));
    let (called, _) = tokio::join!(client.call(&address, ECHO, Bytes::new(), LIMIT), async {
        let (mut stream, _) = other.accept().await.unwrap();
        let mut greeting = [0; 8];
        stream.read_exact(&mut greeting).await.unwrap();
    });
    assert!(called.unwrap_err().to_string().contains("cluster.listener"));
}
