//! Three nodes over real sockets, each on threads of its own. One is killed.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "tests, which measure real time"
)]

use async_trait::async_trait;
use bytes::Bytes;
use millstream_metadata::{CLUSTER_LISTENER, Image, Listener as Advertised};
use millstream_peer::{Api, Client, Identity, Listener, Secret, Services, Stream, Token};
use millstream_quorum::{Config, Handle, Inbound, RemotePeers, Service};
use millstream_runtime::Runtime;
use millstream_types::{BrokerId, ClusterId};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use uuid::Uuid;

/// One test measures time, and the other one takes all processors, so they take turns.
static PROCESSORS: Mutex<()> = Mutex::new(());

struct Calls(Inbound);

#[async_trait]
impl Services for Calls {
    async fn call(&self, api: Api, body: Bytes) -> Result<Bytes, String> {
        self.0.handle(api, body).await
    }

    fn kafka(&self, _stream: Stream, _from: SocketAddr) {}

    fn http(&self, _stream: Stream) {}
}

/// A node whose threads and sockets end with it.
struct Node {
    machine: Option<tokio::runtime::Runtime>,
    quorum: Handle,
    address: String,
    _folder: TempDir,
}

impl Node {
    fn start(node: i32, token: &Token, seeds: Vec<String>) -> Self {
        let machine = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let folder = tempfile::tempdir().unwrap();
        let (quorum, address) = machine.block_on(async {
            let runtime = Runtime::real();
            let listener = Listener::bind("127.0.0.1:0").await.unwrap();
            let bound = listener.address();
            let identity = Identity::member(BrokerId(node), token.clone());
            let advertised = |name: &str| Advertised {
                name: name.into(),
                host: "127.0.0.1".into(),
                port: bound.port(),
            };
            let listeners = vec![advertised("PLAINTEXT"), advertised(CLUSTER_LISTENER)];
            let mut config = Config::new(folder.path().to_owned(), BrokerId(node), listeners);
            config.cluster_id = Some(token.cluster);
            config.form = seeds.is_empty();
            config.seeds = seeds;
            config.peers = Arc::new(RemotePeers(Client::new(&runtime, identity.clone())));
            let quorum = Service::open(&runtime, config).await.unwrap();
            listener
                .serve(&runtime, identity, Arc::new(Calls(quorum.inbound())))
                .unwrap();
            quorum.register().await.unwrap();
            (quorum, bound.to_string())
        });
        Self {
            machine: Some(machine),
            quorum,
            address,
            _folder: folder,
        }
    }

    fn wait(&self, limit: Duration, expected: impl Fn(&Image) -> bool) -> Duration {
        let begun = Instant::now();
        while !expected(&self.quorum.image()) {
            assert!(
                begun.elapsed() < limit,
                "node {}: {:?}",
                self.quorum.node_id(),
                self.quorum.state()
            );
            std::thread::sleep(Duration::from_millis(1));
        }
        begun.elapsed()
    }
}

fn three() -> Vec<Node> {
    let token = Token {
        cluster: ClusterId(Uuid::from_u128(7)),
        secret: Secret::generate().unwrap(),
    };
    let mut nodes = vec![Node::start(1, &token, Vec::new())];
    for node in [2, 3] {
        nodes.push(Node::start(node, &token, vec![nodes[0].address.clone()]));
    }
    let begun = Instant::now();
    while nodes.iter().any(|node| {
        let state = node.quorum.state();
        state.voters.len() < 3 || state.is_changing
    }) {
        assert!(
            begun.elapsed() < Duration::from_secs(30),
            "{:?}",
            nodes[0].quorum.state()
        );
        std::thread::sleep(Duration::from_millis(1));
    }
    for node in &nodes {
        node.wait(Duration::from_secs(30), |image| {
            (1..=3).all(|id| image.is_alive(BrokerId(id)))
        });
    }
    nodes
}

#[test]
fn the_others_fence_a_killed_controller_within_two_seconds() {
    let _turn = PROCESSORS.lock();
    let mut took = Vec::new();
    for _ in 0..3 {
        let mut nodes = three();
        // Dropping the threads closes all sockets, like the kernel does for a killed process.
        nodes
            .remove(0)
            .machine
            .take()
            .unwrap()
            .shutdown_background();
        let begun = Instant::now();
        for node in &nodes {
            node.wait(Duration::from_secs(30), |image| {
                !image.is_alive(BrokerId(1))
            });
        }
        took.push(begun.elapsed());
    }
    eprintln!("fenced after {took:?}");
    assert!(
        took.iter().all(|took| *took < Duration::from_secs(2)),
        "{took:?}"
    );
}

/// The test takes all processors, so it is short by default.
#[test]
fn no_broker_is_fenced_on_a_busy_machine() {
    let _turn = PROCESSORS.lock();
    let nodes = three();
    let seconds = 3 * millstream_testing::scale();
    let end = Instant::now() + Duration::from_secs(seconds);
    let burners: Vec<_> = (0..10)
        .map(|_| {
            std::thread::spawn(move || {
                while Instant::now() < end {
                    std::hint::spin_loop()
                }
            })
        })
        .collect();
    let terms = || nodes.iter().map(|node| node.quorum.state().term).max();
    let begin = terms();
    while Instant::now() < end {
        for node in &nodes {
            assert!(
                node.quorum.image().brokers().all(|broker| !broker.fenced),
                "{:?}",
                node.quorum.image()
            );
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    eprintln!(
        "terms at the beginning and the end: {begin:?}, {:?}",
        terms()
    );
    burners
        .into_iter()
        .for_each(|burner| burner.join().unwrap());
}
