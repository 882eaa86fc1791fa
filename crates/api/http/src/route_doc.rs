//! Descriptions of routes for the OpenAPI document: purpose, parameters, bodies and examples.

use crate::middleware::authorization::{Permission, Policy};
use millstream_access::Transfer;
use serde_json::Value;
use utoipa::ToSchema;
use utoipa::openapi::schema::{ArrayBuilder, ArrayItems, ObjectBuilder, SchemaType, Type};
use utoipa::openapi::{HttpMethod, RefOr, Schema};

/// Fields without a fixed schema: their content depends on the deployed function, stream, connector
/// or rule.
const UNTYPED_FIELDS: [&str; 6] = ["spec", "settings", "status", "history", "event", "target"];

/// One method of one path.
pub struct Operation {
    pub method: HttpMethod,
    /// Path with its parameters in braces.
    pub path: String,
    pub doc: RouteDoc,
}

/// A request or response body: content type, schema and example.
#[derive(Clone)]
pub struct Media {
    pub content_type: &'static str,
    pub schema: RefOr<Schema>,
    /// Valid example.
    pub example: Value,
}

/// Description of a route.
#[derive(Clone)]
pub struct RouteDoc {
    /// Summary in one line.
    pub summary: String,
    /// HTTP status of success.
    pub status: u16,
    /// Names and descriptions of the query parameters.
    pub queries: Vec<(&'static str, &'static str)>,
    /// Request body.
    pub request: Option<Media>,
    /// Response body.
    pub response: Option<Media>,
    /// Named schemas that the bodies refer to.
    pub schemas: Vec<(String, RefOr<Schema>)>,
    pub policy: Policy,
}

impl RouteDoc {
    /// Describes a route without parameters and bodies. The builder methods add them.
    pub fn new(summary: impl Into<String>) -> Self {
        Self {
            summary: summary.into(),
            status: 200,
            queries: Vec::new(),
            request: None,
            response: None,
            schemas: Vec::new(),
            policy: Policy::ADMIN,
        }
    }

    /// Sets the permission that the route needs, which is that of an administrator by default.
    pub const fn needs(mut self, permission: Permission) -> Self {
        self.policy = Policy {
            transfer: self.policy.transfer,
            ..Policy::of(permission)
        };
        self
    }

    /// Turns off the automatic audit record, for a route that changes no metadata or writes its
    /// own, more detailed record.
    pub const fn unaudited(mut self) -> Self {
        self.policy.is_audited = false;
        self
    }

    /// Charges the body of the request (produce) or of the response (fetch) to the caller's quota.
    pub const fn charged(mut self, transfer: Transfer) -> Self {
        self.policy.transfer = Some(transfer);
        self
    }

    /// Sets the status of success, which is 200 by default.
    pub const fn status(mut self, status: u16) -> Self {
        self.status = status;
        self
    }

    /// Adds a query parameter.
    pub fn query(mut self, name: &'static str, description: &'static str) -> Self {
        self.queries.push((name, description));
        self
    }

    /// Sets a JSON request body of type `T`.
    pub fn request<T: ToSchema>(mut self, example: Value) -> Self {
        T::schemas(&mut self.schemas);
        self.request = Some(Media {
            content_type: "application/json",
            schema: T::schema(),
            example,
        });
        self
    }

    /// Sets a request body that is not JSON, or JSON without a fixed schema.
    pub fn untyped_request(mut self, content_type: &'static str, example: Value) -> Self {
        self.request = Some(Media {
            content_type,
            schema: any_schema(),
            example,
        });
        self
    }

    /// Sets a JSON response body of type `T`.
    pub fn response<T: ToSchema>(mut self, example: Value) -> Self {
        T::schemas(&mut self.schemas);
        self.response = Some(Media {
            content_type: "application/json",
            schema: T::schema(),
            example,
        });
        self
    }

    /// Sets a JSON response body with the schema of the example. A null in the example allows any
    /// value.
    pub fn response_like(mut self, example: Value) -> Self {
        self.response = Some(Media {
            content_type: "application/json",
            schema: schema_of_example(&example),
            example,
        });
        self
    }

    /// Like [`Self::response_like`], with the content type of the schema registry.
    pub fn registry_response(mut self, example: Value) -> Self {
        let schema = schema_of_example(&example);
        self.response = Some(Media {
            content_type: "application/vnd.schemaregistry.v1+json",
            schema,
            example,
        });
        self
    }

    /// Sets a response body of text or lines.
    pub fn text_response(mut self, content_type: &'static str, example: &str) -> Self {
        let schema = ObjectBuilder::new()
            .schema_type(SchemaType::Type(Type::String))
            .into();
        self.response = Some(Media {
            content_type,
            schema,
            example: Value::String(example.to_owned()),
        });
        self
    }
}

fn any_schema() -> RefOr<Schema> {
    ObjectBuilder::new()
        .schema_type(SchemaType::AnyValue)
        .into()
}

/// Derives a schema from an example: all fields of an object are required, and all items of an
/// array are like the first. A field that is null in any item can have any value.
fn schema_of_example(example: &Value) -> RefOr<Schema> {
    let scalar = |kind: Type| {
        ObjectBuilder::new()
            .schema_type(SchemaType::Type(kind))
            .into()
    };
    match example {
        Value::Null => any_schema(),
        Value::Bool(_) => scalar(Type::Boolean),
        Value::Number(number) if number.is_f64() => scalar(Type::Number),
        Value::Number(_) => scalar(Type::Integer),
        Value::String(_) => scalar(Type::String),
        Value::Array(items) => {
            let mut first = items.first().cloned().unwrap_or_default();
            for (name, value) in first.as_object_mut().into_iter().flatten() {
                if items
                    .iter()
                    .any(|item| item.get(name) == Some(&Value::Null))
                {
                    *value = Value::Null;
                }
            }
            let item = ArrayItems::RefOrSchema(Box::new(schema_of_example(&first)));
            ArrayBuilder::new().items(item).into()
        }
        Value::Object(fields) => {
            let object = ObjectBuilder::new().schema_type(SchemaType::Type(Type::Object));
            let with = |object: ObjectBuilder, (name, value): (&String, &Value)| {
                let schema = if UNTYPED_FIELDS.contains(&name.as_str()) {
                    any_schema()
                } else {
                    schema_of_example(value)
                };
                object.property(name, schema).required(name)
            };
            fields.iter().fold(object, with).into()
        }
    }
}
