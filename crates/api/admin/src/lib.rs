//! HTTP on one port: the console at `/`, Millstream's own API under `/v1`, the schema registry's paths, metrics and
//! health.
//!
//! This crate translates between HTTP and the ports in [`ports`], which the composition root implements. It also
//! authenticates clients ([`Access`]) and maps each route to a permission, which the `metadata` crate checks.

mod about;
mod access;
mod answer;
mod api;
mod authentication;
mod authorization;
mod buses;
mod cluster;
mod connectors;
mod console;
mod cross_site;
mod cycles;
pub mod demo;
mod deployments;
mod functions;
mod groups;
mod health;
mod home;
mod hosts;
mod meter;
mod oidc;
mod openapi;
mod permissions;
mod ports;
mod position;
mod query;
mod records;
mod registry;
mod reset;
mod rules;
mod session;
mod slow_body;
mod sql;
mod tier;
mod topics;
mod traffic;

pub use access::{Access, AccessConfig, Caller, Right};
pub use authentication::Peer;
pub use home::{Connection, Home};
pub use hosts::Hosts;
pub use oidc::{OIDC_CALLBACK, Oidc, OidcConfig};
pub use ports::{
    AlterTopic, BrokerRow, Buses, Cluster, Components, Condition, ConnectorTypes, DryRun, Format, GroupDetail,
    GroupMember, GroupOffset, GroupRow, Groups, LeftOut, Matches, Measures, NewTopic, Node, NodeStatus,
    PartitionDetail, QueryAnswer, Schemas, SchemasError, Sql, TierRow, Tiering, TopicDetail, TopicRow, UncleanElection,
};
pub use records::{
    Appended, Consume, Decode, Headers, Produce, ReadPosition, Reader, Records, RequestContent, exact, parse_time,
};
pub use reset::{Done, Reset, refuse_members};
pub use traffic::Traffic;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn_with_state;
use std::sync::Arc;

/// Size limit of a JSON body. Components, events and records have their own limits.
const JSON_BYTES_MAX: usize = 8 << 20;

/// All routes with their descriptions.
fn api() -> api::Api {
    api::Api::default()
        .merge(health::routes())
        .merge(session::routes())
        .merge(oidc::routes())
        .merge(permissions::routes())
        .merge(topics::routes())
        .merge(records::routes())
        .merge(groups::routes())
        .merge(deployments::routes())
        .merge(functions::routes())
        .merge(connectors::routes())
        .merge(sql::routes())
        .merge(buses::routes())
        .merge(rules::routes())
        .merge(tier::routes())
        .merge(cluster::routes())
        .merge(traffic::routes())
        .merge(demo::routes())
        .merge(registry::routes())
}

/// Builds the router over `node`. The layers apply to all routes; the last one sees a request first. Requests
/// need the extension [`Peer`].
pub fn router(node: Arc<Node>) -> Router {
    let api = api();
    let (types, needs) = (Arc::new(api.media_types()), Arc::new(api.needs()));
    api.into_router()
        .fallback(console::file_or_error)
        .layer(DefaultBodyLimit::max(JSON_BYTES_MAX))
        .layer(from_fn_with_state(needs.clone(), authorization::enforce))
        .layer(from_fn_with_state(node.clone(), home::pass_on))
        .layer(from_fn_with_state((node.clone(), needs), authentication::of_client))
        .layer(from_fn_with_state(node.clone(), slow_body::limit))
        .layer(from_fn_with_state((node.clone(), types), cross_site::refuse_cross_site))
        .layer(from_fn_with_state(node.clone(), meter::measure))
        .with_state(node)
}

/// Builds the router for requests that another node has checked and passed on.
pub fn router_for_nodes(node: Arc<Node>) -> Router {
    let api = api();
    let needs = Arc::new(api.needs());
    api.into_router()
        .fallback(console::file_or_error)
        .layer(DefaultBodyLimit::max(JSON_BYTES_MAX))
        .layer(from_fn_with_state(needs, authorization::enforce))
        .layer(from_fn_with_state(node.clone(), authentication::of_node))
        .layer(from_fn_with_state(node.clone(), home::only_at_home))
        .layer(from_fn_with_state(node.clone(), meter::measure))
        .with_state(node)
}

/// Builds the router of the probe listener: health and metrics without authentication.
pub fn router_for_probes(node: Arc<Node>) -> Router {
    health::routes().into_router().with_state(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_document_has_every_route_with_a_line_and_an_example_of_what_it_takes_and_gives() {
        let api = api();
        let document = openapi::document(api.operations());
        let described: usize = document["paths"]
            .as_object()
            .map_or(0, |paths| paths.values().filter_map(|path| path.as_object()).map(serde_json::Map::len).sum());
        assert_eq!(described, api.operations().len(), "two routes have one method and path");
        for (path, methods) in document["paths"].as_object().unwrap() {
            for (method, operation) in methods.as_object().unwrap() {
                let told = |pointer: &str| operation.pointer(pointer).is_some_and(|value| !value.is_null());
                assert!(told("/summary") && told("/responses/default"), "{method} {path}: {operation}");
                let examples = document_examples(operation);
                assert!(examples.iter().all(|one| !one.is_null()), "{method} {path} has a body without an example");
                let of_path = path.matches('{').count();
                let parameters = operation["parameters"].as_array().map_or(0, Vec::len);
                assert!(parameters >= of_path, "{method} {path} does not describe its parameters");
            }
        }
    }

    fn document_examples(operation: &serde_json::Value) -> Vec<serde_json::Value> {
        let answers = operation["responses"].as_object().into_iter().flat_map(|answers| answers.values());
        let bodies = answers.chain(operation.get("requestBody"));
        let contents = bodies.filter_map(|body| body["content"].as_object()).flat_map(|content| content.values());
        contents.map(|content| content["example"].clone()).collect()
    }

    /// The OpenAPI document is complete only if every route is registered through `Api`.
    #[test]
    fn no_route_is_added_beside_the_descriptions() {
        let sources = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let files = std::fs::read_dir(&sources).unwrap().chain(std::fs::read_dir(sources.join("registry")).unwrap());
        for path in files.map(|entry| entry.unwrap().path()).filter(|path| path.is_file() && !path.ends_with("api.rs"))
        {
            let text = std::fs::read_to_string(&path).unwrap();
            let adds = text.lines().find(|line| line.contains(".route(") && !line.contains("line.contains"));
            assert_eq!(adds, None, "{}", path.display());
        }
    }
}
