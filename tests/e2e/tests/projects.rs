//! `millstream apply`, `diff` and `export` against real nodes.

mod dead_letters;
mod effects;
mod environments;
mod generated;
mod interruptions;
mod kinds;
mod lake;
mod preview;
mod readers;
mod refusals;
mod renames;
mod retention;
mod shards;
mod step_tables;
mod traps;

use crate::bad_input::harness::assert_contains;
use crate::listeners::http::{Curl, USERS};
use millstream_e2e::{Node, binary};
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// A function that keeps the events whose amount is 500 or more.
const FILTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../guests/filter/filter.wasm");
const ORDER: &str = r#"{"type": "object", "properties": {"user": {"type": "string"}, "amount": {"type": "number"}}}"#;
const ORDERS: &str = r#"a|{"id":1,"user":"ada","kind":"buy","amount":700.0}
b|{"id":2,"user":"bob","kind":"buy","amount":5.0}
"#;
/// The variable that an export puts in place of the password of the connection `by-hand`.
const EXPORTED: &str = "MILLSTREAM_SECRET_CONNECTION_BY_HAND_AUTHORIZATION_BASIC_PASSWORD";

const EVERY_TABLE: &str = r#"
[topic.orders]
partitions = 2
configs = { "retention.ms" = 604800000 }
[bus.clock]
[function.filter]
source = "filter.wasm"
inputs = ["orders"]
outputs = ["large"]
[connector.numbers]
type = "generator"
topics = ["numbers"]
settings = { count = 3, fields = { n = { type = "sequence" } } }
[connection.crm]
authorization.api_key = { header = "x-key", value = "${env:MILLSTREAM_SECRET_KEY}" }
[destination.crm]
url = "https://crm.invalid"
method = "POST"
connection = "crm"
[rule.crm]
input = { bus = "clock" }
pattern = { type = ["never"] }
target.destination = { name = "crm" }
[schedule.tick]
bus = "clock"
expression = "rate(1 hour)"
[webhook.github]
bus = "clock"
signature = "github"
secret = "${env:MILLSTREAM_SECRET_KEY}"
[alert.none]
sql = "SELECT id FROM stock WHERE id < 0"
[[acl]]
principal = "User:ann"
permission = "allow"
operation = "read"
resource_type = "topic"
name = "orders"
"#;
const EVERY_STATEMENT: &str = "
CREATE MATERIALIZED VIEW revenue AS SELECT buyer, count(*) AS orders FROM plain GROUP BY buyer;
CREATE VIEW plain AS SELECT * FROM buyers; -- it's a comment
CREATE STREAM buyers AS SELECT \"user\" AS buyer FROM large;
CREATE FUNCTION screen(event json) RETURNS json AS 'filter';
CREATE TABLE stock (id bigint PRIMARY KEY, name text);
";
const RULE_WITH_NULL: &str = r#"{"rule": {"empty": {"input": {"topic": "orders"},
    "pattern": {"user": [null]}, "target": {"topic": "empty"}}}}"#;

/// The folder of a project, with the node that its commands call.
struct Folder<'a> {
    node: &'a Node,
    name: &'a str,
    path: PathBuf,
}

impl<'a> Folder<'a> {
    fn new(node: &'a Node, name: &'a str) -> Self {
        let path = node.folder().join(name);
        Self { node, name, path }
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) -> &Self {
        let path = self.path.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
        self
    }

    /// Writes `project.toml`, whose tables begin in line 2.
    fn declare(&self, tables: &str) -> &Self {
        self.write("project.toml", format!("name = {:?}\n{tables}", self.name))
    }

    fn with_filter(&self) -> &Self {
        self.write("filter.wasm", std::fs::read(FILTER).unwrap())
    }

