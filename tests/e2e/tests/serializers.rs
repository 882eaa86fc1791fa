//! The serializers of confluent-kafka with Millstream's schema registry, and SQL and functions over
//! their records.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Cluster, Node, binary, run_script};
use serde_json::{Value, json};

/// Schema versions of one kind: a first one, a compatible and an incompatible successor.
struct Versions {
    kind: &'static str,
    first: Value,
    wider: Value,
    refused: Value,
}

/// Returns Avro schemas with every type that JSON can represent.
fn avro() -> Versions {
    let home =
        json!({"type": "record", "name": "Home", "fields": [{"name": "city", "type": "string"}]});
    let fields = vec![
        json!({"name": "name", "type": "string"}),
        json!({"name": "age", "type": "int"}),
        json!({"name": "score", "type": "double"}),
        json!({"name": "visits", "type": "long"}),
        json!({"name": "active", "type": "boolean"}),
        json!({"name": "kind", "type": {"type": "enum", "name": "Kind", "symbols": ["GUEST", "MEMBER"]}}),
        json!({"name": "tags", "type": {"type": "array", "items": "string"}}),
        json!({"name": "limits", "type": {"type": "map", "values": "long"}}),
        json!({"name": "home", "type": ["null", home], "default": null}),
    ];
    let record = |fields: &[Value]| json!({"type": "record", "name": "Person", "fields": fields});
    let with = |field: Value| record(&[&fields[..], &[field]].concat());
    Versions {
        kind: "avro",
        first: record(&fields),
        wider: with(json!({"name": "nick", "type": "string", "default": "none"})),
        refused: with(json!({"name": "shoe", "type": "int"})),
    }
}

fn json_schema() -> Versions {
    let schema = |more: Value, required: Value| {
        let mut properties = json!({
            "name": {"type": "string"}, "age": {"type": "integer"}, "score": {"type": "number"}, "visits": {"type": "integer"},
            "active": {"type": "boolean"}, "kind": {"enum": ["GUEST", "MEMBER"], "type": "string"},
            "tags": {"type": "array", "items": {"type": "string"}},
            "limits": {"type": "object", "additionalProperties": {"type": "integer"}},
            "home": {"type": ["object", "null"], "properties": {"city": {"type": "string"}}},
        });
        properties
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        json!({"$schema": "http://json-schema.org/draft-07/schema#", "title": "Person", "type": "object",
            "properties": properties, "required": required, "additionalProperties": false})
    };
    Versions {
        kind: "json",
        first: schema(json!({}), json!(["name"])),
        wider: schema(
            json!({"nick": {"type": "string", "default": "none"}}),
            json!(["name"]),
        ),
        refused: schema(
            json!({"shoe": {"type": "integer"}}),
            json!(["name", "shoe"]),
        ),
    }
}

fn people() -> Vec<Value> {
    vec![
        json!({"name": "Ada", "age": 36, "score": 0.25, "visits": 9_007_199_254_740_993_i64, "active": true, "kind": "MEMBER",
            "tags": ["a", "\u{e9}"], "limits": {"day": 5}, "home": {"city": "London"}}),
        json!({"name": "", "age": -1, "score": -1e300, "visits": 0, "active": false, "kind": "GUEST", "tags": [], "limits": {},
            "home": null}),
    ]
}

/// Returns the schema id in the header of a value: a zero byte, then four bytes of the id.
fn schema_id(line: &Value) -> u32 {
    let bytes = STANDARD
        .decode(
            line["bytes"]
                .as_str()
                .unwrap_or_else(|| panic!("not written: {line}")),
        )
        .unwrap();
    assert_eq!(bytes[0], 0);
    u32::from_be_bytes(bytes[1..5].try_into().unwrap())
}

struct Registry<'a> {
    node: &'a Node,
    kind: &'static str,
    url: String,
}

