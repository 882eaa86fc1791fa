//! Mistakes of other tools that manage a cluster from files, and mistakes of users.

use super::{Folder, ORDERS};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;

pub fn only_own_options_of_a_topic_count(folder: &Folder<'_>) {
    folder.declare("[topic.a]\nconfigs = { 'retention.ms' = -1, 'segment.ms' = '60000' }");
    folder.converge("apply");
    folder.declare("[topic.a]\npartitions = 2\nconfigs = { 'retention.ms' = -1 }");
    folder.expect(
        "diff",
        0,
        &["partitions: 1 -> 2; segment.ms: 60000 -> (unset)"],
    );
    folder.converge("apply");
    assert_eq!(
        folder.get("/v1/topics/a")["configs"],
        json!({"retention.ms": "-1"})
    );
    // The default is shorter than the removed option.
    folder.declare("[topic.a]");
    folder.expect(
        "apply",
        1,
        &["! loss: records older than 7 days", "--accept-loss topic/a"],
    );
    let row: Value = serde_json::from_str(&folder.expect("diff -o json", 0, &[])).unwrap();
    assert_eq!(
        row["fields"],
        json!([{"path": "retention.ms", "old": "-1", "new": null}])
    );
    folder.converge("apply --accept-loss topic/a");
    folder.declare("[topic.a]\npartitions = 1");
    folder.expect("diff", 1, &["project.toml:2: topic/a: it has 2 partitions"]);
}

