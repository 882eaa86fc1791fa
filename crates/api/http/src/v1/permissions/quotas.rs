//! `/v1/quotas`: quotas of Kafka clients (KIP-546).

use crate::api::Api;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody};
use crate::route_doc::RouteDoc;
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{Caller, Right, Target};
use millstream_metadata::quotas::AlterQuotas;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

pub fn routes() -> Api {
    let quota = json!({"entity": {"user": "ann"}, "limits": {"producer_byte_rate": 1_048_576}});
    let list_doc =
        RouteDoc::new("List the quotas of Kafka clients.").response::<Vec<Quota>>(json!([quota]));
    let alter_doc =
        RouteDoc::new("Set or remove quotas of a user, client id or IP address.").unaudited();
    Api::default().get("/v1/quotas", list, list_doc).patch(
        "/v1/quotas",
        alter,
        alter_doc.request::<Quota>(quota).status(204),
    )
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Quota {
    /// Names by `user`, `client-id` or `ip`. Null stands for the default of the kind.
    entity: BTreeMap<String, Option<String>>,
    /// Limits by Kafka's names. Null removes a limit.
    limits: BTreeMap<String, Option<f64>>,
}

async fn list(State(node): State<Arc<Node>>) -> Json<Vec<Value>> {
    let image = node.access.image();
    Json(
        image
            .client_quotas()
            .iter()
            .map(|(entity, limits)| json!({"entity": entity, "limits": **limits}))
            .collect(),
    )
}

async fn alter(
    Extension(caller): Extension<Caller>,
    JsonBody(quota): JsonBody<Quota>,
) -> ApiResult<StatusCode> {
    let action = format!("set quotas {}", json!(quota.limits));
    let target = Target::new("quota", &json!(quota.entity).to_string()).needs(Right::Admin);
    let changes = quota.limits.into_iter().collect();
    let command = AlterQuotas {
        parts: quota.entity,
        changes,
        validate_only: false,
    };
    caller.command(&action, target, command).await?;
    Ok(StatusCode::NO_CONTENT)
}
