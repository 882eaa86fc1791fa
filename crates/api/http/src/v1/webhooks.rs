//! `/v1/webhooks`: addresses at which other services post signed JSON to a bus.

use super::buses::{event_id, header_texts, require_bus};
use super::documents::{self, Resource};
use crate::api::Api;
use crate::middleware::authentication::challenge;
use crate::middleware::authorization::Permission;
use crate::middleware::decompression::EncodedBody;
use crate::ports::Node;
use crate::response::{ApiResult, read_body};
use crate::route_doc::RouteDoc;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use millstream_access::{Caller, Right, Transfer};
use millstream_events::{Buses, EVENT_BYTES_MAX, SignatureScheme, Webhook, WebhookRequest};
use millstream_task::Error;
use millstream_types::ErrorKind;
use serde_json::{Value, json};
use std::sync::Arc;

pub const EVENTS_PATH: &str = "/v1/webhooks/{name}/events";

pub fn routes() -> Api {
    let spec = json!({"bus": "shop", "signature": "stripe", "secret": "whsec_4f9c2e"});
    let doc = RouteDoc::new("Turn JSON into an event. The request needs the webhook's signature, or a login if the webhook has none.")
        .needs(Permission::Public)
        .untyped_request("application/json", json!({"type": "invoice.paid"}))
        .status(202)
        .response_like(json!({"id": "evt_1", "accepted": 1, "duplicates": 0}));
    documents::routes::<Webhook>(spec).post(EVENTS_PATH, receive, doc)
}

impl Resource for Webhook {
    fn validate(&self, node: &Node) -> ApiResult<()> {
        require_bus(node, &self.bus)?;
        Ok(self.check().map_err(Error::from)?)
    }

    fn row(&self) -> Value {
        json!({"bus": self.bus, "signature": self.signature})
    }
}

async fn receive(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    request: Request,
) -> ApiResult<Response> {
    let document = node.access.document::<Webhook>(&name);
    let is_signed = document
        .as_ref()
        .is_ok_and(|one| one.spec.signature != SignatureScheme::None);
    if !is_signed && let Err(error) = caller.require_login() {
        return Ok(challenge(EVENTS_PATH, error));
    }
    let document = document?;
    let webhook = documents::resolved(&node, &document.spec)?;
    let headers = header_texts(request.headers())?;
    let encoded = request.extensions().get::<EncodedBody>().cloned();
    let body = read_body(request.into_body(), EVENT_BYTES_MAX).await?;
    let received = webhook.receive(&WebhookRequest {
        name: &name,
        headers: &headers,
        body: &body,
        encoded_body: encoded.as_ref().map(|body| &body.0[..]),
        now: node.runtime.clock.now(),
        fallback_id: &event_id(&node),
    });
    let event = match received {
        Ok(event) => event,
        Err(error) => {
            let error = Error::from(error);
            if error.kind == ErrorKind::Unauthorized {
                node.access.refuse_login(
                    caller.name(),
                    caller.identity().host,
                    &format!("webhook:{name}"),
                );
            }
            return Ok(challenge(EVENTS_PATH, error));
        }
    };
    // A signed request has the rights and the quota of the webhook's author, if it has one.
    let writer = match &document.author {
        _ if !is_signed => Some(caller),
        Some(author) => Some(node.access.on_behalf_of(author)?),
        None => None,
    };
    if let Some(writer) = writer {
        writer.require(Right::Write(&Buses::topic(&webhook.bus)))?;
        writer.pace(Transfer::Produce, body.len()).await;
    }
    let structured = [(
        "content-type".to_owned(),
        "application/cloudevents+json".to_owned(),
    )];
    let (accepted, duplicates) = node
        .buses
        .put(&webhook.bus, &structured, event.to_json())
        .await?;
    let answer = json!({"id": event.id(), "accepted": accepted, "duplicates": duplicates});
    Ok((StatusCode::ACCEPTED, Json(answer)).into_response())
}
