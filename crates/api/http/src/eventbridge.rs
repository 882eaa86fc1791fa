//! Amazon EventBridge's API, in AWS's JSON 1.1 protocol. The operations translate to
//! buses, rules, schedules, connections and destinations, and need the same rights as those.

mod buses;
mod connections;
mod destinations;
mod events;
mod rules;
mod tags;
mod targets;

use crate::aws::{Answer, AwsError, Call, arn, paging, remove_nulls};
use crate::v1::documents::{Resource, require_unused};
use millstream_access::{Document, DocumentKind, Right};
use serde::Deserialize;
use serde_json::{Value, json};

pub const CONTENT_TYPE: &str = "application/x-amz-json-1.1";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Named {
    name: String,
}

impl Call {
    pub async fn run_eventbridge(&self, operation: &str) -> Answer {
        match operation {
            "PutEvents" => self.put_events().await,
            "TestEventPattern" => self.test_event_pattern().await,
            "CreateEventBus" => self.create_bus().await,
            "DescribeEventBus" => self.describe_bus(),
            "ListEventBuses" => self.list_buses(),
            "UpdateEventBus" => self.update_bus().await,
            "DeleteEventBus" => self.delete_bus().await,
            "PutRule" => self.put_rule().await,
            "DescribeRule" => self.describe_rule(),
            "ListRules" => self.list_rules(),
            "EnableRule" => self.set_rule_disabled(false).await,
            "DisableRule" => self.set_rule_disabled(true).await,
            "DeleteRule" => self.delete_rule().await,
            "PutTargets" => self.put_targets().await,
            "ListTargetsByRule" => self.list_targets(),
            "ListRuleNamesByTarget" => self.list_rules_of_target(),
            "RemoveTargets" => self.remove_targets().await,
            "ListTagsForResource" => self.list_tags(),
            "TagResource" | "UntagResource" => self.change_tags().await,
            "CreateConnection" => self.create_connection().await,
            "DescribeConnection" => self.describe_connection(),
            "ListConnections" => self.list_connections(),
            "UpdateConnection" => self.update_connection().await,
            "DeleteConnection" => self.delete_connection().await,
            "CreateApiDestination" => self.create_destination().await,
            "DescribeApiDestination" => self.describe_destination(),
            "ListApiDestinations" => self.list_destinations(),
            "UpdateApiDestination" => self.update_destination().await,
            "DeleteApiDestination" => self.delete_destination().await,
            other => Err(AwsError::unknown_operation(other)),
        }
    }

    /// Returns whether the client is Terraform's provider. Its updates state the whole resource and
    /// leave out what the user has removed. In those of other clients, a missing field keeps its
    /// value.
    fn is_declarative(&self) -> bool {
        self.header("user-agent").contains("terraform-provider-aws")
    }

    /// Returns the connection or destination in the field `Name`, to an administrator.
    fn named_document<T: DocumentKind>(&self) -> Answer<Document<T>> {
        self.caller.require(Right::Admin)?;
        Ok(self.node.access.document(&self.input::<Named>()?.name)?)
    }

    /// Returns the connection or destination that an update starts from.
    fn document_to_update<T: DocumentKind>(&self) -> Answer<Document<T>> {
        let mut document = self.named_document()?;
        if self.is_declarative() {
            document.description = None;
            document.labels = Value::Null;
        }
        Ok(document)
    }

    /// Deletes the connection or destination in the field `Name`, unless it is in use.
    async fn delete_document<T: Resource>(&self) -> Answer<Document<T>> {
        let document = self.named_document()?;
        require_unused(&self.caller, &document).map_err(|error| {
            // AWS's SDKs would retry a conflict.
            let mut message = error.message;
            if self.is_declarative() {
                message += ". To replace it, give it `lifecycle { create_before_destroy = true }`";
            }
            AwsError::invalid(message)
        })?;
        self.caller.delete_document(&document).await?;
        Ok(document)
    }

    /// Returns a connection or destination to store, unless its name is taken.
    fn new_document<T: DocumentKind>(&self, name: &str, spec: T) -> Answer<Document<T>> {
        self.caller.require(Right::Admin)?;
        match self.node.access.document::<T>(name) {
            Ok(_) => Err(AwsError::exists(T::NOUN, name)),
            Err(_) => Ok(Document::new(name, spec)),
        }
    }
}

/// Returns the times of a document, in seconds.
fn times<T>(document: &Document<T>) -> Value {
    json!({"CreationTime": document.created_ms / 1_000, "LastModifiedTime": document.modified_ms / 1_000})
}

/// Returns `base` with the fields of `changes`, at all levels of objects. A null changes nothing.
fn merged(base: Value, changes: Value) -> Value {
    match (base, changes) {
        (Value::Object(mut fields), Value::Object(changes)) => {
            for (name, change) in changes {
                let field = fields.entry(name).or_insert(Value::Null);
                *field = merged(field.take(), change);
            }
            Value::Object(fields)
        }
        (base, Value::Null) => base,
        (_, change) => change,
    }
}

/// Returns the items of an array, and none for any other value.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
