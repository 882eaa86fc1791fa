//! Tests of deployments whose authors lose their rights.

use crate::harness::{Node, key, spec, state, until};
use millstream_task::{Author, AuthorRights, Deployment, Host, State};
use millstream_types::ErrorKind;
use serde_json::json;
use std::sync::Arc;

/// Rights in which one user was deleted.
struct Deleted(&'static str);

impl AuthorRights for Deleted {
    fn missing_output(&self, _: &millstream_task::DeploymentKey, _: &str) -> Option<String> {
        None
    }

    fn missing(&self, author: &Author, _deployment: &Deployment) -> Option<String> {
        (author.user == self.0).then(|| "was deleted".to_owned())
    }
}

fn author(user: &str) -> Author {
    Author {
        user: user.to_owned(),
        host: [127, 0, 0, 1].into(),
        has_password: true,
    }
}

/// Starts a host with a running deployment of the user "ann".
async fn started(node: &Node) -> Host {
    node.topic("in", 1).await;
    let host = node.start();
    host.deploy_as(key(), spec(json!({})), Some(author("ann")))
        .await
        .unwrap();
    state(&host, &key(), State::Running).await;
    host
}

fn delete_ann(host: &Host) {
    host.set_author_rights(Arc::new(Deleted("ann")));
    host.check_authors();
}

#[tokio::test(start_paused = true)]
async fn revoked_author_pauses_until_a_take_over() {
    let node = Node::new();
    let host = started(&node).await;
    delete_ann(&host);
    let error = state(&host, &key(), State::Paused).await.error.unwrap();
    assert!(error.message.contains("\"ann\" was deleted"), "{error:?}");
    assert_eq!(
        host.resume(&key()).await.unwrap_err().kind,
        ErrorKind::Conflict
    );
    node.produce("in", 0, &["a"]).await;
    host.take_over(&key(), Some(author("root"))).await.unwrap();
    until("the record is copied", || node.values("out", 0) == ["a"]).await;
    assert_eq!(host.deployment_status(&key()).unwrap().error, None);
}

#[tokio::test(start_paused = true)]
async fn author_is_checked_before_the_first_record() {
    let node = Node::new();
    started(&node).await.stop().await;
    node.produce("in", 0, &["a"]).await;
    let host = node.start();
    host.set_author_rights(Arc::new(Deleted("ann")));
    state(&host, &key(), State::Paused).await;
    host.stop().await;
    // The pause is stored, so it outlasts the return of the rights.
    let paused = state(&node.start(), &key(), State::Paused).await;
    assert_eq!(paused.error.unwrap().kind, ErrorKind::Unauthorized);
    assert!(node.values("out", 0).is_empty());
}

#[tokio::test(start_paused = true)]
async fn deploy_by_another_user_ends_the_pause() {
    let host = started(&Node::new()).await;
    delete_ann(&host);
    state(&host, &key(), State::Paused).await;
    host.deploy_as(key(), spec(json!({})), Some(author("bob")))
        .await
        .unwrap();
    assert_eq!(state(&host, &key(), State::Running).await.generation, 2);
}

#[tokio::test(start_paused = true)]
async fn take_over_keeps_a_requested_pause() {
    let host = started(&Node::new()).await;
    let paused = host.pause(&key()).await.unwrap();
    let taken = host.take_over(&key(), Some(author("root"))).await.unwrap();
    assert_eq!(
        (taken.state, taken.author),
        (paused.state, Some(author("root")))
    );
}

#[test]
fn deployment_without_an_author_is_read() {
    let stored = json!({"key": {"kind": "stream", "name": "s"}, "generation": 1, "restarts": 0,
        "state": "running", "spec": {}, "history": []});
    let deployment: Deployment = serde_json::from_value(stored).unwrap();
    assert_eq!(deployment.author, None);
}
