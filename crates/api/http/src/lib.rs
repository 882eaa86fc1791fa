//! HTTP on one port: the console at `/`, Millstream's own API under `/v1`, the schema registry's
//! paths, the Iceberg catalog, metrics and health.
//!
//! This crate translates between HTTP and the ports in [`Node`], which the composition root
//! implements. `v1`, `registry`, `eventbridge`, `sqs` and `iceberg` have the handlers of the five
//! APIs, each with its description and the permission that it needs. `middleware` has the layers
//! around them.

mod api;
mod aws;
mod console;
mod eventbridge;
mod health;
mod hosts;
mod iceberg;
mod json_size;
mod middleware;
mod openapi;
mod ports;
mod query;
mod registry;
mod response;
mod route_doc;
mod routes;
mod sqs;
mod v1;

pub use hosts::Hosts;
pub use middleware::authentication::{ClientConnection, Peer};
pub use middleware::forwarding::{Connection, Destination, Forwarding, LogRequest, NodeLog};
pub use ports::{Catalog, DevNode, Node, Sql, TableVersion};
pub use sqs::finish_queue_deletions;
pub use v1::demo;
pub use v1::oidc::{OIDC_CALLBACK, Oidc, OidcConfig};
pub use v1::traffic::{Subject as TrafficSubject, Traffic, TrafficSources};

use crate::middleware::{
    authentication, authorization, body_timeout, cross_site, decompression, forwarding, metrics,
    precondition, quotas, waiting,
};
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::{from_fn, from_fn_with_state};
use std::sync::Arc;

/// Size limit of a JSON body. Components, events and records have their own limits.
const JSON_BYTES_MAX: usize = 8 << 20;

/// Builds the router over `node`. The layers apply to all routes; the last one sees a request
/// first. Requests need the extension [`Peer`].
pub fn router(node: Arc<Node>) -> Router {
    let api = routes::all();
    let types = Arc::new(api.media_types());
    let policies = Arc::new(api.policies());
    api.into_router()
        .fallback(console::file_or_error)
        .layer(DefaultBodyLimit::max(JSON_BYTES_MAX))
        .layer(from_fn_with_state(node.clone(), precondition::check))
        .layer(from_fn_with_state(node.clone(), waiting::postpone))
        .layer(from_fn_with_state(policies.clone(), quotas::pace))
        .layer(from_fn_with_state(
            (node.clone(), policies.clone()),
            decompression::decode,
        ))
        .layer(from_fn_with_state(policies.clone(), authorization::enforce))
        .layer(from_fn_with_state(node.clone(), forwarding::forward))
        .layer(from_fn_with_state(
            (node.clone(), policies),
            authentication::authenticate_client,
        ))
        .layer(from_fn_with_state(node.clone(), forwarding::catch_up))
        .layer(from_fn_with_state(node.clone(), body_timeout::limit))
        .layer(from_fn_with_state(
            (node.clone(), types),
            cross_site::refuse_cross_site,
        ))
        .layer(from_fn(iceberg::refuse_writes))
        .layer(from_fn_with_state(node.clone(), metrics::measure))
        .with_state(node)
}

/// Builds the router for requests that another node has checked and passed on.
pub fn router_for_nodes(node: Arc<Node>) -> Router {
    let api = routes::all();
    let policies = Arc::new(api.policies());
    api.into_router()
        .fallback(console::file_or_error)
        .layer(DefaultBodyLimit::max(JSON_BYTES_MAX))
        .layer(from_fn_with_state(node.clone(), precondition::check))
        .layer(from_fn_with_state(policies.clone(), quotas::pace))
        .layer(from_fn_with_state(
            (node.clone(), policies.clone()),
            decompression::decode,
        ))
        .layer(from_fn_with_state(policies, authorization::enforce))
        .layer(from_fn_with_state(
            node.clone(),
            authentication::adopt_identity,
        ))
        .layer(from_fn_with_state(node.clone(), forwarding::catch_up))
        .layer(from_fn_with_state(node.clone(), metrics::measure))
        .with_state(node)
}

/// Builds the router of the probe listener: health and metrics without authentication.
pub fn router_for_probes(node: Arc<Node>) -> Router {
    health::routes().into_router().with_state(node)
}
