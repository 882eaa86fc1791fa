//! `/v1/cluster`: the nodes of the cluster.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::ApiResult;
use crate::route_doc::RouteDoc;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{Caller, Right};
use millstream_operations::{EffectiveOption, MoveStatus, NodeStatus, Problem, UncleanElection};
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let row = json!({"node": 1, "address": "127.0.0.1:9092", "epoch": 1, "controller": true, "fenced": false,
        "voter": true, "topics": 4, "leaders": 4, "deployments": 2, "replicas": 12, "out_of_sync": 0, "at_risk": "",
        "cluster_address": "127.0.0.1:9093", "answers": true, "safe_to_stop": true, "leaving": false, "balancer": "",
        "memory_bytes": {"limit": 1_073_741_824, "base": 52_428_800, "queries": 0, "views": 8_388_608, "functions": 0, "caches": 0, "available": 662_700_032},
        "room": {"views": 78, "functions": 624, "replicas": 16_372}});
    let token = RouteDoc::new(
        "Get the token with which nodes on other machines join. Only a node whose HTTP listener is on localhost answers.",
    );
    let remove =
        RouteDoc::new("Remove a node. A running one is listed as leaving until it is empty. A stopped one must not have the only copy of a partition.")
            .status(204);
    let accept = RouteDoc::new(
        "Let the longest running replica lead each partition that has no leader. Committed records can be lost.",
    );
    let elected = json!([{"topic": "orders", "partition": 0, "leader": 2}]);
    let options_doc = RouteDoc::new("List the options of this node, with their values in effect.");
    let option = json!({"name": "log.retention.ms", "value": "86400000", "source": "node", "set_by": "log.retention.hours"});
    let moving = json!([{"topic": "orders", "partition": 0, "adding": [4], "removing": [1], "manual": false,
        "percent": 40, "bytes_left": 6000, "seconds_left": null, "state": "waits for node 2, which is down"}]);
    let moves_doc = RouteDoc::new("List the partitions whose replicas are moving.")
        .needs(Permission::Login)
        .response::<Vec<MoveStatus>>(moving);
    let problem = json!([{"severity": "warning", "kind": "node_down", "subject": "node 2",
        "message": "node 2 is not part of the cluster now", "remedy": "start it"}]);
    let problems_doc = RouteDoc::new("List the problems of the cluster, the most urgent first.")
        .needs(Permission::Login)
        .response::<Vec<Problem>>(problem);
    Api::default()
        .get("/v1/cluster/problems", problems, problems_doc)
        .get("/v1/cluster/moves", moves, moves_doc)
        .get(
            "/v1/options",
            options,
            options_doc.response::<Vec<EffectiveOption>>(json!([option])),
        )
        .get(
            "/v1/cluster",
            status,
            RouteDoc::new("List the nodes.")
                .needs(Permission::Login)
                .response::<Vec<NodeStatus>>(json!([row])),
        )
        .get(
            "/v1/cluster/join-token",
            join_token,
            token.response_like(json!({"token": "fMCL8kv1SWm87L_Md-I2hg.x"})),
        )
        .post(
            "/v1/cluster/accept-loss",
            accept_loss,
            accept.response::<Vec<UncleanElection>>(elected),
        )
        .delete("/v1/cluster/nodes/{node}", remove_node, remove)
}

async fn status(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<NodeStatus>> {
    let mut nodes = node.cluster.node_statuses().await;
    if !caller.may(Right::DescribeCluster) {
        // The risks name topics and folders.
        for one in nodes.iter_mut().filter(|one| !one.row.at_risk.is_empty()) {
            "the reason needs the permission to describe the cluster"
                .clone_into(&mut one.row.at_risk);
        }
    }
    Json(nodes)
}

async fn problems(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<Problem>> {
    let mut problems = node.problems.list().await;
    problems.retain_mut(|one| {
        let quotes_records = one.kind.quotes_records();
        if !quotes_records && caller.may(Right::DescribeCluster) {
            return true;
        }
        if let Some(message) = caller.problem_message(&one.subject, one.message.clone()) {
            one.message = message;
            return true;
        }
        // The others name topics and folders.
        let kind = one.kind.as_str();
        "cluster".clone_into(&mut one.subject);
        one.message = format!("{kind}: the details need the permission to describe the cluster");
        !quotes_records
    });
    problems.dedup();
    Json(problems)
}

async fn moves(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<MoveStatus>> {
    let mut moves = node.cluster.moves().await;
    moves.retain(|one| caller.may(Right::Describe(&one.topic)));
    Json(moves)
}

async fn options(State(node): State<Arc<Node>>) -> Json<Vec<EffectiveOption>> {
    Json(node.cluster.node_options())
}

async fn join_token(State(node): State<Arc<Node>>) -> ApiResult<Json<Value>> {
    Ok(Json(json!({"token": node.cluster.join_token()?})))
}

async fn accept_loss(State(node): State<Arc<Node>>) -> ApiResult<Json<Vec<UncleanElection>>> {
    Ok(Json(node.cluster.accept_loss().await?))
}

async fn remove_node(State(node): State<Arc<Node>>, Path(id): Path<i32>) -> ApiResult<StatusCode> {
    node.cluster.remove_node(id).await?;
    Ok(StatusCode::NO_CONTENT)
}
