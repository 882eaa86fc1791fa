//! `/v1/dev`: requests that only a node of `serve --dev` accepts.

use crate::api::Api;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody, invalid, not_found};
use crate::route_doc::RouteDoc;
use axum::extract::State;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use std::net::IpAddr;
use std::sync::Arc;
use utoipa::ToSchema;

/// Longest name in the DNS.
const HOST_BYTES_MAX: usize = 253;

/// Address at which clients reach the first Kafka listener.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AdvertisedAddress {
    /// Host name or IP address.
    host: String,
    port: u16,
}

pub fn routes() -> Api {
    let doc = RouteDoc::new(
        "Set the address that Kafka clients are told to connect to, such as a container's mapped port. Only a node of `serve --dev` accepts it.",
    )
    .request::<AdvertisedAddress>(json!({"host": "localhost", "port": 19092}))
    .status(204);
    Api::default().put("/v1/dev/advertised", advertise, doc)
}

async fn advertise(
    State(node): State<Arc<Node>>,
    JsonBody(address): JsonBody<AdvertisedAddress>,
) -> ApiResult<StatusCode> {
    let Some(dev) = &node.dev else {
        return Err(not_found(
            "only a node of `serve --dev` changes its advertised address while it runs: start this one with advertised.listeners",
        ));
    };
    let AdvertisedAddress { host, port } = address;
    let host = host.trim_matches(['[', ']']);
    if !is_host(host) || port == 0 {
        return Err(invalid(format!(
            "clients can't connect to host {host:?} and port {port}: expected a host name or IP address, such as localhost, and a port from 1 to 65535"
        )));
    }
    dev.advertise(host, port).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn is_host(text: &str) -> bool {
    if let Ok(address) = text.parse::<IpAddr>() {
        return !address.is_unspecified();
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    (1..=HOST_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}