impl Registry<'_> {
    fn write(&self, topic: &str, schema: &Value, options: &Value, values: &[Value]) -> Vec<Value> {
        let file = self.node.folder().join("schema");
        std::fs::write(&file, schema.to_string()).unwrap();
        let file = file.to_str().unwrap();
        let options = options.to_string();
        run_script(
            "serializers.py",
            &[
                "write",
                self.kind,
                &self.node.kafka,
                &self.url,
                topic,
                file,
                &options,
            ],
            values,
        )
    }

    /// Reads values in a new process that only has the address of the registry.
    fn read(&self, topic: &str, count: usize, schema: Option<&Value>) -> Vec<Value> {
        let count = count.to_string();
        let mut args = vec![
            "read",
            self.kind,
            &self.node.kafka,
            &self.url,
            topic,
            &count,
        ];
        let file = self.node.folder().join("reader");
        if let Some(schema) = schema {
            std::fs::write(&file, schema.to_string()).unwrap();
            args.push(file.to_str().unwrap());
        }
        run_script("serializers.py", &args, &[])
            .into_iter()
            .map(|line| line["value"].clone())
            .collect()
    }
}

fn round_trips(versions: &Versions) {
    let node = Node::start(&[]);
    let registry = Registry {
        node: &node,
        kind: versions.kind,
        url: format!("http://{}", node.http),
    };
    let topic = "people";
    node.ok(&["topic", "create", topic]);
    let written = auto_register_and_evolve(versions, &registry, topic);
    let written = use_registered_schemas(versions, &registry, topic, written);
    assert_sql_reads_fields(&node, versions.kind, &written);
}

/// Serializers register schemas automatically. Returns the written values.
fn auto_register_and_evolve(
    versions: &Versions,
    registry: &Registry<'_>,
    topic: &str,
) -> Vec<Value> {
    let node = registry.node;
    let automatic = json!({"auto.register.schemas": true});

    // The serializer registers the first version once.
    let written = registry.write(topic, &versions.first, &automatic, &people());
    let first = schema_id(&written[0]);
    assert_eq!(schema_id(&written[1]), first);
    assert_eq!(registry.read(topic, 2, None), people());

    // The compatible schema becomes the next version. Readers decode each value with its own
    // schema.
    let mut later = people().remove(0);
    later["nick"] = json!("Countess");
    let wider = schema_id(
        &registry.write(
            topic,
            &versions.wider,
            &automatic,
            std::slice::from_ref(&later),
        )[0],
    );
    assert_ne!(wider, first);
    let mut all = people();
    all.push(later);
    assert_eq!(registry.read(topic, 3, None), all);
    let listed = node.ok(&["schema", "list", "-o", "json"]);
    let listed: Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(
        (&listed["subject"], &listed["version"], &listed["id"]),
        (&json!("people-value"), &json!(2), &json!(wider))
    );

    // The registry refuses the incompatible schema with an error that names the problem, and
    // nothing is written.
    let mut with_shoe = people().remove(0);
    with_shoe["shoe"] = json!(38);
    let refusal = registry
        .write(topic, &versions.refused, &automatic, &[with_shoe])
        .remove(0);
    assert_eq!(
        (&refusal["status"], &refusal["code"]),
        (&json!(409), &json!(409)),
        "{refusal}"
    );
    assert!(
        refusal["message"].as_str().unwrap().contains("shoe"),
        "{refusal}"
    );
    assert_eq!(node.ok(&["topic", "consume", topic]).lines().count(), 3);

    all
}

/// Tests serializers that may not register schemas, and readers with their own schemas. Returns all
/// values written so far.
fn use_registered_schemas(
    versions: &Versions,
    registry: &Registry<'_>,
    topic: &str,
    mut all: Vec<Value>,
) -> Vec<Value> {
    let later = all[2].clone();
    let [first, wider] = ["1", "2"].map(|version| {
        let shown = registry.node.ok(&[
            "schema",
            "show",
            "people-value",
            "--version",
            version,
            "-o",
            "json",
        ]);
        u32::try_from(
            serde_json::from_str::<Value>(&shown).unwrap()["id"]
                .as_u64()
                .unwrap(),
        )
        .unwrap()
    });
    // A producer with an old schema and `use.latest.version` writes the latest schema. Without
    // permission to register, it must find the existing one.
    let latest = json!({"auto.register.schemas": false, "use.latest.version": true});
    assert_eq!(
        schema_id(
            &registry.write(
                topic,
                &versions.first,
                &latest,
                std::slice::from_ref(&later)
            )[0]
        ),
        wider
    );
    let known = json!({"auto.register.schemas": false});
    assert_eq!(
        schema_id(&registry.write(topic, &versions.first, &known, &people()[..1])[0]),
        first
    );
    let unknown = registry
        .write("strangers", &versions.first, &known, &people()[..1])
        .remove(0);
    assert_eq!(
        (&unknown["status"], &unknown["code"]),
        (&json!(404), &json!(40401)),
        "{unknown}"
    );
    all.extend([later, people().remove(0)]);

    read_with_reader_schemas(versions, registry, topic, &all);
    all
}

