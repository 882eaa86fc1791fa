//! `/v1/topics`: topics.

use crate::about::About;
use crate::answer::{Answer, Body, invalid};
use crate::api::Api;
use crate::middleware::authorization::Need;
use crate::ports::Node;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{Caller, Right};
use millstream_operations::{AlterTopic, NewTopic, TopicDetail, TopicRow};
use millstream_task::check_not_internal;
use millstream_types::TOPIC_CONFIGS;
use serde_json::{Value, json};
use std::sync::Arc;

/// Topic option that needs an administrator, because it makes the node write to its object store.
const COLD_STORAGE: &str = "remote.storage.enable";

pub fn routes() -> Api {
    let row = json!({"name": "orders", "id": "mfWb0DppRw6rwYHTn7Ez2g", "internal": false, "partitions": 3, "records": 1200,
        "bytes": 48100, "cleanup_policy": "delete", "cold": false});
    let mut detail = row.clone();
    detail["configs"] = json!({"retention.ms": "3600000"});
    detail["partition_details"] = json!([{"partition": 0, "leader": 1, "leader_epoch": 0,
        "replicas": [1, 2, 3], "isr": [1, 2, 3], "elr": [], "log_start": 0,
        "high_watermark": 400, "bytes": 16033}]);
    let new = json!({"name": "orders", "partitions": 3, "configs": {"retention.ms": "3600000"}});
    let change = json!({"configs": {"retention.ms": null, "segment.bytes": "1048576"}, "partitions": 6});
    let made = About::new("Create a topic.")
        .needs(Need::Login)
        .takes::<NewTopic>(new)
        .status(201)
        .gives::<TopicDetail>(detail.clone());
    let altered = About::new("Set topic options (null restores the default) or add partitions.")
        .needs(Need::Login)
        .takes::<AlterTopic>(change);
    let option =
        json!({"name": "retention.ms", "default": "604800000", "description": "Age after which segments are deleted."});
    let options_about = About::new("List the options of topics. The options of the node can replace a default.");
    Api::default()
        .get("/v1/topic-options", options, options_about.needs(Need::Login).shows(json!([option])))
        .get("/v1/topics", list, About::new("List the topics.").needs(Need::Login).gives::<Vec<TopicRow>>(json!([row])))
        .post("/v1/topics", create, made)
        .get(
            "/v1/topics/{name}",
            describe,
            About::new("Show a topic.")
                .needs(Need::Named(|name| Right::Describe(name)))
                .gives::<TopicDetail>(detail.clone()),
        )
        .patch("/v1/topics/{name}", alter, altered.gives::<TopicDetail>(detail))
        .delete(
            "/v1/topics/{name}",
            delete,
            About::new("Delete a topic and all its records.")
                .needs(Need::Named(|name| Right::Delete(name)))
                .status(204),
        )
}

async fn list(State(node): State<Arc<Node>>, Extension(caller): Extension<Caller>) -> Json<Vec<TopicRow>> {
    Json(node.cluster.topics().into_iter().filter(|topic| caller.may(Right::Describe(&topic.name))).collect())
}

async fn options() -> Json<Vec<Value>> {
    let all = TOPIC_CONFIGS.iter();
    Json(all.map(|option| json!({"name": option.name, "default": option.default, "description": option.doc})).collect())
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Body(topic): Body<NewTopic>,
) -> Answer<(StatusCode, Json<TopicDetail>)> {
    caller.require(Right::Create(&topic.name))?;
    check_not_internal(&topic.name)?;
    check_cold_storage(&caller, topic.configs.contains_key(COLD_STORAGE))?;
    let created = node.cluster.create_topic(topic).await?;
    caller.changed("create", &format!("topic:{}", created.row.name));
    Ok((StatusCode::CREATED, Json(created)))
}

async fn describe(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Answer<Json<TopicDetail>> {
    Ok(Json(visible(&caller, node.cluster.topic(&name).await?)))
}

async fn alter(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Body(change): Body<AlterTopic>,
) -> Answer<Json<TopicDetail>> {
    if change.configs.is_empty() && change.partitions.is_none() {
        return Err(invalid(format!(
            "the request changes nothing in topic {name:?}: expected options or a number of partitions"
        )));
    }
    let is_unknown = |option: &&String| !TOPIC_CONFIGS.iter().any(|known| known.name == **option);
    let unset = change.configs.iter().filter(|(_, value)| value.is_none()).map(|(option, _)| option);
    if let Some(option) = unset.into_iter().find(is_unknown) {
        return Err(invalid(format!(
            "Unknown topic config name: {option}; `millstream config topic` lists the options"
        )));
    }
    if change.partitions.is_some() {
        check_not_internal(&name)?;
        caller.require(Right::Alter(&name))?;
    }
    if !change.configs.is_empty() {
        caller.require(Right::AlterConfigs(&name))?;
        check_cold_storage(&caller, change.configs.contains_key(COLD_STORAGE))?;
    }
    let action =
        format!("alter {}", json!({"configs": Vec::from_iter(change.configs.keys()), "partitions": change.partitions}));
    let altered = node.cluster.alter_topic(&name, change).await?;
    caller.changed(&action, &format!("topic:{name}"));
    Ok(Json(visible(&caller, altered)))
}

async fn delete(State(node): State<Arc<Node>>, Path(name): Path<String>) -> Answer<StatusCode> {
    node.topics.check_writable(&name)?;
    node.cluster.delete_topic(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn check_cold_storage(caller: &Caller, is_changed: bool) -> Answer<()> {
    if is_changed {
        caller.require(Right::Admin)?;
    }
    Ok(())
}

/// Removes the options if the caller may not see them.
fn visible(caller: &Caller, mut topic: TopicDetail) -> TopicDetail {
    if !caller.may(Right::DescribeConfigs(&topic.row.name)) {
        topic.configs.clear();
    }
    topic
}
