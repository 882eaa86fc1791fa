//! Operations on connections, for administrators. The labels of a connection keep its
//! `AuthParameters` without the secrets, and responses are made only from those.

use super::arn::Arn;
use super::paging::Listing;
use super::{Answer, AwsError, Call, items, merged, remove_nulls, times};
use crate::v1::documents::store;
use millstream_access::{Document, Right};
use millstream_events::envelope::{ACCOUNT, REGION};
use millstream_events::{Authorization, Connection};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// State of every connection. Credentials are first tried by a delivery.
const STATE: &str = "AUTHORIZED";
/// Fields of `AuthParameters` whose text is never secret.
const PUBLIC_FIELDS: [&str; 6] = [
    "Username",
    "ApiKeyName",
    "ClientID",
    "AuthorizationEndpoint",
    "HttpMethod",
    "Key",
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct ConnectionInput {
    name: String,
    description: Option<String>,
    authorization_type: Option<String>,
    #[serde(default)]
    auth_parameters: Map<String, Value>,
}

impl Call {
    pub(super) async fn create_connection(&self) -> Answer {
        let input: ConnectionInput = self.input()?;
        let kind = input.authorization_type.as_deref().unwrap_or_default();
        let spec = apply(&Value::Null, kind, &input.auth_parameters)?;
        self.store_connection(self.new_document(&input.name, spec)?, input)
            .await
    }

    pub(super) async fn update_connection(&self) -> Answer {
        let input: ConnectionInput = self.input()?;
        let mut document: Document<Connection> = self.document_to_update()?;
        let kind = input
            .authorization_type
            .as_deref()
            .unwrap_or(type_of(&document.spec));
        let kept = json!((!self.is_declarative()).then_some(&document.spec));
        document.spec = apply(&kept, kind, &input.auth_parameters)?;
        self.store_connection(document, input).await
    }

    pub(super) fn describe_connection(&self) -> Answer {
        let document: Document<Connection> = self.named_document()?;
        let secret = format!(
            "arn:aws:secretsmanager:{REGION}:{ACCOUNT}:secret:events!connection/{}",
            document.name
        );
        let details = json!({"Description": document.description, "AuthParameters": document.labels, "SecretArn": secret});
        Ok(merged(row(&document), details))
    }

    pub(super) fn list_connections(&self) -> Answer {
        self.caller.require(Right::Admin)?;
        let listing: Listing = self.input()?;
        let is_wanted = listing
            .connection_state
            .as_deref()
            .is_none_or(|state| state == STATE);
        let mut all = self.node.access.documents::<Connection>();
        all.retain(|one| !matches!(one.spec.authorization, Authorization::S3 { .. }));
        let named = all.iter().map(|one| (one.name.as_str(), one));
        listing.page("Connections", named, |one| is_wanted.then(|| row(one)))
    }

    pub(super) async fn delete_connection(&self) -> Answer {
        let document: Document<Connection> = self.delete_document().await?;
        Ok(merged(
            summary(&document),
            json!({"ConnectionState": "DELETING"}),
        ))
    }

    async fn store_connection(
        &self,
        mut document: Document<Connection>,
        input: ConnectionInput,
    ) -> Answer {
        let (section, _) = sections(type_of(&document.spec))?;
        let all = merged(
            document.labels.take(),
            without_secrets(&Value::Object(input.auth_parameters)),
        );
        document.labels = json!({section: all[section], "InvocationHttpParameters": all["InvocationHttpParameters"]});
        document.description = input.description.or(document.description);
        store(&self.node, &self.caller, &mut document).await?;
        Ok(summary(&document))
    }
}

const fn type_of(connection: &Connection) -> &'static str {
    match connection.authorization {
        Authorization::Basic { .. } => "BASIC",
        Authorization::ApiKey { .. } => "API_KEY",
        Authorization::Oauth { .. } => "OAUTH_CLIENT_CREDENTIALS",
        Authorization::S3 { .. } => "S3",
    }
}