    /// Returns the command for a line without quotes. Programs in the folder `bin` come first.
    fn command(&self, line: &str) -> Command {
        let programs = self.path.join("bin");
        let mut command = Command::new(binary());
        command
            .args(line.split(' '))
            .current_dir(&self.path)
            .env(
                "PATH",
                format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()),
            )
            .env("MILLSTREAM_HTTP", &self.node.http)
            .env("MILLSTREAM_USER", "root")
            .env("MILLSTREAM_PASSWORD", "root-password");
        command
    }

    /// Runs a command, checks its exit code and parts of its output, and returns all of the output.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(
            output.status.code(),
            Some(code),
            "{}: {line}\n{text}",
            self.name
        );
        assert_contains(&text, parts);
        text
    }

    /// Runs an apply, after which nothing may differ.
    #[track_caller]
    fn converge(&self, line: &str) -> String {
        let text = self.expect(line, 0, &[]);
        self.expect("diff --prune --exit-code", 0, &["no changes"]);
        text
    }

    fn root(&self) -> Curl {
        Curl::user(self.node, "root")
    }

    fn get(&self, path: &str) -> Value {
        self.root().json(200, &format!("GET {path}"))
    }

    /// Returns the cluster's document of the project, or null.
    fn document(&self) -> Value {
        let all = self.get("/v1/projects");
        let found = all
            .as_array()
            .unwrap()
            .iter()
            .find(|one| one["name"] == self.name);
        found.cloned().unwrap_or_default()
    }

    fn rows(&self, sql: &str) -> Vec<String> {
        let query = serde_json::json!({"query": sql, "format": "csv"});
        let text = self.root().expect(200, &format!("POST /v1/sql {query}"));
        text.lines().skip(1).map(str::to_owned).collect()
    }

    fn produce(&self, topic: &str, lines: &str) {
        let path = self.node.folder().join(format!("{topic}.txt"));
        std::fs::write(&path, lines).unwrap();
        let mut command = self.command(&format!("topic produce {topic} -K |"));
        let output = command
            .stdin(std::fs::File::open(path).unwrap())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

fn start_node() -> Node {
    let variables = [
        "env",
        "MILLSTREAM_SECRET_KEY=key-of-the-node",
        &format!("{EXPORTED}=hunter2"),
    ];
    Node::start_with_runner(|_| variables.map(str::to_owned).to_vec(), &[USERS])
}

fn generations(folder: &Folder<'_>) -> Vec<String> {
    let kinds = [
        "projects",
        "functions",
        "streams",
        "connectors",
        "rules",
        "schedules",
        "alerts",
    ];
    let lists = kinds.map(|kind| folder.get(&format!("/v1/{kind}")));
    let rows = lists.iter().flat_map(|list| list.as_array().unwrap());
    rows.map(|row| format!("{} {}", row["name"], row["generation"]))
        .collect()
}

#[test]
fn every_kind_is_applied_once_and_exported_to_another_cluster() {
    let node = start_node();
    let shop = Folder::new(&node, "shop");
    shop.declare(EVERY_TABLE)
        .with_filter()
        .write("sql/all.sql", EVERY_STATEMENT)
        .write("specs/null.json", RULE_WITH_NULL)
        .write("schemas/large-value.json", ORDER);
    shop.expect(
        "diff --exit-code",
        3,
        &["+ function/filter", "? view/revenue", "19 changes"],
    );
    assert_eq!(generations(&shop), [""; 0]);
    shop.converge("apply");
    shop.produce("orders", ORDERS);
    shop.expect("wait view/revenue", 0, &[]);
    assert_eq!(shop.rows("SELECT * FROM revenue"), ["ada,1"]);
    let before = generations(&shop);
    shop.expect("apply --prune", 0, &["shop: no changes"]);
    assert_eq!(generations(&shop), before);

    let by_hand = r#"{"name": "by-hand", "spec": {"authorization": {"basic": {"username": "ann", "password": "hunter2"}}}}"#;
    shop.root()
        .expect(201, &format!("POST /v1/connections {by_hand}"));
    let other = start_node();
    let copy = Folder::new(&other, "copy");
    shop.expect(&format!("export {}", copy.path.display()), 0, &[EXPORTED]);
    let manifest = std::fs::read_to_string(copy.path.join("project.toml")).unwrap();
    assert!(!manifest.contains("hunter2"), "{manifest}");
    let only_secrets = format!("diff --adopt -C {}", copy.path.display());
    shop.expect(&only_secrets, 0, &["~ connection/by-hand", "\n1 change\n"]);
    copy.converge("apply");
    for path in ["/v1/acls", "/subjects"] {
        assert_eq!(copy.get(path), shop.get(path), "{path}");
    }
    assert_eq!(
        copy.get("/v1/export")["objects"],
        shop.get("/v1/export")["objects"]
    );
    assert_eq!(
        copy.get("/v1/topics/orders")["configs"]["retention.ms"],
        "604800000"
    );

    shop.expect("export ../members --only shop", 0, &[]);
    shop.expect("diff --prune --exit-code -C ../members", 0, &[]);
    std::fs::remove_dir_all(&shop.path).unwrap();
    let plan = shop.declare("").expect("diff --prune", 0, &["19 changes"]);
    let losses = plan
        .split_once("--accept-loss ")
        .unwrap()
        .1
        .lines()
        .next()
        .unwrap();
    shop.converge(&format!("apply --prune --accept-loss {losses}"));
    assert_eq!(generations(&shop), [""; 0]);
    assert_eq!(shop.get("/v1/acls"), serde_json::json!([]));
}

#[test]
fn an_index_is_applied_changed_exported_and_pruned() {
    const TABLES: &str = "CREATE TABLE stock (id bigint PRIMARY KEY, name text, n int);
        CREATE MATERIALIZED VIEW names AS SELECT name, sum(n) AS n FROM stock GROUP BY name;";
    let node = start_node();
    let shop = Folder::new(&node, "shop");
    let indexes = |folder: &Folder<'_>| {
        let exported = folder.get("/v1/export");
        let all = exported["objects"].as_array().unwrap().iter();
        let indexes = all.filter(|one| one["kind"] == "index");
        let mut statements =
            Vec::from_iter(indexes.map(|one| one["spec"].as_str().unwrap().to_owned()));
        statements.sort();
        statements.join("; ").replace('"', "")
    };
    shop.declare("").write("sql/tables.sql", TABLES);
    for columns in ["name", "n DESC, name"] {
        let statements = format!(
            "CREATE INDEX by_name ON stock ({columns}); CREATE INDEX largest ON names (n DESC)"
        );
        shop.write("sql/indexes.sql", &statements);
        shop.expect("diff --exit-code", 3, &["index/by_name"]);
        shop.converge("apply");
        assert_eq!(indexes(&shop), statements);
    }

    let other = start_node();
    let copy = Folder::new(&other, "copy");
    shop.expect(&format!("export {}", copy.path.display()), 0, &[]);
    copy.converge("apply");
    assert_eq!(indexes(&copy), indexes(&shop));

    shop.write("sql/indexes.sql", "CREATE INDEX ON stock (lower(name))");
    shop.expect("apply", 1, &["no query could use it"]);
    shop.write("sql/indexes.sql", "").converge("apply --prune");
    assert_eq!(indexes(&shop), "");
}

