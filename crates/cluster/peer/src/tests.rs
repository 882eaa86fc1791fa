//! Typed calls to a node in this process, over real sockets.

use crate::frames::{self, Frame};
use crate::{
    Api, Call, Channel, Client, Error, Handlers, Identity, Links, Listener, Members, Outcome,
    Request, Secret, Service, Services, Stream, Token, Transport, call,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use millstream_runtime::Runtime;
use millstream_types::{BrokerId, ClusterId, ErrorKind};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

const NODE: BrokerId = BrokerId(1);
const APPLIED: u64 = 7;

#[derive(Default)]
struct Node {
    applied: AtomicU64,
}

impl Service for Node {
    type Error = ErrorKind;

    fn prepare(&self, applied: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.applied.store(applied, Ordering::Relaxed) })
    }
}

/// Returns its batches and the caller's applied index, or fails without batches.
#[derive(Serialize, Deserialize)]
struct Echo(#[serde(skip)] Vec<Bytes>, ErrorKind);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Echoed(#[serde(skip)] Vec<Bytes>, u64);

impl Call for Echo {
    const API: Api = Api::Read;
    type Service = Node;
    type Answer = Echoed;

    async fn run(&self, node: &Node) -> Outcome<Self> {
        if self.0.is_empty() {
            return Err(self.1);
        }
        Ok(Echoed(self.0.clone(), node.applied.load(Ordering::Relaxed)))
    }

    fn batches(&self) -> &[Bytes] {
        &self.0
    }

    fn set_batches(&mut self, batches: Vec<Bytes>) {
        self.0 = batches;
    }

    fn answer_batches(answer: &mut Echoed) -> Option<&mut Vec<Bytes>> {
        Some(&mut answer.0)
    }
}

#[derive(Serialize, Deserialize)]
struct Hang;

impl Call for Hang {
    const API: Api = Api::Wait;
    const TIMEOUT: Duration = Duration::from_millis(20);
    type Service = Node;
    type Answer = ();

    async fn run(&self, _: &Node) -> Outcome<Self> {
        std::future::pending().await
    }
}

#[async_trait]
impl Services for Handlers {
    async fn call(&self, api: Api, body: Bytes) -> Result<Bytes, String> {
        self.answer(api, body).await
    }

    fn kafka(&self, _: Stream, _: SocketAddr) {}

    fn http(&self, _: Stream) {}
}

impl Members for SocketAddr {
    fn address(&self, node: BrokerId) -> Option<String> {
        (node == NODE).then(|| self.to_string())
    }

    fn applied_index(&self) -> u64 {
        APPLIED
    }
}

/// Starts [`NODE`], and returns the links of another node.
async fn start() -> Arc<Links> {
    let runtime = Runtime::real();
    let token = Token {
        cluster: ClusterId(uuid::Uuid::from_u128(1)),
        secret: Secret::generate().unwrap(),
    };
    let node = Arc::new(Node::default());
    let handlers = Arc::new(Handlers::default());
    handlers.add::<Echo>(&node);
    handlers.add::<Hang>(&node);
    let listener = Listener::bind("127.0.0.1:0").await.unwrap();
    let members = Box::new(listener.address());
    let identity = Identity::member(NODE, token.clone());
    listener.serve(&runtime, identity, handlers).unwrap();
    let client = Client::new(&runtime, Identity::member(BrokerId(2), token));
    Links::new(&client, &runtime.tasks, members)
}

/// Sends a body that no call decodes, and returns the error.
async fn send_garbage(links: &Links, api: Api) -> Error {
    let request = Request {
        api,
        body: Bytes::from_static(b"\0\0\0\x01{"),
        timeout: Echo::TIMEOUT,
        answer_bytes: 0,
    };
    links.send(NODE, request).await.unwrap_err()
}

#[tokio::test]
async fn a_call_carries_batches_and_the_applied_index() {
    let batches = vec![Bytes::from("one"), Bytes::new(), vec![0xff; 1 << 20].into()];
    let echo = Echo(batches.clone(), ErrorKind::Internal);
    let answer = call(&*start().await, NODE, &echo).await;
    assert_eq!(answer, Ok(Ok(Echoed(batches, APPLIED))));
}

#[tokio::test]
async fn an_error_of_the_other_node_keeps_its_kind() {
    let echo = Echo(Vec::new(), ErrorKind::Fenced);
    let answer = call(&*start().await, NODE, &echo).await;
    assert_eq!(answer, Ok(Err(ErrorKind::Fenced)));
}

#[tokio::test]
async fn the_outcome_is_unknown_after_a_timeout() {
    let links = start().await;
    // Connects first, because a timeout while connecting leaves no doubt.
    send_garbage(&links, Hang::API).await;
    let error = call(&*links, NODE, &Hang).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    assert!(!error.is_unsent());
}

#[tokio::test]
async fn a_call_to_an_unknown_node_is_not_sent() {
    let error = call(&*start().await, BrokerId(9), &Hang).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.is_unsent());
}

#[tokio::test]
async fn a_call_without_a_handler_is_refused() {
    let error = send_garbage(&*start().await, Api::Append).await;
    assert_eq!(error.to_string(), "the node is still starting");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}

#[tokio::test]
async fn a_malformed_call_does_not_run() {
    let error = send_garbage(&*start().await, Hang::API).await;
    assert!(error.to_string().contains("is malformed"), "{error}");
}

#[tokio::test]
async fn an_unknown_number_is_refused() {
    let stream = start().await.open(NODE, Channel::Rpc).await.unwrap();
    let (mut from, to) = tokio::io::split(stream);
    let (requests, queue) = mpsc::channel(1);
    assert!(requests.try_send(Frame::request(0, 999, "".into())).is_ok());
    let response = tokio::select! {
        response = frames::read(&mut from) => response.unwrap(),
        ended = frames::write(to, queue) => panic!("{ended:?}"),
    };
    assert!(response.starts_with(b"\0\0\0\0\x01call 999 is unknown"));
}