/// Returns the field for a type of authorization in `AuthParameters` and in the stored connection.
fn sections(kind: &str) -> Answer<(&'static str, &'static str)> {
    match kind {
        "BASIC" => Ok(("BasicAuthParameters", "basic")),
        "API_KEY" => Ok(("ApiKeyAuthParameters", "api_key")),
        "OAUTH_CLIENT_CREDENTIALS" => Ok(("OAuthParameters", "oauth")),
        _ => Err(AwsError::invalid(format!(
            "AuthorizationType is {kind:?}: expected BASIC, API_KEY or OAUTH_CLIENT_CREDENTIALS"
        ))),
    }
}

/// Applies `AuthParameters` to the JSON of a stored connection. Missing fields keep their values.
fn apply(stored: &Value, kind: &str, given: &Map<String, Value>) -> Answer<Connection> {
    let (section, variant) = sections(kind)?;
    if let Some(other) = given
        .keys()
        .find(|name| *name != section && *name != "InvocationHttpParameters")
    {
        return Err(AwsError::invalid(format!(
            "{other} is not supported with the type {kind}: expected {section} and InvocationHttpParameters"
        )));
    }
    let given = json!(given);
    let new = &given[section];
    let old = &stored["authorization"][variant];
    let changes = json!({
        "username": new["Username"], "password": new["Password"],
        "header": new["ApiKeyName"], "value": new["ApiKeyValue"],
        "token_url": new["AuthorizationEndpoint"], "method": new["HttpMethod"],
        "client_id": new["ClientParameters"]["ClientID"],
        "client_secret": new["ClientParameters"]["ClientSecret"],
    });
    let mut authorization = merged(old.clone(), changes);
    authorization["parameters"] = parameters(&old["parameters"], &new["OAuthHttpParameters"]);
    let additions = parameters(&stored["parameters"], &given["InvocationHttpParameters"]);
    let mut connection =
        json!({"authorization": {variant: authorization}, "parameters": additions});
    remove_nulls(&mut connection);
    Connection::deserialize(connection)
        .map_err(|error| AwsError::invalid(format!("{section} is invalid: {error}")))
}

/// Replaces each list of HTTP parameters that is given. A key without a value, as a description
/// shows a secret, keeps its stored value.
fn parameters(stored: &Value, given: &Value) -> Value {
    let mut result = stored.clone();
    for (field, list) in [
        ("headers", "HeaderParameters"),
        ("query", "QueryStringParameters"),
        ("body", "BodyParameters"),
    ] {
        let Some(list) = given.get(list) else {
            continue;
        };
        let pairs = items(list).iter().filter_map(|one| {
            let key = one["Key"].as_str()?;
            Some((
                key.to_owned(),
                one.get("Value").unwrap_or(&stored[field][key]).clone(),
            ))
        });
        result[field] = Value::Object(pairs.collect());
    }
    result
}

/// Keeps the value of an HTTP parameter only if it is marked as not secret.
fn without_secrets(value: &Value) -> Value {
    match value {
        Value::Array(all) => all.iter().map(without_secrets).collect(),
        Value::Object(fields) if value["IsValueSecret"] != false => {
            let public = fields.iter().filter(|(name, field)| {
                !field.is_string() || PUBLIC_FIELDS.contains(&name.as_str())
            });
            Value::Object(
                public
                    .map(|(name, field)| (name.clone(), without_secrets(field)))
                    .collect(),
            )
        }
        other => other.clone(),
    }
}

fn summary(document: &Document<Connection>) -> Value {
    let arn = Arn::Connection(&document.name).format();
    merged(
        times(document),
        json!({"ConnectionArn": arn, "ConnectionState": STATE}),
    )
}

fn row(document: &Document<Connection>) -> Value {
    merged(
        summary(document),
        json!({"Name": document.name, "AuthorizationType": type_of(&document.spec)}),
    )
}