/// The scenarios share a node, and have their own names.
#[test]
fn traps_and_bad_input_are_handled() {
    let node = start_node();
    traps::only_own_options_of_a_topic_count(&Folder::new(&node, "options"));
    traps::known_sources_are_not_built_again(&Folder::new(&node, "builds"));
    traps::schemas_are_compared_by_meaning(&Folder::new(&node, "schemas"));
    traps::no_secret_is_shown(&Folder::new(&node, "secrets"));
    traps::projects_keep_apart(&Folder::new(&node, "one"), &Folder::new(&node, "two"));
    traps::a_rename_is_a_loss(&Folder::new(&node, "rename"));
    traps::a_failing_change_fails_the_apply(&Folder::new(&node, "failing"));
    traps::readers_follow_a_changed_view(&Folder::new(&node, "readers"));
    traps::all_problems_precede_the_first_change(&Folder::new(&node, "problems"));
    interruptions::a_second_apply_is_refused(&Folder::new(&node, "second"));
    interruptions::ctrl_c_releases_the_lease(&Folder::new(&node, "ctrl-c"));
    interruptions::killed_applies_converge(&Folder::new(&node, "killed"), 3, false);
}

#[test]
#[ignore = "waits for a lease to end; `cargo xtask test --all` runs it"]
fn an_apply_that_is_killed_at_each_step_converges() {
    interruptions::killed_applies_converge(&Folder::new(&start_node(), "killed"), 1, true);
}

#[test]
#[ignore = "measures time; `cargo xtask test --all` runs it"]
fn diff_of_200_objects_is_fast() {
    let node = start_node();
    let folder = Folder::new(&node, "large");
    folder.declare("").with_filter();
    for n in 0..40 {
        let tables = format!(
            "[topic.t{n}]\n[function.f{n}]\nsource = 'filter.wasm'\ninputs = ['t{n}']\noutputs = ['f{n}']\n\
             [rule.r{n}]\ninput.topic = 't{n}'\npattern.user = ['ada']\ntarget.topic = 'r{n}'"
        );
        let view = format!(
            "CREATE MATERIALIZED VIEW v{n} AS SELECT count(*) AS n, sum(amount) AS amount FROM t{n}"
        );
        folder
            .write(&format!("specs/{n}.toml"), tables)
            .write(&format!("schemas/t{n}-value.json"), ORDER)
            .write(&format!("sql/{n}.sql"), view);
    }
    for (line, expected) in [
        ("diff", "200 changes"),
        ("apply", "200 changes"),
        ("diff", "no changes"),
    ] {
        let start = Instant::now();
        folder.expect(line, 0, &[expected]);
        let time = start.elapsed();
        println!("{line} with {expected}: {time:?}");
        // The aim is 5 s. The rest is for an unoptimized binary on a busy machine.
        assert!(line != "diff" || time < Duration::from_secs(30));
    }
}