fn read_with_reader_schemas(
    versions: &Versions,
    registry: &Registry<'_>,
    topic: &str,
    all: &[Value],
) {
    if versions.kind == "avro" {
        // Avro schema resolution: an old value gets the default of the new field, and an old reader
        // does not see the new field.
        let filled = |value: &Value| {
            let mut value = value.clone();
            value
                .as_object_mut()
                .unwrap()
                .entry("nick")
                .or_insert(json!("none"));
            value
        };
        let widened: Vec<Value> = all.iter().map(filled).collect();
        assert_eq!(registry.read(topic, 5, Some(&versions.wider)), widened);
        let narrowed = registry.read(topic, 5, Some(&versions.first));
        assert!(
            narrowed
                .iter()
                .all(|value| value.get("nick").is_none() && value["tags"].is_array()),
            "{narrowed:?}"
        );
    } else {
        assert_eq!(registry.read(topic, 5, Some(&versions.wider)), all);
    }
}

fn assert_sql_reads_fields(node: &Node, kind: &str, written: &[Value]) {
    let query = "SELECT name, age, score, visits, active, kind, tags, home['city'] AS city, nick FROM people ORDER BY _offset";
    let rows: Vec<Value> = node
        .ok(&["sql", "-o", "json", "-c", query])
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(rows.len(), written.len());
    for (row, value) in rows.iter().zip(written) {
        for field in ["name", "age", "score", "visits", "active", "kind", "tags"] {
            assert_eq!(row[field], value[field], "{kind} {field}: {row}");
        }
        assert_eq!(
            row.get("city").unwrap_or(&Value::Null),
            &value["home"]["city"],
            "{kind}: {row}"
        );
    }
    assert_eq!(rows[2]["nick"], "Countess", "{kind}");
    let total = node.ok(&[
        "sql",
        "-o",
        "json",
        "-c",
        "SELECT sum(age) AS ages FROM people WHERE kind = 'MEMBER'",
    ]);
    let members = written.iter().filter(|value| value["kind"] == "MEMBER");
    let expected: i64 = members.map(|value| value["age"].as_i64().unwrap()).sum();
    assert_eq!(
        serde_json::from_str::<Value>(&total).unwrap()["ages"],
        expected
    );
    let misfits = node.ok(&[
        "sql",
        "-o",
        "json",
        "-c",
        "SELECT count(*) AS n FROM \"people$quarantine\"",
    ]);
    assert_eq!(serde_json::from_str::<Value>(&misfits).unwrap()["n"], 0);
}

#[test]
fn avro_round_trips_through_the_registry_and_is_a_table() {
    round_trips(&avro());
}

#[test]
fn json_schema_round_trips_through_the_registry_and_is_a_table() {
    round_trips(&json_schema());
}

#[test]
fn all_formats_pass_through_functions_across_schema_changes() {
    let cluster = Cluster::start(3, &[]);
    let guest = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../guests/conformance/conformance.wasm"
    );
    let folder = tempfile::tempdir().unwrap();
    let passed = run_script(
        "through_function.py",
        &[
            &cluster.bootstrap(),
            &format!("http://{}", cluster.nodes[1].http),
            binary().to_str().unwrap(),
            &cluster.nodes[2].http,
            guest,
            folder.path().to_str().unwrap(),
        ],
        &[],
    );
    let expected = ["avro", "json_schema", "protobuf", "tables"];
    assert_eq!(passed, expected.map(|name| json!({"passed": name})));
}

#[test]
fn all_readers_find_the_schema_in_a_header() {
    let guest = millstream_e2e::guest::conformance("rust");
    let folder = tempfile::tempdir().unwrap();
    let other = Node::start(&[]);
    let args = [
        guest.to_str().unwrap(),
        folder.path().to_str().unwrap(),
        other.http.as_str(),
        &millstream_testing::own_port().to_string(),
    ];
    Node::start(&[]).check_with("schema_headers.py", &args);
}
