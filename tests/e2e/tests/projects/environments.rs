//! A cluster remembers the `--vars` file of a project.

use super::{Folder, start_node};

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
