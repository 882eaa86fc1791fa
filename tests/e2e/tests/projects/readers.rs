//! Changes that would break a reader, or leave it without records.

use super::{Folder, start_node};
use millstream_e2e::Node;

const SQL: &str = "CREATE TABLE sales (buyer text, amount bigint);
CREATE MATERIALIZED VIEW sums AS SELECT buyer, sum(amount) AS amount FROM sales GROUP BY buyer;
CREATE MATERIALIZED VIEW top AS SELECT max(amount) AS peak FROM sums;
CREATE VIEW plain AS SELECT * FROM sums;
CREATE STREAM large AS SELECT buyer FROM sales WHERE amount > 9;";
const ALERT: &str = "[alert.rich]\nsql = 'SELECT peak FROM top WHERE peak > 100'\n";
const READER: &str =
    "[rule.large]\ninput.topic = 'large'\npattern.buyer = ['ada']\ntarget.topic = 'ada'\n";

#[test]
fn a_plan_finds_the_readers_that_it_would_harm() {
    let node = start_node();
    queries_are_compiled_first(&Folder::new(&node, "queries"));
    readers_of_other_projects_count(&Folder::new(&node, "writer"), &Folder::new(&node, "reader"));
}

#[test]
fn an_acl_needs_an_authorizer() {
    let node = Node::start(&[]);
    let folder = Folder::new(&node, "open");
    folder.declare("[[acl]]\nprincipal = 'User:a'\npermission = 'allow'\noperation = 'read'\nresource_type = 'topic'\nname = 't'");
    let mut diff = folder.command("diff");
    diff.env_remove("MILLSTREAM_USER")
        .env_remove("MILLSTREAM_PASSWORD");
    let errors = String::from_utf8(diff.output().unwrap().stderr).unwrap();
    assert!(errors.contains("No Authorizer is configured"), "{errors}");
}

fn queries_are_compiled_first(folder: &Folder<'_>) {
    let change = |old: &str, new: &str| folder.write("sql/a.sql", SQL.replace(old, new));
    folder
        .declare(&format!("{ALERT}{READER}"))
        .write("sql/a.sql", SQL)
        .converge("apply");
    folder.expect("wait view/plain", 0, &["1 deployment"]);
    let before = folder.get("/v1/export");
    change("AS amount", "AS total").expect(
        "apply --accept-loss view/top,view/sums",
        1,
        &["sql/a.sql:3: view/top: ", "amount"],
    );
    change("AS peak", "AS most").expect("diff", 1, &["project.toml:2: alert/rich: ", "peak"]);
    change("VIEW top", "VIEW best").expect(
        "diff --prune",
        1,
        &["view/top can't be deleted: alert/rich uses it"],
    );
    assert_eq!(folder.get("/v1/export"), before);
    change("STREAM large", "MATERIALIZED VIEW large")
        .converge("apply --prune --accept-loss stream/large,rule/large");
}

fn readers_of_other_projects_count(writer: &Folder<'_>, reader: &Folder<'_>) {
    let rule = |name: &str, input: &str, target: &str| {
        format!(
            "[rule.{name}]\ninput.topic = '{input}'\npattern.a = [1]\ntarget.topic = '{target}'\n"
        )
    };
    let topics = "[topic.in]\n[topic.mid]\n";
    writer
        .declare(&format!("{topics}{}", rule("w", "in", "mid")))
        .converge("apply");
    reader.declare(&rule("r", "mid", "end")).converge("apply");
    writer
        .declare(&format!("{topics}{}", rule("w", "in", "other")))
        .expect(
            "apply",
            1,
            &[
                "! loss: rule/r: it gets no new records in topic/mid",
                "--accept-loss rule/w",
            ],
        );
    writer.declare("[topic.in]").expect(
        "diff --prune",
        1,
        &["topic/mid can't be deleted: rule/r uses it"],
    );
}
