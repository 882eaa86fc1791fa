//! A cluster remembers the `--vars` file of a project.

use super::{Folder, start_node};
use crate::pod::mount;

const TABLES: &str = "[vars]
host = 'staging.invalid'
[topic.orders]
[rule.notify]
input.topic = 'orders'
pattern.id = [1]
target.http.url = 'https://${var:host}'
";

#[test]
fn another_environment_needs_adopt() {
    let node = start_node();
    let folder = Folder::new(&node, "shop");
    folder
        .declare(TABLES)
        .write("prod.toml", "host = 'prod.invalid'")
        .write("live.toml", "host = 'prod.invalid'");
    folder.expect("apply --vars prod.toml", 0, &[]);
    for line in ["apply", "diff", "apply --preview", "apply --vars live.toml"] {
        folder.expect(line, 1, &["run it with --vars prod.toml", "--adopt"]);
    }
    folder.expect("diff --exit-code --vars ./prod.toml", 0, &["no changes"]);

    let adopted = ["changes its environment", "no changes"];
    folder.expect("apply --vars live.toml --adopt", 0, &adopted);
    assert_eq!(folder.document()["environment"], "live");
    folder.write("a/vars.toml", "").write("b/vars.toml", "");
    folder.expect("apply --vars a/vars.toml --adopt", 0, &[]);
    folder.expect("apply --vars b/vars.toml", 1, &["with --vars a/vars.toml"]);
    let outside = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [one, other] = outside.each_ref().map(|above| {
        let file = above.path().join("vars.toml");
        std::fs::write(&file, "").unwrap();
        format!("apply --vars {}", file.display())
    });
    folder.expect(&format!("{one} --adopt"), 0, &[]);
    folder.expect(&other, 1, &["run it with --vars ../"]);
    folder.converge("apply --adopt");
    folder.expect("apply --vars prod.toml", 1, &["run it without --vars"]);
}

#[test]
fn config_map_is_applied_in_each_new_pod() {
    let node = start_node();
    let folder = Folder::new(&node, "shop");
    let manifest = "name = 'shop'\nvars = { partitions = 1 }\n\
        [topic.orders]\npartitions = '${var:partitions}'\n[topic.large]\n\
        [function.copy]\nsource = 'functions/copy.js'\ninputs = ['orders']\noutputs = ['large']";
    let files = [
        ("more.toml", "[topic.refunds]"),
        ("project.toml", manifest),
        ("project.schema.json", r#"{"type": "object"}"#),
        ("README.md", "A shop."),
        (".gitignore", "target"),
        ("prod.toml", "partitions = 2"),
        ("staging.toml", "[vars]\npartitions = 3"),
        ("other.json", r#"{"topic": {"returns": {}}}"#),
        ("orders-value.json", super::ORDER),
        (
            "views.sql",
            "CREATE VIEW amounts AS SELECT amount FROM orders",
        ),
        ("copy.js", "export function process(record, out) {}"),
    ];
    let apply = "apply --vars prod.toml --prune --no-wait";
    mount(&folder.path, &files);
    let objects = [
        "topic/refunds",
        "topic/returns",
        "schema/orders-value",
        "view/amounts",
        "function/copy",
        "7 changes",
    ];
    folder.expect(apply, 0, &objects);
    assert_eq!(folder.document()["environment"], "prod");
    folder.produce("refunds", "a|1\n");

    std::fs::remove_dir_all(&folder.path).unwrap();
    mount(&folder.path, &files[1..]);
    let refusal = ["topic/refunds", "nothing was changed", "--accept-loss"];
    folder.expect(apply, 1, &refusal);
}
