//! `/v1/tokens`: API tokens for programs. A token has the rights of its user. Users manage their
//! own tokens, and administrators manage all tokens.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::response::{ApiResult, JsonBody, invalid, not_found};
use crate::route_doc::RouteDoc;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{
    ACCESS_KEY_PREFIX, Caller, NewToken, Proof, Right, Target, token_fingerprint,
};
use millstream_metadata::access::{DeleteToken, Token};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;

pub fn routes() -> Api {
    let doc = |summary| RouteDoc::new(summary).needs(Permission::Login);
    let row = json!({"name": "ci", "user": "ann", "created": "2026-01-31T12:00:00Z", "expires": null, "access_key_id": null});
    let create_doc = doc("Create an API token. Only this response contains its secret.")
        .request::<Create>(json!({"name": "ci", "user": "ann", "days": 90}))
        .response_like(json!({"name": "ci", "user": "ann", "token": "mst_..."}));
    Api::default()
        .get(
            "/v1/tokens",
            list,
            doc("List the API tokens.").response_like(json!([row])),
        )
        .post("/v1/tokens", create, create_doc.status(201))
        .delete(
            "/v1/tokens/{name}",
            delete,
            doc("Revoke an API token.")
                .query(
                    "user",
                    "Its user, if several users have a token with this name.",
                )
                .status(204),
        )
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Create {
    /// Name of the token, unique among those of its user.
    name: String,
    /// User whose rights the token has; by default the caller.
    user: Option<String>,
    /// Lifetime in days; by default unlimited.
    days: Option<u16>,
    /// `true` creates an access key for EventBridge's API: `access_key_id`, with `token` as its secret.
    #[serde(default)]
    aws: bool,
}

#[derive(Deserialize)]
struct Owner {
    user: Option<String>,
}

fn may_manage(caller: &Caller, token: &Token) -> bool {
    !token.is_session && (token.user == caller.name() || caller.may(Right::Admin))
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<Value>> {
    let time = |ms| {
        Some(
            chrono::DateTime::from_timestamp_millis(ms)?
                .to_rfc3339_opts(chrono::SecondsFormat::Secs, true),
        )
    };
    let row = |token: &Token| {
        json!({"name": token.name, "user": token.user, "created": time(token.created_ms), "expires": token.expires_ms.and_then(time),
        "access_key_id": token.sha256.starts_with(ACCESS_KEY_PREFIX).then_some(&token.sha256)})
    };
    Json(
        node.access
            .image()
            .access()
            .tokens()
            .filter(|token| may_manage(&caller, token) && !node.access.is_outdated(token))
            .map(row)
            .collect(),
    )
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(create): JsonBody<Create>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    let name = create.name;
    let user = create.user.as_deref().unwrap_or(caller.name());
    // A token that creates tokens would outlive its expiry and its revocation.
    if user != caller.name()
        || matches!(
            caller.identity().proof,
            Proof::Token {
                is_session: false,
                ..
            } | Proof::Jwt { .. }
        )
    {
        caller.require(Right::Admin)?;
    }
    if !node.access.has_password(user) {
        return Err(invalid(format!(
            "user {user:?} has no password on this node, so it can't have tokens; create a user for the program"
        )));
    }
    if create.days == Some(0) {
        return Err(invalid(
            "days is 0: expected at least 1, or no value for a token that does not expire",
        ));
    }
    let lifetime = create
        .days
        .map(|days| Duration::from_secs(u64::from(days) * 86_400));
    let action = format!("create token {name}");
    let target = Target::new("user", user);
    let user = user.to_owned();
    let work = async move {
        let token = NewToken {
            name: name.clone(),
            user: &user,
            lifetime,
            is_session: false,
        };
        let mut answer = json!({"name": name, "user": user});
        if create.aws {
            let (id, secret) = node.access.issue_access_key(token).await?;
            answer["access_key_id"] = json!(id);
            answer["token"] = json!(secret);
        } else {
            let secret = node.access.issue_token(token).await?;
            answer["token"] = json!(secret);
        }
        Ok(answer)
    };
    let answer = caller.perform(&action, target, work).await?;
    Ok((StatusCode::CREATED, Json(answer)))
}

async fn delete(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(Owner { user }): Query<Owner>,
) -> ApiResult<StatusCode> {
    let image = node.access.image();
    let mut found = Vec::from_iter(image.access().tokens());
    found.retain(|token| token.name == name && may_manage(&caller, token));
    found.retain(|token| user.as_ref().is_none_or(|user| *user == token.user));
    if found.len() > 1 {
        return Err(invalid(format!(
            "{} users have a token {name:?}: name one with --user",
            found.len()
        )));
    }
    let token = found.pop().ok_or_else(|| {
        not_found(format!(
            "token {name:?} does not exist; `millstream token list` shows yours"
        ))
    })?;
    let action = format!("delete token {name} ({})", token_fingerprint(&token.sha256));
    let user = token.user.clone();
    caller
        .command(
            &action,
            Target::new("user", &token.user),
            DeleteToken { name, user },
        )
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