/// The bundler here adds the number of its runs to the script, as a comment.
pub fn known_sources_are_not_built_again(folder: &Folder<'_>) {
    let bundler = "#!/bin/sh\necho >> ../runs; echo 1 > package-lock.json\n\
                   echo 'export function process() {} //' $(wc -l < ../runs)";
    for (program, script) in [("bin/npm", "#!/bin/sh\n"), ("bin/npx", bundler)] {
        let path = folder.write(program, script).path.join(program);
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    folder
        .declare("[function.built]\nsource = 'f'")
        .write("f/package.json", r#"{"name": "f"}"#)
        .write("f/src/index.js", "// 1");
    let runs = || std::fs::read(folder.path.join("runs")).unwrap().len();
    folder.expect("diff", 0, &["+ function/built"]);
    std::fs::remove_file(folder.path.join("f/package-lock.json")).unwrap();
    folder.converge("apply");
    // A new clone has neither the cache nor the lock file.
    std::fs::remove_dir_all(folder.path.join("f/target")).unwrap();
    std::fs::remove_file(folder.path.join("f/package-lock.json")).unwrap();
    folder.expect("apply", 0, &["no changes"]);
    assert_eq!(runs(), 2);
    folder.write("f/src/index.js", "// 2");
    folder.expect("diff", 0, &["~ function/built  new code"]);
    folder.converge("apply");
    assert_eq!(runs(), 3);
}

pub fn schemas_are_compared_by_meaning(folder: &Folder<'_>) {
    let record = |fields: Value| json!({"type": "record", "name": "User", "fields": fields});
    let id = json!({"name": "id", "type": "long"});
    let first = record(json!([id]));
    let second = record(json!([id, {"name": "age", "type": "int", "default": 0}]));
    let write = |text: String| folder.declare("").write("schemas/users-value.avsc", text);
    write(first.to_string()).converge("apply");
    write(format!("{first:#}")).expect("diff", 0, &["no changes"]);
    let incompatible = record(json!([{"name": "id", "type": "string"}]));
    write(incompatible.to_string()).expect("diff", 1, &["not compatible"]);
    write(second.to_string()).converge("apply");
    write(first.to_string()).expect("apply", 1, &["it equals version 1, but the latest is 2"]);
    std::fs::remove_dir_all(folder.path.join("schemas")).unwrap();
    folder.expect("apply --prune", 1, &["--accept-loss schema/users-value"]);
}

pub fn no_secret_is_shown(folder: &Folder<'_>) {
    let hook = |token: &str| {
        format!("[destination.hook]\nmethod = 'POST'\nurl = 'https://hooks.invalid/{token}'")
    };
    let mut shown = folder.declare(&hook("hush1111")).converge("apply");
    folder.declare(&hook("hush2222"));
    shown += &folder.expect("diff", 0, &["~ destination/hook", "/***"]);
    shown += &folder.expect("diff -o json", 0, &["/***"]);
    shown += &folder.converge("apply");
    folder.declare("vars.password = 'hush3333'\n[connection.inline.authorization]\nbasic = { username = 'ann', password = '${var:password}' }");
    shown += &folder.expect(
        "apply",
        1,
        &["authorization.basic.password is a secret in plain text"],
    );
    shown +=
        &folder
            .declare("vars.password = hush4444")
            .expect("apply", 1, &["project.toml, line 2"]);
    assert!(!shown.contains("hush"), "{shown}");
}

pub fn projects_keep_apart(one: &Folder<'_>, two: &Folder<'_>) {
    one.declare("")
        .expect("topic create foreign --partitions 2", 0, &[]);
    one.declare("[topic.first]\n[topic.shared]")
        .converge("apply");
    two.declare("[topic.second]").converge("apply --prune");
    one.expect("diff --prune --exit-code", 0, &[]);
    two.declare("[topic.second]\n[topic.shared]");
    two.expect(
        "apply",
        1,
        &["topic/shared: it belongs to the project \"one\""],
    );
    two.converge("apply --adopt");
    one.expect("diff", 1, &["it belongs to the project \"two\""]);
    one.declare("[topic.foreign]\npartitions = 3");
    one.expect("apply", 1, &["belongs to no project", "needs --adopt"]);
    one.declare("")
        .converge("apply --prune --accept-loss topic/first");
    one.root().expect(404, "GET /v1/topics/first");
    assert_eq!(one.get("/v1/topics/foreign")["partitions"], 2);
    one.get("/v1/topics/shared");
}

pub fn a_rename_is_a_loss(folder: &Folder<'_>) {
    let named = |name: &str| {
        format!(
            "[topic.in]\n[function.{name}]\nsource = 'filter.wasm'\ninputs = ['in']\noutputs = ['out']"
        )
    };
    folder
        .declare(&named("old"))
        .with_filter()
        .converge("apply");
    folder.declare(&named("new"));
    folder.expect("diff", 0, &["warning: function/old is no longer declared"]);
    folder.expect(
        "apply --prune",
        1,
        &["! loss: its progress", "nothing was changed"],
    );
    folder.root().expect(404, "GET /v1/functions/new");
    let applied = folder.converge("apply --prune --accept-loss function/old");
    assert!(applied.starts_with("- function/old"), "{applied}");
    // A pause stays, and is not waited for.
    folder.expect("function pause new", 0, &[]);
    folder.produce("in", ORDERS);
    folder
        .declare(&format!("{}\non_error = 'skip'", named("new")))
        .converge("apply");
    assert_eq!(folder.get("/v1/functions/new")["state"], "paused");
}

pub fn a_failing_change_fails_the_apply(folder: &Folder<'_>) {
    folder
        .declare("[topic.bad]")
        .with_filter()
        .converge("apply");
    folder.produce("bad", "k|not JSON\n");
    folder.declare("[topic.bad]\n[function.strict]\nsource = 'filter.wasm'\ninputs = ['bad']\noutputs = ['checked']");
    folder.expect("apply", 1, &["all changes are made", "strict"]);
    folder.expect("apply", 1, &["function/strict has failed"]);
}

pub fn readers_follow_a_changed_view(folder: &Folder<'_>) {
    let declare = |column: &str, limit: u32| {
        let sql = format!(
            "CREATE TABLE sales (buyer text, amount bigint);
             CREATE VIEW counted AS SELECT * FROM sales WHERE amount > {limit};
             CREATE MATERIALIZED VIEW sums AS SELECT buyer AS {column}, sum(amount) AS amount FROM counted GROUP BY buyer;
             CREATE MATERIALIZED VIEW top AS SELECT max({column}) AS last, sum(amount) AS amount FROM sums;"
        );
        folder.write("sql/sales.sql", sql)
    };
    let rule = "[rule.sums]\ninput.topic = 'sums'\npattern.amount = [7]\ntarget.topic = 'sevens'";
    declare("buyer", 0).declare(rule).converge("apply");
    folder.rows("INSERT INTO sales VALUES ('ada', 7), ('bob', 2)");
    declare("buyer", 5).expect("diff", 0, &["~ view/counted", "? view/sums"]);
    folder.expect("apply", 1, &["! loss: rule/sums: old rows of topic/sums"]);
    folder.converge("apply --accept-loss view/sums");
    assert_eq!(folder.rows("SELECT * FROM top"), ["ada,7"]);
    let plan = declare("customer", 5).expect(
        "apply",
        1,
        &["- rule/sums", "+ rule/sums", "nothing was changed"],
    );
    let losses = plan
        .split_once("--accept-loss ")
        .unwrap()
        .1
        .lines()
        .next()
        .unwrap();
    folder.converge(&format!("apply --accept-loss {losses},view/top"));
    assert_eq!(folder.rows("SELECT * FROM top"), ["ada,7"]);
    assert_eq!(folder.rows("SELECT customer FROM sums"), ["ada"]);
}

pub fn all_problems_precede_the_first_change(folder: &Folder<'_>) {
    let good = "[topic.good]\n";
    let tables = "[topic.typo]\npartitons = 2\n[topic.variable]\npartitions = '${var:count}'\n\
                  [topic.value]\nconfigs.'retention.ms' = 'long'\n\
                  [webhook.inline]\nbus = 'b'\nsignature = 'github'\nsecret = 'hunter2'\n[bus.b]";
    let sql = "CREATE VIEW egg AS SELECT * FROM hen;\nCREATE VIEW hen AS SELECT * FROM egg;\n\n\
               CREATE STREAM broken AS SELEC 1;\nINSERT INTO good VALUES (1);";
    folder
        .declare(&format!("{good}{tables}"))
        .write("sql/a.sql", sql);
    let expected = [
        "has 7 problems",
        "project.toml:4: unknown key topic.typo.partitons: did you mean \"partitions\"?",
        "project.toml:5: the variable \"count\" is not set",
        "project.toml:7: topic/value: ",
        "project.toml:9: webhook/inline: secret is a secret in plain text",
        "view/egg -> view/hen -> view/egg",
        "sql/a.sql:4: ",
        "sql/a.sql:5: a project has only CREATE",
    ];
    folder.expect("apply", 1, &expected);
    let sql =
        "CREATE VIEW v AS SELECT * FROM god;\nCREATE VIEW w AS SELECT nothing FROM system.queries";
    folder.declare(good).write("sql/a.sql", sql);
    folder.expect(
        "apply",
        1,
        &[
            "has 2 problems",
            "did you mean \"topic/good\"?",
            "sql/a.sql:2: view/w: ",
        ],
    );
    folder.root().expect(404, "GET /v1/topics/good");
    assert_eq!(folder.document(), Value::Null);
}
