//! Builds the OpenAPI 3.1 document from the descriptions of the routes.

use crate::iceberg::is_catalog;
use crate::route_doc::{Media, Operation, RouteDoc};
use serde_json::Value;
use utoipa::openapi::content::Content;
use utoipa::openapi::path::{OperationBuilder, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::response::{Response, ResponseBuilder};
use utoipa::openapi::schema::{ObjectBuilder, SchemaType, Type};
use utoipa::openapi::{
    ComponentsBuilder, InfoBuilder, OpenApiBuilder, Paths, RefOr, Required, Schema,
};

/// Descriptions of the path parameters.
const PARAMETERS: [(&str, &str); 10] = [
    (
        "name",
        "Name of the topic, group, bus, queue, user, token, connector type, project or deployment.",
    ),
    (
        "verb",
        "Action: pause, resume, restart, restart-failed, rollback, reset or accept-loss.",
    ),
    ("kind", "Kind of the object, such as `queue`."),
    ("id", "Schema id."),
    ("guid", "GUID of the schema."),
    ("hash", "Hash of the component, as its upload returns it."),
    (
        "subject",
        "Subject name; by convention the topic name followed by `-value` or `-key`.",
    ),
    ("version", "Version number, or `latest`."),
    ("bus", "Name of the bus."),
    ("namespace", "Iceberg namespace; the only one is `public`."),
];

/// Builds the document of these operations as JSON.
pub fn document(operations: &[Operation]) -> Value {
    let mut paths = Paths::new();
    let mut components = ComponentsBuilder::new();
    for Operation { method, path, doc } in operations {
        components = components.schemas_from_iter(doc.schemas.iter().cloned());
        paths.add_path_operation(path, vec![method.clone()], operation(path, doc));
    }
    let description = "API of a Millstream node. A node with users takes HTTP Basic credentials or a bearer token. Errors have the form `{\"error\": {\"kind\", \"message\"}}`; those of the schema \
                 registry's paths have the form `{\"error_code\", \"message\"}`, and those under `/iceberg` have Iceberg's form.";
    let info = InfoBuilder::new()
        .title("Millstream")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(description));
    let document = OpenApiBuilder::new()
        .info(info.build())
        .paths(paths)
        .components(Some(components.build()))
        .build();
    serde_json::to_value(document).unwrap_or_default()
}

fn operation(path: &str, doc: &RouteDoc) -> OperationBuilder {
    let path_names = path
        .split('/')
        .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let queries = doc
        .queries
        .iter()
        .map(|(name, description)| parameter(name, description, ParameterIn::Query));
    let parameters: Vec<Parameter> = path_names.map(path_parameter).chain(queries).collect();
    let mut success = ResponseBuilder::new().description(success_description(doc.status));
    if let Some(body) = &doc.response {
        success = success.content(body.content_type, content(body));
    }
    let request = doc.request.as_ref().map(|body| {
        RequestBodyBuilder::new()
            .required(Some(Required::True))
            .content(body.content_type, content(body))
    });
    OperationBuilder::new()
        .tag(tag(path))
        .summary(Some(doc.summary.as_str()))
        .parameters((!parameters.is_empty()).then_some(parameters))
        .request_body(request.map(RequestBodyBuilder::build))
        .response(doc.status.to_string(), success.build())
        .response("default", error_response(path))
}

const fn success_description(status: u16) -> &'static str {
    match status {
        201 => "Created.",
        202 => "Accepted.",
        204 => "Done. The response has no body.",
        303 => "Redirect.",
        _ => "Success.",
    }
}

fn content(media: &Media) -> Content {
    let mut content = Content::new(Some(media.schema.clone()));
    content.example = Some(media.example.clone());
    content
}

fn path_parameter(name: &str) -> Parameter {
    let description = PARAMETERS
        .iter()
        .find(|(known, _)| *known == name)
        .map_or("", |(_, description)| description);
    parameter(name, description, ParameterIn::Path)
}

fn parameter(name: &str, description: &str, location: ParameterIn) -> Parameter {
    let required = if location == ParameterIn::Path {
        Required::True
    } else {
        Required::False
    };
    let parameter = ParameterBuilder::new()
        .name(name)
        .parameter_in(location)
        .required(required);
    parameter
        .description(Some(description))
        .schema(Some(scalar_schema(Type::String)))
        .build()
}

/// Returns the tag of a path: the segment after `/v1`, the schema registry, or the node itself.
fn tag(path: &str) -> &str {
    let mut parts = path.split('/').skip(1);
    match (parts.next(), parts.next()) {
        (Some("v1"), Some(word)) => word,
        _ if is_registry(path) => "schema registry",
        _ if is_catalog(path) => "Iceberg catalog",
        _ => "node",
    }
}

/// Returns whether a path belongs to the schema registry's API.
pub fn is_registry(path: &str) -> bool {
    [
        "/subjects",
        "/schemas",
        "/compatibility",
        "/config",
        "/mode",
    ]
    .iter()
    .any(|start| path.starts_with(start))
}

fn error_response(path: &str) -> Response {
    let object = || ObjectBuilder::new().schema_type(SchemaType::Type(Type::Object));
    let (schema, example) = if is_registry(path) {
        let schema = object()
            .property("error_code", scalar_schema(Type::Integer))
            .property("message", scalar_schema(Type::String));
        (
            schema,
            serde_json::json!({"error_code": 40401, "message": "subject \"orders-value\" not found"}),
        )
    } else if is_catalog(path) {
        let error = object()
            .property("code", scalar_schema(Type::Integer))
            .property("type", scalar_schema(Type::String))
            .property("message", scalar_schema(Type::String));
        (
            object().property("error", error),
            serde_json::json!({"error": {"code": 404, "type": "NoSuchTableException", "message": "topic \"orders\" has no table"}}),
        )
    } else {
        let error = object()
            .property("kind", scalar_schema(Type::String))
            .property("message", scalar_schema(Type::String));
        (
            object().property("error", error),
            serde_json::json!({"error": {"kind": "not_found", "message": "topic \"orders\" does not exist"}}),
        )
    };
    let mut content = Content::new(Some(RefOr::<Schema>::from(schema)));
    content.example = Some(example);
    ResponseBuilder::new()
        .description("Error.")
        .content("application/json", content)
        .build()
}

fn scalar_schema(kind: Type) -> RefOr<Schema> {
    ObjectBuilder::new()
        .schema_type(SchemaType::Type(kind))
        .into()
}
