//! `apply --preview`. DuckDB computes the differences of the example with the flights.

use super::{Folder, start_node};
use crate::tour::markdown::root;
use millstream_e2e::{Node, guest, run_script};
use serde_json::{Value, json};

#[test]
fn a_changed_filter_gives_the_difference_of_duckdb_and_no_change_gives_none() {
    let node = Node::start(&["offsets.topic.num.partitions=1"]);
    let example = root().join("examples/flights");
    let folder = node.folder().join("flights");
    for part in ["sql", "schemas"] {
        std::fs::create_dir_all(folder.join(part)).unwrap();
        for entry in std::fs::read_dir(example.join(part)).unwrap().flatten() {
            std::fs::copy(entry.path(), folder.join(part).join(entry.file_name())).unwrap();
        }
    }
    let path = folder.to_str().unwrap();
    let data = example.join("data");
    let expected = run_script("preview.py", &[data.to_str().unwrap(), path], &[]).remove(0);
    let manifest = std::fs::read_to_string(example.join("project.toml")).unwrap();
    let manifest = manifest
        .replace("${var:data}", path)
        .replace("${var:parquet}", &format!("file://{path}/parquet"))
        .replace("source = \"", &format!("source = \"{}/", example.display()));
    std::fs::write(folder.join("project.toml"), manifest).unwrap();
    node.ok(&["apply", "-C", path]);
    let preview = || -> Value {
        let printed = node.ok(&["apply", "-C", path, "--preview", "-o", "json"]);
        serde_json::from_str(&printed).unwrap()
    };
    let assert_differences = |found: &Value, expected: &Value, count: usize| {
        let outputs = found["outputs"].as_array().unwrap();
        assert_eq!(outputs.len(), count, "{found:#}");
        for output in outputs {
            let none = json!({"removed": 0, "added": 0});
            let name = output["output"].as_str().unwrap();
            for (field, count) in expected.get(name).unwrap_or(&none).as_object().unwrap() {
                assert_eq!(output[field], *count, "{field} of {output:#}");
            }
        }
    };
    assert_differences(&preview(), &json!({}), 0);

    for (file, old, new) in [
        ("sql/delays.sql", "> 120", "> 150"),
        ("project.toml", "600]", "200]"),
    ] {
        let text = std::fs::read_to_string(folder.join(file)).unwrap();
        std::fs::write(folder.join(file), text.replace(old, new)).unwrap();
    }
    let stored = || {
        let export = format!("http://{}/v1/export", node.http);
        let mut curl = std::process::Command::new("curl");
        millstream_e2e::run_program(curl.args(["-sf", &export]), "")
    };
    let before = stored();
    assert_ne!(expected["view/late_airlines"]["added"], 0);
    // The fourth output has the rule's dead letters.
    assert_differences(&preview(), &expected, 4);
    assert_eq!(stored(), before);
}

const FUNCTIONS: &str = "[function.unique]
source = 'guest.wasm'
inputs = ['sales']
outputs = ['unique_sales']
settings.mode = 'dedup'
state = {}
[rule.copy]
input.topic = 'unique_sales'
pattern.amount = [{ exists = true }]
target.topic = 'copies'
[topic.sales]
";
const TOTAL: &str = "CREATE MATERIALIZED VIEW total AS
    SELECT sum((_value->>'amount')::bigint) AS amount FROM copies";

#[test]
fn steps_behind_state_are_previewed_with_their_losses() {
    let node = start_node();
    let folder = Folder::new(&node, "shop");
    let guest = std::fs::read(guest::conformance("rust")).unwrap();
    folder.declare(FUNCTIONS).write("guest.wasm", guest);
    folder.write("sql/total.sql", TOTAL).converge("apply");
    let sales = "a|{\"amount\":100}\na|{\"amount\":100}\nb|{\"amount\":20}\n";
    folder.produce("sales", sales);
    folder.expect("wait", 0, &[]);

    folder.write("sql/total.sql", TOTAL.replace("sum", "min"));
    let rows = "- {\"amount\":120}\n    + {\"amount\":20}";
    folder.expect("apply --preview", 0, &["topic/copies: 2 records", rows]);

    folder.write("sql/total.sql", TOTAL);
    folder.declare(&FUNCTIONS.replace("rule.copy", "rule.renamed"));
    let harmed = "view/total: the copy cannot show its losses\n    ! loss: ";
    let text = folder.expect("apply --preview --prune", 0, &[harmed]);
    assert!(!text.contains("no difference in 2 records"), "{text}");
}
