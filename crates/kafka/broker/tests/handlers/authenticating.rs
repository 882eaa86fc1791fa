//! Tests of authentication: requests before it, success, failure, and session expiry.

use crate::fetching::fetch;
use crate::node::{Node, batch, code, connection, produce, whole};
use bytes::Bytes;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::{
    DescribeUserScramCredentialsRequest, UserName,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use millstream_broker::Sasl;
use millstream_net::{Answer, ConnectionContext, Frame, Handler};
use millstream_protocol::{ResponseError, StrBytes, decode_response};
use millstream_sasl::{Mechanism, Rules, Scram};
use std::time::Duration;
use tokio::time::Instant;

const VALID_TOKEN: &[u8] = b"\0alice\0one";

async fn node(session_ms: Option<u64>) -> Node {
    let mechanisms = vec![Mechanism::Plain, Mechanism::Scram(Scram::Sha256)];
    let listeners = [(
        "PLAINTEXT".to_owned(),
        Rules {
            mechanisms,
            session_ms,
        },
    )]
    .into();
    Node::with_sasl(Sasl { listeners }).await
}

fn handshake(mechanism: &'static str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(mechanism.into())
}

fn token(token: &'static [u8]) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(token))
}

async fn log_in(node: &Node, context: &ConnectionContext) {
    node.ask_on(context, 1, &handshake("PLAIN")).await;
    let answer = node.ask_on(context, 2, &token(VALID_TOKEN)).await;
    assert_eq!(answer.error_code, 0);
}

/// Decodes the last response before the connection closes.
async fn last(answer: Answer, version: i16) -> SaslAuthenticateResponse {
    let Answer::Last(parts, _) = answer else {
        panic!("{answer:?}")
    };
    decode_response::<SaslAuthenticateRequest>(whole(parts).await, version)
        .unwrap()
        .1
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_requests_are_not_served() {
    let node = node(None).await;
    assert_eq!(
        node.ask(0, &ApiVersionsRequest::default()).await.error_code,
        0
    );
    for _ in 0..2 {
        let Answer::Close(reason) = node.send(9, &MetadataRequest::default()).await else {
            panic!("not known yet")
        };
        assert!(
            reason.starts_with("Metadata arrived before authentication"),
            "{reason}"
        );
    }
    let offered = node.ask(1, &handshake("PLAIN")).await;
    assert_eq!(
        offered.mechanisms,
        ["PLAIN", "SCRAM-SHA-256"].map(StrBytes::from)
    );
    let answer = node.ask(2, &token(VALID_TOKEN)).await;
    assert_eq!((answer.error_code, answer.session_lifetime_ms), (0, 0));
    assert_eq!(
        node.ask(9, &MetadataRequest::default()).await.brokers.len(),
        1
    );
    let needless = node.ask(2, &token(VALID_TOKEN)).await;
    assert_eq!(needless.error_code, ResponseError::IllegalSaslState.code());
}

#[tokio::test(start_paused = true)]
async fn failed_authentication_is_delayed_and_closes() {
    for (mechanism, tried, reported) in [
        (
            "PLAIN",
            &b"\0alice\0two"[..],
            "Authentication failed: Invalid username or password",
        ),
        (
            "PLAIN",
            b"\0bob\0one",
            "Authentication failed: Invalid username or password",
        ),
        (
            "SCRAM-SHA-256",
            b"nonsense",
            "Authentication failed during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-256",
        ),
    ] {
        let node = node(None).await;
        node.ask(1, &handshake(mechanism)).await;
        let begun = Instant::now();
        let answer = last(node.send(2, &token(tried)).await, 2).await;
        assert_eq!(
            answer.error_code,
            ResponseError::SaslAuthenticationFailed.code()
        );
        assert_eq!(answer.error_message.as_deref(), Some(reported));
        assert!(
            begun.elapsed() >= Duration::from_millis(100),
            "{:?}",
            begun.elapsed()
        );
        assert!(
            matches!(node.send(2, &token(VALID_TOKEN)).await, Answer::Close(_)),
            "it is too late"
        );
    }
    let node = node(None).await;
    let Answer::Last(parts, reason) = node.send(1, &handshake("SCRAM-SHA-512")).await else {
        panic!("not offered")
    };
    let (_, answer) = decode_response::<SaslHandshakeRequest>(whole(parts).await, 1).unwrap();
    assert_eq!(
        (answer.error_code, answer.mechanisms.len()),
        (ResponseError::UnsupportedSaslMechanism.code(), 2)
    );
    assert!(
        reason.contains("\"SCRAM-SHA-512\" is not in sasl.enabled.mechanisms"),
        "{reason}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_second_handshake_fails_and_closes() {
    let node = node(None).await;
    node.ask(1, &handshake("PLAIN")).await;
    let Answer::Last(parts, _) = node.send(1, &handshake("PLAIN")).await else {
        panic!("the last answer")
    };
    let (_, answer) = decode_response::<SaslHandshakeRequest>(whole(parts).await, 1).unwrap();
    assert_eq!(
        (answer.error_code, answer.mechanisms.len()),
        (ResponseError::IllegalSaslState.code(), 0)
    );
    assert!(
        matches!(node.send(2, &token(VALID_TOKEN)).await, Answer::Close(_)),
        "it is too late"
    );
}

#[tokio::test(start_paused = true)]
async fn raw_sasl_tokens_get_raw_responses() {
    let node = node(None).await;
    let context = connection(7, true);
    let send = |bytes: Bytes| node.service.handle(&context, Frame { bytes, more: false });
    let request = millstream_protocol::encode_request(&handshake("PLAIN"), 0, 1, None).unwrap();
    assert!(matches!(send(request.slice(4..)).await, Answer::Reply(_)));
    let Answer::Reply(parts) = send(Bytes::from_static(VALID_TOKEN)).await else {
        panic!("let in")
    };
    assert_eq!(whole(parts).await, Bytes::new());
    let request =
        millstream_protocol::encode_request(&MetadataRequest::default(), 9, 1, None).unwrap();
    assert!(matches!(send(request.slice(4..)).await, Answer::Reply(_)));
    for frame in [&b""[..], b"\0", &[0xff; 9]] {
        let context = connection(8, true);
        let answer = node
            .service
            .handle(
                &context,
                Frame {
                    bytes: frame.into(),
                    more: false,
                },
            )
            .await;
        assert!(matches!(answer, Answer::Close(_)), "{frame:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_ends_unless_the_client_logs_in_again() {
    let node = node(Some(60_000)).await;
    node.ask(1, &handshake("PLAIN")).await;
    assert_eq!(
        node.ask(2, &token(VALID_TOKEN)).await.session_lifetime_ms,
        60_000
    );
    for _ in 0..3 {
        tokio::time::advance(Duration::from_secs(50)).await;
        assert_eq!(
            node.ask(9, &MetadataRequest::default()).await.brokers.len(),
            1
        );
        node.ask(1, &handshake("PLAIN")).await;
        assert_eq!(
            node.ask(2, &token(VALID_TOKEN)).await.session_lifetime_ms,
            60_000
        );
    }
    tokio::time::advance(Duration::from_secs(61)).await;
    let Answer::Close(reason) = node.send(9, &MetadataRequest::default()).await else {
        panic!("it is over")
    };
    assert!(reason.contains("the session of alice expired"), "{reason}");
}

fn upsertion(user: &'static str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion::default()
        .with_name(user.into())
        .with_mechanism(mechanism)
        .with_iterations(iterations)
        .with_salt(Bytes::from_static(b"salt"))
        .with_salted_password(Bytes::from_static(&[7; 32]))
}

#[tokio::test(start_paused = true)]
async fn a_stored_credential_replaces_the_initial_password() {
    let node = node(Some(60_000)).await;
    node.ask(1, &handshake("PLAIN")).await;
    node.ask(2, &token(VALID_TOKEN)).await;
    let request = AlterUserScramCredentialsRequest::default()
        .with_upsertions(vec![upsertion("alice", 1, 4_096)]);
    assert_eq!(node.ask(0, &request).await.results[0].error_code, 0);
    tokio::time::advance(Duration::from_secs(50)).await;
    node.ask(1, &handshake("PLAIN")).await;
    let answer = last(node.send(2, &token(VALID_TOKEN)).await, 2).await;
    assert_eq!(
        answer.error_code,
        ResponseError::SaslAuthenticationFailed.code()
    );
}

#[tokio::test(start_paused = true)]
async fn a_listener_without_sasl_serves_only_clients_that_log_in() {
    let node = node(None).await;
    log_in(&node, &node.context).await;
    node.topic("t", 1, &[]).await;
    let local = connection(2, false);
    let request = produce("t", 0, Some(batch(&["a"])), -1);
    let refused = ResponseError::TopicAuthorizationFailed.code();
    assert_eq!(code(&node.ask_on(&local, 9, &request).await), refused);
    let fetched = node.ask_on(&local, 12, &fetch(&[(0, 0)])).await;
    assert_eq!(fetched.responses[0].partitions[0].error_code, refused);
    log_in(&node, &local).await;
    assert_eq!(code(&node.ask_on(&local, 9, &request).await), 0);
}

#[tokio::test(start_paused = true)]
async fn the_first_stored_user_ends_anonymous_access() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    alter_credentials(&node, vec![upsertion("ann", 1, 4_096)], Vec::new()).await;
    let request = produce("t", 0, Some(batch(&["a"])), -1);
    let refused = ResponseError::TopicAuthorizationFailed.code();
    assert_eq!(code(&node.ask(9, &request).await), refused);
}

#[tokio::test(start_paused = true)]
async fn a_new_password_closes_idle_and_waiting_connections() {
    let node = node(None).await;
    let waiting = connection(2, true);
    log_in(&node, &node.context).await;
    log_in(&node, &waiting).await;
    node.topic("t", 1, &[]).await;
    let request = fetch(&[(0, 0)]).with_max_wait_ms(5_000);
    let change = async {
        node.runtime.clock.sleep(Duration::from_secs(1)).await;
        alter_credentials(&node, vec![upsertion("alice", 1, 4_096)], Vec::new()).await
    };
    let (fetched, _) = tokio::join!(node.send_on(&waiting, 12, &request), change);
    for answer in [fetched, node.send(9, &MetadataRequest::default()).await] {
        let Answer::Close(reason) = answer else {
            panic!("{answer:?}")
        };
        assert!(reason.contains("password of alice was changed"), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn credentials_are_altered_and_described_by_kafkas_codes() {
    let node = node(None).await;
    log_in(&node, &node.context).await;
    let alter = async |upsertions, deletions| alter_credentials(&node, upsertions, deletions).await;
    let done = alter(
        vec![
            upsertion("ann", 1, 8_192),
            upsertion("bob", 2, 4_095),
            upsertion("carol", 7, 4_096),
            upsertion("dave", 1, 4_096),
            upsertion("dave", 2, 4_096),
        ],
        Vec::new(),
    )
    .await;
    let expected = [
        ("ann", 0),
        ("bob", ResponseError::UnacceptableCredential.code()),
        ("carol", ResponseError::UnsupportedSaslMechanism.code()),
        ("dave", ResponseError::DuplicateResource.code()),
    ];
    assert_eq!(done, expected.map(|(user, code)| (user.to_owned(), code)));
    let describe = async |users: Option<&[&'static str]>| describe_credentials(&node, users).await;
    let ann = ("ann".to_owned(), 0, vec![(1, 8_192)]);
    assert_eq!(describe(None).await, std::slice::from_ref(&ann));
    let none = |user: &str, code: ResponseError| (user.to_owned(), code.code(), Vec::new());
    assert_eq!(
        describe(Some(&["ann", "bob", "carol", "carol"])).await,
        [
            ann,
            none("bob", ResponseError::ResourceNotFound),
            none("carol", ResponseError::DuplicateResource)
        ]
    );
    let deletion = |mechanism| {
        vec![
            ScramCredentialDeletion::default()
                .with_name("ann".into())
                .with_mechanism(mechanism),
        ]
    };
    assert_eq!(
        alter(Vec::new(), deletion(2)).await,
        [("ann".to_owned(), ResponseError::ResourceNotFound.code())]
    );
    assert_eq!(
        alter(Vec::new(), deletion(1)).await,
        [("ann".to_owned(), 0)]
    );
    assert_eq!(describe(None).await, []);
}

async fn alter_credentials(
    node: &Node,
    upsertions: Vec<ScramCredentialUpsertion>,
    deletions: Vec<ScramCredentialDeletion>,
) -> Vec<(String, i16)> {
    let request = AlterUserScramCredentialsRequest::default()
        .with_upsertions(upsertions)
        .with_deletions(deletions);
    let results = node.ask(0, &request).await.results;
    results
        .into_iter()
        .map(|result| (result.user.to_string(), result.error_code))
        .collect::<Vec<_>>()
}

/// Returns the error code, mechanisms and iterations of each user.
async fn describe_credentials(
    node: &Node,
    users: Option<&[&'static str]>,
) -> Vec<(String, i16, Vec<(i8, i32)>)> {
    let users = users.map(|users| {
        users
            .iter()
            .map(|user| UserName::default().with_name((*user).into()))
            .collect()
    });
    let results = node
        .ask(
            0,
            &DescribeUserScramCredentialsRequest::default().with_users(users),
        )
        .await
        .results;
    let reported = results.into_iter().map(|result| {
        let infos = result
            .credential_infos
            .iter()
            .map(|info| (info.mechanism, info.iterations));
        (
            result.user.to_string(),
            result.error_code,
            infos.collect::<Vec<_>>(),
        )
    });
    reported.collect::<Vec<_>>()
}
