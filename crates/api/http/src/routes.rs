//! The routes of all APIs.

use crate::api::Api;
use crate::{aws, health, iceberg, registry, v1};

/// All routes with their descriptions.
pub fn all() -> Api {
    health::routes()
        .merge(v1::routes())
        .merge(aws::routes())
        .merge(registry::routes())
        .merge(iceberg::routes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::openapi;

    #[test]
    fn every_route_has_a_summary_and_examples() {
        let api = all();
        let document = openapi::document(api.operations());
        let described: usize = document["paths"].as_object().map_or(0, |paths| {
            paths
                .values()
                .filter_map(|path| path.as_object())
                .map(serde_json::Map::len)
                .sum()
        });
        assert_eq!(
            described,
            api.operations().len(),
            "two routes have one method and path"
        );
        for (path, methods) in document["paths"].as_object().unwrap() {
            for (method, operation) in methods.as_object().unwrap() {
                let has = |pointer: &str| {
                    operation
                        .pointer(pointer)
                        .is_some_and(|value| !value.is_null())
                };
                assert!(
                    has("/summary") && has("/responses/default"),
                    "{method} {path}: {operation}"
                );
                let examples = document_examples(operation);
                assert!(
                    examples.iter().all(|one| !one.is_null()),
                    "{method} {path} has a body without an example"
                );
                let path_parameters = path.matches('{').count();
                let parameters = operation["parameters"].as_array().map_or(0, Vec::len);
                assert!(
                    parameters >= path_parameters,
                    "{method} {path} does not describe its parameters"
                );
            }
        }
    }

    fn document_examples(operation: &serde_json::Value) -> Vec<serde_json::Value> {
        let responses = operation["responses"]
            .as_object()
            .into_iter()
            .flat_map(|responses| responses.values());
        let bodies = responses.chain(operation.get("requestBody"));
        let contents = bodies
            .filter_map(|body| body["content"].as_object())
            .flat_map(|content| content.values());
        contents.map(|content| content["example"].clone()).collect()
    }

    /// The OpenAPI document is complete only if every route is registered through `Api`.
    #[test]
    fn no_route_bypasses_the_openapi_document() {
        let mut paths = vec![std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(
                    std::fs::read_dir(path)
                        .unwrap()
                        .map(|entry| entry.unwrap().path()),
                );
            } else if !path.ends_with("src/api.rs") {
                let text = std::fs::read_to_string(&path).unwrap();
                let adds = text
                    .lines()
                    .find(|line| line.contains(".route(") && !line.contains("line.contains"));
                assert_eq!(adds, None, "{}", path.display());
            }
        }
    }
}
