//! `apply --preview` of the example with the flights, against DuckDB.

use crate::tour::markdown::root;
use millstream_e2e::{Node, run_script};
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
        .replace("../..", root().to_str().unwrap());
    std::fs::write(folder.join("project.toml"), manifest).unwrap();
    node.ok(&["apply", "-C", path]);
    let preview = || -> Value {
        let printed = node.ok(&["apply", "-C", path, "--preview", "-o", "json"]);
        serde_json::from_str(&printed).unwrap()
    };
    let assert_differences = |found: &Value, expected: &Value| {
        let outputs = found["outputs"].as_array().unwrap();
        assert_eq!(outputs.len(), 7, "{found:#}");
        for output in outputs {
            let none = json!({"removed": 0, "added": 0});
            let name = output["output"].as_str().unwrap();
            for (field, count) in expected.get(name).unwrap_or(&none).as_object().unwrap() {
                assert_eq!(output[field], *count, "{field} of {output:#}");
            }
        }
    };
    assert_differences(&preview(), &json!({}));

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
    assert_differences(&preview(), &expected);
    assert_eq!(stored(), before);
}
