//! The conformance test of kinds: one sample of each must work with every feature that reads the
//! graph of objects.

use super::Folder;
use crate::listeners::http::{Curl, USERS};
use crate::views::shop::TIMEOUT;
use millstream_e2e::{Node, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const TABLES: &str = r#"
[topic.orders]
partitions = 1
[topic.reminders]
configs = { "lake.enable" = true }
[bus.clock]
[function.filter]
source = "filter.wasm"
inputs = ["orders"]
outputs = ["large"]
on_error = "dead-letter"
dead_letter_topic = "unfiltered"
[connector.numbers]
type = "generator"
topics = ["queue.jobs"]
on_error = "dead-letter"
settings = { count = 3, fields = { n = { type = "sequence" } } }
[connection.crm]
authorization.api_key = { header = "x-key", value = "${env:MILLSTREAM_SECRET_KEY}" }
[destination.crm]
url = "https://crm.invalid"
method = "POST"
connection = "crm"
[rule.copy]
input = { topic = "orders" }
pattern = { kind = ["buy"] }
target.queue = "jobs"
[schedule.tick]
bus = "clock"
expression = "rate(1 hour)"
[webhook.hook]
bus = "clock"
signature = "none"
[alert.none]
sql = "SELECT amount FROM plain LIMIT 0"
[delay.reminders]
[queue.jobs]
visibility_seconds = 300
[queue.jobs-dead]
[queue.invoices]
topic = "orders"
visibility_seconds = 0
dead_letter_queue = "jobs-dead"
max_receives = 1
"#;
const STATEMENTS: &str = "
CREATE STREAM amounts WITH (on_error = 'dead-letter') AS SELECT amount FROM orders;
CREATE VIEW plain AS SELECT amount FROM amounts;
CREATE MATERIALIZED VIEW total AS SELECT sum(amount) AS total FROM plain;
CREATE FUNCTION screen(event json) RETURNS json AS 'filter';
";
/// Each sample with its inputs, outputs, dead-letter topics, own topics and used objects.
const FOOTPRINTS: &str = "\
alert/none: plain|bus.system.none|||
bus/clock: |||bus.clock|
bus/system.none: |||bus.system.none|
connection/crm: ||||
connector/numbers: |queue.jobs|numbers-dead-letters||
delay/reminders: reminders.delayed|reminders|reminders.delayed.dead-letters|reminders.delayed|topic/reminders
destination/crm: ||||connection/crm
function/filter: orders|large|unfiltered||
lake/reminders: reminders||||
queue/invoices: orders||queue.jobs-dead|queue.invoices.returned|queue/jobs-dead
queue/jobs: queue.jobs|||queue.jobs queue.jobs.delayed queue.jobs.delayed.dead-letters|
queue/jobs-dead: queue.jobs-dead|||queue.jobs-dead queue.jobs-dead.delayed queue.jobs-dead.delayed.dead-letters|
rule/copy: orders|queue.jobs|rules.orders.dead-letters||queue/jobs
schedule/tick: |bus.clock|||bus/clock
sql-function/screen: ||||function/filter
stream/amounts: orders|amounts|amounts-dead-letters||
view/plain: amounts||||
view/total: amounts|total||total|view/plain
webhook/hook: |bus.clock|||bus/clock";
const FIELDS: [&str; 5] = ["inputs", "outputs", "dead_letters", "owned", "uses"];
const ORDER: &str = r#"{"id":1,"user":"ada","kind":"buy","amount":700.0}"#;
/// A timestamp of the year 2001.
const LONG_AGO_MS: u64 = 1_000_000_000_000;

#[test]
fn a_sample_of_every_kind_conforms() {
    let buckets = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [node, other] = buckets.each_ref().map(|bucket| {
        let url = format!("tier.url=file://{}", bucket.path().display());
        let variables = ["env", "MILLSTREAM_SECRET_KEY=key-of-the-node"];
        let settings = [USERS, &url, "log.retention.ms=-1"];
        Node::start_with_runner(|_| variables.map(str::to_owned).to_vec(), &settings)
    });
    let folder = Folder::new(&node, "all");
    folder.with_filter().declare(TABLES);
    folder.write("sql/all.sql", STATEMENTS);
    folder.write("schemas/orders-value.json", super::ORDER);
    folder.converge("apply");
    has_all_samples(&folder);
    dead_letters_are_problems(&folder);
    samples_stay_in_their_footprints(&folder);
    samples_answer_their_verbs(&folder);

    // This creates the queue's delay, which is no object of a project.
    folder.expect("queue send jobs later --delay 10m", 0, &[]);
    let copy = Folder::new(&other, "all");
    folder.expect(&format!("export {}", copy.path.display()), 0, &[]);
    let before = series(&copy);
    copy.converge("apply");
    has_all_samples(&copy);
    assert_eq!(copy.get("/v1/queues/jobs")["visibility_seconds"], 300);
    use_samples(&copy);
    samples_are_deleted(&copy);
    series_end_with_their_samples(&copy, &before);
    backlogs_are_measured(&folder);
}

/// Returns the series of `/metrics` that name a topic or an object that a user can delete.
fn series(folder: &Folder<'_>) -> BTreeSet<String> {
    let text = folder.root().expect(200, "GET /metrics");
    let all = text
        .lines()
        .filter_map(|line| Some(line.rsplit_once(' ')?.0));
    let labels = ["topic=", "name=", "bus=", "queue=", "group=", "subject="];
    let named = all.filter(|one| labels.iter().any(|label| one.contains(label)));
    let is_internal = |one: &str| one.contains("\"__") || one.contains("system.none\"");
    named
        .filter(|one| !is_internal(one))
        .map(str::to_owned)
        .collect()
}

fn use_samples(folder: &Folder<'_>) {
    write(folder, "orders", &json!([{"value": ORDER}]));
    folder.write(
        "event.json",
        r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"}"#,
    );
    let event = folder.path.join("event.json");
    folder.expect(&format!("bus put clock {}", event.display()), 0, &[]);
    folder.expect("wait", 0, &[]);
    let all = Vec::from_iter(series(folder)).join("\n");
    for part in [
        "guest_cpu_ms_total{name=\"filter",
        "bus=\"clock",
        "kind=\"rule",
    ] {
        assert!(all.contains(part), "{part}: {all}");
    }
}

/// A project leaves the topics that its deployments have created, so those are deleted here.
fn series_end_with_their_samples(folder: &Folder<'_>, before: &BTreeSet<String>) {
    for topic in folder.get("/v1/topics").as_array().unwrap() {
        let name = topic["name"].as_str().unwrap();
        if topic["internal"] != true && name != "bus.system.none" {
            folder
                .root()
                .expect(204, &format!("DELETE /v1/topics/{name}"));
        }
    }
    eventually("no series of a sample is left", TIMEOUT, || {
        let mut left = &series(folder) - before;
        // If the topic had an Iceberg table by then, that outlives it, and so does its problem.
        left.retain(|one| !one.contains(r#"kind="lake_table",subject="table "#));
        println!("left: {left:?}");
        left.is_empty().then_some(())
    });
}

fn has_all_samples(folder: &Folder<'_>) {
    let all = objects(folder);
    let line = |one: &Value| {
        let lists = FIELDS.map(|field| texts(&one[field]).join(" "));
        format!("{}: {}", id(one), lists.join("|"))
    };
    assert_eq!(Vec::from_iter(all.iter().map(line)).join("\n"), FOOTPRINTS);
    for kind in folder.get("/v1/objects")["kinds"].as_array().unwrap() {
        assert!(all.iter().any(|one| is_of(kind, one)), "no sample: {kind}");
    }
    let others = "SELECT kind, name FROM system.objects WHERE project IS DISTINCT FROM 'all'";
    assert_eq!(folder.rows(others), ["bus,system.none", "lake,reminders"]);
    let authors = "SELECT DISTINCT author FROM system.objects WHERE kind IN ('queue', 'rule')";
    assert_eq!(folder.rows(authors), ["root"]);
}

fn dead_letters_are_problems(folder: &Folder<'_>) {
    write(folder, "orders", &json!([{"value": ORDER}, {"value": "{"}]));
    let bad_time = json!([{"value": "x", "headers": {"millstream.deliver.at": "never"}}]);
    write(folder, "reminders.delayed", &bad_time);
    // A generator has no bad records.
    write(folder, "numbers-dead-letters", &json!([{"value": "x"}]));
    for _ in 0..2 {
        folder.expect("queue receive invoices -n 10", 0, &[]);
    }
    folder.expect("wait", 0, &[]);
    let mut expected = [
        "queue jobs-dead has 2 dead letters",
        "topic amounts-dead-letters has 1 dead letter",
        "topic numbers-dead-letters has 1 dead letter",
        "topic reminders.delayed.dead-letters has 1 dead letter",
        "topic rules.orders.dead-letters has 1 dead letter",
        "topic unfiltered has 1 dead letter",
    ]
    .to_vec();
    let query = "SELECT message FROM system.problems WHERE kind = 'dead_letters' ORDER BY 1";
    until_rows(folder, query, &expected);
    for one in objects(folder) {
        let has_problem = one["health"]["problems"][0]["kind"] == "dead_letters";
        assert_eq!(has_problem, one["dead_letters"] != json!([]), "{one}");
    }
    folder.expect("queue purge jobs-dead --yes", 0, &[]);
    folder.expect("topic resend unfiltered --all --to large", 0, &[]);
    expected.retain(|text| !text.contains("jobs-dead") && !text.contains("unfiltered"));
    until_rows(folder, query, &expected);
}

fn samples_stay_in_their_footprints(folder: &Folder<'_>) {
    let mut named = BTreeSet::new();
    for one in objects(folder) {
        named.extend(FIELDS.iter().flat_map(|field| texts(&one[*field])));
        if let (Some(path), true) = (one["path"].as_str(), one["has_tasks"] == true) {
            let status = folder.get(path)["status"].take();
            assert_eq!(
                status["inputs"],
                if one["kind"] == "alert" {
                    json!([])
                } else {
                    one["inputs"].clone()
                },
                "{one}"
            );
            assert_eq!(status["outputs"], one["outputs"], "{one}");
            assert_eq!(status["dead_letter_topic"], one["dead_letters"][0], "{one}");
        }
    }
    for topic in folder.rows("SELECT name FROM system.topics WHERE NOT internal") {
        assert!(named.contains(&topic), "no footprint has {topic}");
    }
}

/// `apply` has created the samples, and will delete them.
fn samples_answer_their_verbs(folder: &Folder<'_>) {
    let all = objects(folder);
    for kind in folder.get("/v1/objects")["kinds"].as_array().unwrap() {
        let sample = all.iter().find(|one| is_of(kind, one)).unwrap();
        let path = sample["path"].as_str().unwrap_or_default();
        for verb in texts(&kind["verbs"]) {
            let (expected, request) = match verb.as_str() {
                "create" | "delete" => continue,
                "list" => ("", format!("GET {}", kind["path"].as_str().unwrap())),
                "describe" => ("", format!("GET {path}")),
                "logs" => ("", format!("GET {path}/logs")),
                "rollback" => ("generation", format!("POST {path}/{verb} {{}}")),
                "snapshot" | "accept" => ("generator", format!("POST {path}/{verb} {{}}")),
                _ => (
                    "",
                    format!(
                        r#"POST {path}/{verb} {{"to": "earliest", "accept_duplicates": true}}"#
                    ),
                ),
            };
            let (status, body) = folder.root().send(&request);
            let fits = (status == 200) == expected.is_empty() && body.contains(expected);
            assert!(fits, "{request}: {status} {body}");
        }
    }
    folder.expect("wait", 0, &[]);
}

fn samples_are_deleted(folder: &Folder<'_>) {
    std::fs::remove_dir_all(folder.path.join("sql")).unwrap();
    std::fs::remove_dir_all(folder.path.join("schemas")).unwrap();
    folder.declare("");
    folder.expect("apply --prune", 1, &["queue/jobs", "its messages"]);
    let members = texts(&folder.document()["members"]).join(" --accept-loss ");
    folder.expect(&format!("apply --prune --accept-loss {members}"), 0, &[]);
    until_rows(
        folder,
        "SELECT name FROM system.objects WHERE kind <> 'bus'",
        &[],
    );
}

fn backlogs_are_measured(folder: &Folder<'_>) {
    for one in objects(folder) {
        if let (Some(path), true) = (one["path"].as_str(), one["has_tasks"] == true) {
            folder
                .root()
                .expect(200, &format!("POST {path}/pause {{}}"));
        }
    }
    let running = "SELECT kind FROM system.objects WHERE state <> 'paused'";
    until_rows(folder, running, &["lake"]);
    for topic in ["orders", "amounts", "reminders.delayed"] {
        write(
            folder,
            topic,
            &json!([{"value": ORDER, "timestamp": LONG_AGO_MS}]),
        );
    }
    let query = "SELECT kind, backlog, oldest_seconds > 86400, array_has(problems, 'old_backlog') \
        FROM system.objects WHERE backlog > 0 AND name NOT LIKE '%jobs' ORDER BY 1";
    // A pause on purpose is no problem, and a delay's topic has the times of the appends.
    let expected = [
        "delay,1,false,false",
        "function,1,true,false",
        "queue,1,true,true",
        "rule,1,true,false",
        "stream,1,true,false",
        "view,1,true,false",
    ];
    until_rows(folder, query, &expected);
}

#[test]
fn problems_last_as_long_as_their_cause() {
    let node = Node::start(&[USERS, "log.retention.ms=-1"]);
    let folder = Folder::new(&node, "states");
    folder.declare("[topic.old]\npartitions = 1\n[queue.jobs]\n[queue.reader]\ntopic = 'old'");
    folder.write("schemas/old-value.json", super::ORDER);
    let sql = "CREATE TABLE parts (id int PRIMARY KEY, n int);
        CREATE MATERIALIZED VIEW shares AS SELECT id, 100 / n AS share FROM parts;
        CREATE STREAM strict AS SELECT amount FROM old";
    folder.write("sql/all.sql", sql).converge("apply");
    let record = json!({"value": "{", "timestamp": LONG_AGO_MS});
    write(&folder, "old", &json!(vec![record; 1_000]));
    folder.expect(
        "group reset dead --create --topic old --to earliest -y",
        0,
        &[],
    );
    folder.rows("INSERT INTO parts VALUES (1, 0)");
    folder.expect("queue send jobs lost", 0, &[]);
    folder.expect("topic alter queue.jobs --config retention.ms=1", 0, &[]);
    let query = "SELECT id FROM system.problems WHERE kind <> 'disk_almost_full' ORDER BY 1";
    let expected = [
        "group dead: old_backlog",
        "queue jobs: messages_expired",
        "queue reader: old_backlog",
        "stream shares: failed_rows",
        "stream strict: deployment_blocked",
        "stream strict: old_backlog",
    ];
    until_rows(&folder, query, &expected);
    let metrics = folder.root().expect(200, "GET /metrics");
    for line in [
        r#"millstream_object_backlog_records{kind="queue",name="reader"} 1000"#,
        r#"millstream_object_backlog_age_seconds{kind="queue",name="jobs"} 0"#,
        r#"millstream_queue_expired_total{queue="jobs"} 1"#,
        r#"millstream_problems{severity="warning",kind="old_backlog",subject="group dead"} 1"#,
    ] {
        assert!(metrics.lines().any(|one| one == line), "{line}");
    }
    others_see_only_their_own(&folder);
    folder.expect("group reset dead --topic old --to latest -y", 0, &[]);
    folder.expect("stream reset strict --to latest", 0, &[]);
    folder.expect("queue purge reader --yes", 0, &[]);
    folder.rows("DELETE FROM parts WHERE id = 1");
    folder.root().expect(204, "DELETE /v1/queues/jobs");
    folder.root().expect(404, "DELETE /v1/queues/jobs");
    until_rows(&folder, query, &[]);
    old_dead_letters_are_one_problem(&folder, query);
    only_the_steps_of_a_cycle_get_a_warning(&folder);
    let tables = "[topic.typed]\n[rule.untyped]\ninput.topic = 'typed'\n\
        pattern.amount = [1]\ntarget.topic = 'untyped'";
    Folder::new(folder.node, "untyped")
        .declare(tables)
        .write("schemas/typed-value.json", super::ORDER)
        .expect("apply", 0, &["warning: rule/untyped", "same_schema"]);
    changes_of_queues_are_checked_first(&Folder::new(&node, "queues"));
    folder.expect("destination create chat http://127.0.0.1:1/", 0, &[]);
    folder.expect("alert create health --destination chat", 0, &[]);
    folder.expect("alert list", 0, &["  chat"]);
}

fn old_dead_letters_are_one_problem(folder: &Folder<'_>, query: &str) {
    folder.expect("queue create failed", 0, &[]);
    let times = "--config retention.ms=-1 --config message.timestamp.type=CreateTime";
    folder.expect(&format!("topic alter queue.failed {times}"), 0, &[]);
    let records = json!([{"value": "job", "timestamp": LONG_AGO_MS}]);
    write(folder, "queue.failed", &records);
    until_rows(folder, query, &["queue failed: old_backlog"]);
    let create = "queue create work --dead-letter-queue failed --max-receives 1";
    folder.expect(create, 0, &[]);
    until_rows(folder, query, &["queue failed: dead_letters"]);
    folder.expect("queue list", 0, &["DLQ_SIZE"]);
    folder.expect("queue purge failed --yes", 0, &[]);
}

fn changes_of_queues_are_checked_first(folder: &Folder<'_>) {
    folder
        .declare("[queue.q]\ndelay_seconds = 5")
        .converge("apply");
    folder.declare("[queue.q]").converge("apply");
    folder.expect("queue send q kept", 0, &[]);
    folder.expect("topic create queue.taken", 0, &[]);
    for (more, words) in [
        ("topic = 'none'", "reads topic/none"),
        ("dead_letter_queue = 'none'", "reads queue/none"),
        ("topic = 'old'", "its messages"),
        ("retention_seconds = 60", "older than 60 s"),
        ("max_receives = 1", "needs a dead_letter_queue"),
        ("[queue.taken]", "choose another name, or delete the topic"),
    ] {
        folder.declare(&format!("[queue.q]\n{more}"));
        folder.expect("apply", 1, &[words]);
    }
    assert_eq!(folder.get("/v1/queues/q")["waiting"], 1);
    folder.declare("[queue.q]\ntopic = 'old'");
    folder.converge("apply --accept-loss queue/q");
    assert_eq!(folder.get("/v1/queues/q")["waiting"], 1_000);
}

fn others_see_only_their_own(folder: &Folder<'_>) {
    let acls = ["queue.jobs", "parts"].map(|name| json!({"principal": "User:ann", "permission": "allow", "operation": "read", "resource_type": "topic", "pattern_type": "literal", "host": "*", "name": name}));
    let (status, body) = folder
        .root()
        .send(&format!("POST /v1/acls {}", json!(acls)));
    assert!(status < 300, "{body}");
    folder.root().create_user("ann", "none");
    let ann = Curl::user(folder.node, "ann");
    let all = ann.json(200, "GET /v1/objects")["objects"].take();
    let rows = all.as_array().unwrap().iter();
    let rows = rows.map(|one| json!([one["kind"], one["name"], one["inputs"]]));
    let expected = json!([["queue", "jobs", ["queue.jobs"]], ["view", null, ["parts"]]]);
    assert_eq!(Value::from_iter(rows), expected);
    let problems = ann.expect(200, "GET /v1/cluster/problems");
    assert!(!format!("{all}{problems}").contains("shares"));
    let query = json!({"query": "SELECT subject FROM system.problems UNION ALL SELECT kind || ' ' || name FROM system.objects", "format": "csv"});
    let rows = ann.expect(200, &format!("POST /v1/sql {query}"));
    assert_eq!(Vec::from_iter(rows.lines().skip(1)), ["queue jobs"; 2]);
}

fn only_the_steps_of_a_cycle_get_a_warning(folder: &Folder<'_>) {
    let rules = [["f", "a", "b"], ["g", "b", "a"], ["before", "x", "a"]];
    for [_, input, _] in rules {
        folder.expect(&format!("topic create {input}"), 0, &[]);
    }
    for [name, input, output] in rules {
        let rule = json!({"name": name, "spec": {"input": {"topic": input}, "pattern": {"a": [1]}, "target": {"topic": output}}});
        folder.root().expect(201, &format!("POST /v1/rules {rule}"));
    }
    let warning = folder.get("/v1/rules/f")["warning"].take();
    let path = r#"(rule "f" -> topic "b" -> rule "g" -> topic "a")"#;
    assert!(warning.as_str().unwrap().contains(path), "{warning}");
    assert_eq!(folder.get("/v1/rules/before")["warning"], Value::Null);
}

fn objects(folder: &Folder<'_>) -> Vec<Value> {
    serde_json::from_value(folder.get("/v1/objects")["objects"].take()).unwrap()
}

/// Plain and materialized views have the same noun.
fn is_of(kind: &Value, object: &Value) -> bool {
    object["kind"] == kind["kind"] && object["has_progress"] == kind["has_progress"]
}

fn id(object: &Value) -> String {
    texts(&json!([object["kind"], object["name"]])).join("/")
}

fn texts(list: &Value) -> Vec<String> {
    serde_json::from_value(list.clone()).unwrap()
}

pub(super) fn write(folder: &Folder<'_>, topic: &str, records: &Value) {
    let body = json!({"records": records});
    let request = format!("POST /v1/topics/{topic}/records {body}");
    folder.root().expect(200, &request);
}

/// The node reuses a measurement for a short time.
pub(super) fn until_rows(folder: &Folder<'_>, query: &str, expected: &[&str]) {
    let mut last = None;
    eventually(&format!("{query} gives {expected:?}"), TIMEOUT, || {
        let rows = folder.rows(query);
        if last.replace(rows.clone()).as_ref() != Some(&rows) {
            eprintln!("{rows:?}");
        }
        (rows == expected).then_some(())
    });
}
