//! `/v1/topics/{name}/resend`: writes dead letters and other records again.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody};
use crate::route_doc::RouteDoc;
use async_trait::async_trait;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use millstream_access::{Caller, Right, Steps, Transfer};
use millstream_operations::{Resend, ResendOutcome, Sender};
use millstream_task::Error;
use serde_json::json;
use std::sync::Arc;

pub fn routes() -> Api {
    let request = json!({"records": [{"partition": 0, "offset": 3}], "to": "orders", "edit": {"value": {"amount": 80}}});
    let outcome = json!({"applied": true, "sent": 1, "already_sent": 0, "duplicates": 0, "failed": 0,
        "targets": [{"topic": "orders", "partition": 2, "records": 1, "last_offset": 57}], "failures": []});
    let doc = RouteDoc::new(
        "Write records again with their stored bytes: dead letters to their origin, other records to their own topic. It needs Write on each target.",
    )
    .needs(Permission::OnResource(|name| Right::Read(name)))
    .unaudited()
    .request::<Resend>(request)
    .response::<ResendOutcome>(outcome);
    Api::default().post("/v1/topics/{name}/resend", resend, doc)
}

async fn resend(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<Resend>,
) -> ApiResult<Json<ResendOutcome>> {
    // A client that disconnects must not leave a transaction open, which would block the readers of
    // the targets.
    let user = caller.clone();
    let outcome = caller.perform_steps(|steps| async move {
        let records = node.records();
        let user = User(user, steps, node.host.dead_letter_bytes_max());
        records.resend(&name, &request, &node.resends, &user).await
    });
    Ok(Json(outcome.await?))
}

/// The caller, its audit, and the limit of a dead-letter topic in bytes.
struct User(Caller, Steps, u64);

#[async_trait]
impl Sender for User {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn may_read(&self, topic: &str) -> bool {
        self.0.may(Right::Read(topic))
    }

    fn may_write(&self, topic: &str) -> bool {
        self.0.may(Right::Write(topic))
    }

    fn require_write(&self, topic: &str) -> Result<(), Error> {
        self.0.require(Right::Write(topic))
    }

    fn deletes_from_bytes(&self, topic: &str) -> Option<u64> {
        self.0.may(Right::Delete(topic)).then_some(self.2 / 2)
    }

    async fn pace(&self, bytes: usize) -> Result<(), Error> {
        tokio::select! {
            biased;
            error = self.0.revoked() => Err(error),
            () = self.0.pace(Transfer::Produce, bytes) => Ok(()),
        }
    }

    fn audit(&self, from: &str, to: &str, records: usize) {
        let action = format!("resend {records} from topic:{from}");
        self.1.done(&action, &format!("topic:{to}"));
    }
}
