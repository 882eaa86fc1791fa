//! `connectors.md`: the connector types, with the settings in their JSON Schemas.

use super::page::{Page, code_list, prose, range};
use serde_json::Value;

pub fn page() -> Page {
    let mut page = Page::new("Connectors", "the `Settings` of each type in `connectors/`");
    page.paragraph(
        "A source writes records of another system to topics, and a sink delivers topics to another system. This page has
         the settings of each type. [`connector create`](commands.md#connector-create) takes them with `--set`, where a
         dot separates nested fields, or under `settings` in a JSON or TOML file.",
    );
    page.code(
        "sh",
        "millstream connector create flights --type file --topic flights \\\n  \
         --set path=/data/flights.csv --set timestamp.column=time_hour",
    );
    page.paragraph(
        "The node never shows a setting marked *secret*. To keep it out of the cluster's metadata too, write
         `${env:MILLSTREAM_SECRET_NAME}`, and set that environment variable on every node.",
    );
    for kind in millstream_server::connector_types().list() {
        let summary = prose(&kind.summary);
        let direction = kind.direction.as_str();
        page.section(
            &kind.name,
            &format!(
                "{direction}. {}",
                summary.split_inclusive(". ").next().unwrap()
            ),
        );
        let permission = if kind.needs_admin {
            " Only administrators can deploy it."
        } else {
            ""
        };
        page.paragraph(&format!("A {direction}. {summary}{permission}"));
        Schema(&kind.settings).list_settings(&mut page);
    }
    page
}

/// The JSON Schema of a type, in which references are resolved.
struct Schema<'a>(&'a Value);

impl<'a> Schema<'a> {
    /// Lists the settings of a type. The required ones are always described in full.
    fn list_settings(&self, page: &mut Page) {
        let mut optional = Vec::new();
        for name in fields(self.0) {
            if is_required(self.0, name) {
                self.list_field(page, 0, self.0, name);
            } else {
                optional.push((name.to_owned(), name));
            }
        }
        page.list_once(optional, |page, name| {
            self.list_field(page, 0, self.0, name)
        });
    }

    /// Lists the fields of an object, required ones first, or the variants of an enum.
    fn list_members(&self, page: &mut Page, depth: usize, schema: &'a Value) {
        let schema = self.resolve(schema);
        if let Some(element) = element(schema) {
            return self.list_members(page, depth, element);
        }
        for variant in schema["oneOf"].as_array().into_iter().flatten() {
            let name = match variant["const"].as_str() {
                Some(name) => name.to_owned(),
                None => format!(
                    "type={}",
                    variant["properties"]["type"]["const"].as_str().unwrap()
                ),
            };
            page.definition(depth, &name, &[], &description(variant));
            self.list_members(page, depth + 1, variant);
        }
        for name in fields(schema) {
            self.list_field(page, depth, schema, name);
        }
    }

    fn list_field(&self, page: &mut Page, depth: usize, object: &'a Value, name: &str) {
        let field = &object["properties"][name];
        let default = field.get("default").filter(|default| !default.is_null());
        let properties = [
            Some(self.type_name(field)),
            range(field.get("minimum"), field.get("maximum")),
            is_required(object, name).then(|| "required".to_owned()),
            default.map(|default| format!("default `{default}`")),
            (field["writeOnly"] == true).then(|| "secret".to_owned()),
        ];
        let properties: Vec<String> = properties.into_iter().flatten().collect();
        page.definition(depth, name, &properties, &description(field));
        self.list_members(page, depth + 1, field);
    }

    fn type_name(&self, schema: &'a Value) -> String {
        let schema = self.resolve(schema);
        if let Some(values) = schema["enum"].as_array() {
            return format!("values {}", code_list(values));
        }
        let typed = schema["oneOf"].get(0).unwrap_or(schema);
        // An optional value has the types `[T, "null"]`.
        let name = typed["type"]
            .get(0)
            .unwrap_or(&typed["type"])
            .as_str()
            .unwrap_or("JSON value");
        match element(schema) {
            Some(element) if element["enum"].is_array() => {
                format!("list of {}", self.type_name(element))
            }
            Some(element) if name == "array" => format!("list of {}s", self.type_name(element)),
            Some(element) => format!("{}s by name", self.type_name(element)),
            None => name.to_owned(),
        }
    }

    /// Follows references, also the one of an optional value.
    fn resolve(&self, schema: &'a Value) -> &'a Value {
        let schema = schema["anyOf"].get(0).unwrap_or(schema);
        let target = schema["$ref"]
            .as_str()
            .and_then(|path| self.0.pointer(path.trim_start_matches('#')));
        target.unwrap_or(schema)
    }
}

/// Returns the names of the fields of an object, the required ones first.
fn fields(object: &Value) -> Vec<&str> {
    let all = object["properties"].as_object().into_iter().flatten();
    // A constant field is the tag of its variant.
    let settable = all.filter(|(_, field)| field.get("const").is_none());
    let mut names = Vec::from_iter(settable.map(|(name, _)| name.as_str()));
    names.sort_by_key(|name| (!is_required(object, name), *name));
    names
}

fn is_required(object: &Value, name: &str) -> bool {
    let required = object["required"].as_array();
    required.is_some_and(|all| all.iter().any(|one| one == name))
}

/// Returns the schema of the elements of a list or map.
fn element(schema: &Value) -> Option<&Value> {
    schema.get("items").or(schema
        .get("additionalProperties")
        .filter(|values| values.is_object()))
}

fn description(schema: &Value) -> String {
    let text = schema["description"].as_str();
    prose(text.unwrap_or_else(|| panic!("a setting has no doc comment: {schema}")))
}
