//! The node's side of `apply`: dry runs, the export and the leases of projects.

use crate::function_uses::GUEST;
use crate::listeners::http::{Curl, USERS};
use crate::views::shop::{Shop, TIMEOUT};
use millstream_e2e::{Node, eventually};
use serde_json::{Value, json};

/// Part of every secret in these tests.
const SECRET: &str = "hush";

struct Api<'a> {
    node: &'a Node,
    root: Curl,
}

impl Api<'_> {
    fn dry_run(&self, proposal: &Value) -> Value {
        let answer = self
            .root
            .expect(200, &format!("POST /v1/dry-run {proposal}"));
        assert!(!answer.contains(SECRET), "{proposal}: {answer}");
        serde_json::from_str(&answer).unwrap()
    }

    /// Checks a dry run. A text in `expected` must be part of its field, and other values equal.
    /// Errors, losses and blockers must be expected.
    #[track_caller]
    fn expect(&self, proposal: &Value, expected: &Value) -> Value {
        let change = self.dry_run(proposal);
        let mut all = json!({"error": null, "losses": [], "blockers": [], "recreate": false});
        let fields = all.as_object_mut().unwrap();
        fields.extend(expected.as_object().unwrap().clone());
        for (field, value) in fields.iter() {
            let fits = match value.as_str() {
                Some(text) => change[field].to_string().contains(text),
                None => change[field] == *value,
            };
            assert!(
                fits,
                "{proposal}\nexpected {field}: {value}\ngot {change:#}"
            );
        }
        change
    }

    fn store(&self, kind: &str, name: &str, spec: &Value) {
        let (path, mut body) = match kind {
            "bus" => ("buse", spec.clone()),
            "connector" => (kind, spec.clone()),
            _ => (kind, json!({"spec": spec, "replace": true})),
        };
        body["name"] = json!(name);
        self.root.expect(201, &format!("POST /v1/{path}s {body}"));
    }

    /// Checks a dry run of SQL, and runs its statements.
    #[track_caller]
    fn apply(&self, proposal: &Value, expected: &Value) {
        let change = self.expect(proposal, expected);
        for statement in change["statements"].as_array().unwrap() {
            let request = json!({"query": statement});
            self.root.expect(200, &format!("POST /v1/sql {request}"));
        }
        assert_eq!(self.dry_run(proposal)["action"], "none", "{proposal}");
    }

    /// Returns everything that a dry run might change by mistake.
    fn state(&self) -> Vec<Value> {
        let mut state = vec![
            self.root.json(200, "GET /v1/export"),
            self.root.json(200, "GET /subjects"),
        ];
        for path in ["topics", "functions", "connectors", "rules", "streams"] {
            let rows = self.root.json(200, &format!("GET /v1/{path}"));
            let rows = rows.as_array().unwrap().iter();
            let rows = rows.filter(|row| row["internal"] != true);
            state.extend(rows.map(|row| json!([row["name"], row["generation"]])));
        }
        state
    }
}

fn sql(statement: &str) -> Value {
    json!({"kind": "sql", "spec": statement})
}

fn deletion(kind: &str, name: &str) -> Value {
    json!({"kind": kind, "name": name})
}

#[test]
fn dry_runs_exports_and_leases_work_for_every_kind() {
    let node = Node::start(&[USERS]);
    let root = Curl::user(&node, "root");
    let api = Api { node: &node, root };
    for topic in ["raw", "big", "counts", "rules.bus.shop.dead-letters"] {
        node.ok(&["topic", "create", topic]);
    }
    node.ok(&["function", "deploy", "probe", GUEST]);
    let hash = api.root.json(200, "GET /v1/functions/probe")["spec"]["component"].take();
    let objects = objects(&hash);
    objects_are_created_and_then_unchanged(&api, &objects);
    wait_for_state(&api);
    let before = api.state();
    changes_show_their_fields_and_losses(&api, &objects);
    bad_objects_are_explained(&api, &hash);
    deletions_name_their_losses_and_users(&api);
    assert_eq!(api.state(), before);
    statements_are_compared_by_tokens(&api);
    copies_of_views_and_functions_count(&api);
    readers_block_or_follow(&api);
    the_export_has_no_secret(&api, &hash);
    leases_and_members_exclude_others(&api);
}

/// Returns an object of each kind, in the order of their creation.
fn objects(hash: &Value) -> Value {
    let http = json!({"url": "http://127.0.0.1:9/hush", "connection": "crm"});
    json!([
        ["bus", "shop", {"partitions": 2}],
        ["connection", "crm", {"authorization": {"api_key": {"header": "x-key", "value": "hush-1"}}, "parameters": {"query": {"k": "hush-2"}}}],
        ["destination", "crm", {"url": "http://127.0.0.1:9/hush", "method": "POST", "connection": "crm"}],
        ["webhook", "pay", {"bus": "shop", "signature": "github", "secret": "hush-3"}],
        ["function", "count", {"component": hash, "inputs": ["raw"], "outputs": ["counts"], "state": {}, "settings": {"mode": "count"}}],
        ["connector", "out", {"type": "http-sink", "topics": ["big"], "settings": {"url": "http://127.0.0.1:9/hush"}}],
        ["rule", "big", {"input": {"bus": "shop"}, "pattern": {"type": ["a"]}, "targets": [{"id": "t", "topic": "big"}, {"id": "h", "http": http}]}],
        ["schedule", "tick", {"bus": "shop", "expression": "rate(1 day)"}],
        ["alert", "low", {"sql": "SELECT _key FROM raw LIMIT 0", "to": "http://127.0.0.1:9/hush"}],
    ])
}

fn objects_are_created_and_then_unchanged(api: &Api, objects: &Value) {
    for object in objects.as_array().unwrap() {
        let [kind, name] = [0, 1].map(|index| object[index].as_str().unwrap());
        let proposal = json!({"kind": kind, "name": name, "spec": object[2]});
        api.expect(&deletion(kind, name), &json!({"action": "none"}));
        api.expect(&proposal, &json!({"action": "create", "missing": []}));
        api.store(kind, name, &object[2]);
        api.expect(&proposal, &json!({"action": "none", "fields": []}));
    }
}

fn wait_for_state(api: &Api) {
    let record = r#"POST /v1/topics/raw/records {"records": [{"key": "k", "value": {}}]}"#;
    api.root.expect(200, record);
    eventually("the function has a state", TIMEOUT, || {
        let (status, _) = api.root.send("GET /v1/functions/count/state?key=k");
        (status == 200).then_some(())
    });
}

fn changes_show_their_fields_and_losses(api: &Api, objects: &Value) {
    let field = |path: &str, old: &str, new: &str| json!([{"path": path, "old": old, "new": new}]);
    let url = "http://127.0.0.1:9/***";
    let generator = json!({"type": "generator", "topics": ["big"], "settings": {"fields": {"n": {"type": "sequence"}}}});
    let cases = json!([
        ["bus", "/partitions", 3, {"fields": [{"path": "partitions", "old": 2, "new": 3}]}],
        ["bus", "/partitions", 1, {"error": "can only be added"}],
        ["bus", "/partitions", null, {"action": "none"}],
        ["connection", "/authorization/api_key/value", "hush-new", {"fields": field("authorization.api_key.value", "***", "***"), "inline_secrets": ["authorization.api_key.value"]}],
        ["connection", "/authorization", "Bearer hush", {"error": "unknown variant"}],
        ["destination", "/url", "http://127.0.0.1:9/hush-new", {"fields": field("url", url, url), "inline_secrets": []}],
        ["destination", "/connection", "none", {"error": "does not exist", "may_resolve": true, "missing": ["connection/none"]}],
        ["webhook", "/secret", "hush-new", {"fields": field("secret", "***", "***"), "reads": ["topic/bus.shop"]}],
        ["webhook", "/secret", "${env:MILLSTREAM_SECRET_NONE}", {"error": "is not set", "may_resolve": false}],
        ["function", "/settings/mode", "dedup", {"fields": field("settings.mode", "count", "dedup"), "effects": ["keeps its state", "continues at its offsets; its earlier results stay"]}],
        ["function", "/state", {"key_by": "user"}, {"recreate": true, "losses": "the state of 1 keys"}],
        ["connector", "/settings/url", "http://127.0.0.1:9/hush-new", {"fields": field("settings.url", url, url)}],
        ["connector", "/settings/url", url, {"action": "none"}],
        ["connector", "", generator, {"recreate": true, "losses": ["its progress"]}],
        ["rule", "/targets/1/http/url", "http://127.0.0.1:9/hush-new", {"fields": field("targets.1.http.url", url, url), "reads": ["connection/crm", "topic/bus.shop"]}],
        ["rule", "/targets/1/id", "other", {"losses": "its target h"}],
        ["rule", "/input", {"topic": "raw"}, {"losses": "its progress in bus.shop"}],
        ["alert", "/to", "http://127.0.0.1:9/hush-new", {"fields": field("to", url, url)}],
        ["alert", "/sql", "SELECT _key FROM raw LIMIT 0", {"action": "none", "reads": ["topic/raw"], "effects": []}],
        ["alert", "/sql", "SELECT a FROM later", {"error": "later", "may_resolve": true, "missing": ["topic/later"]}],
        ["schedule", "/expression", "rate(2 days)", {"fields": field("expression", "rate(1 day)", "rate(2 days)"), "reads": ["topic/bus.shop"]}],
    ]);
    for case in cases.as_array().unwrap() {
        let mut all = objects.as_array().unwrap().iter();
        let object = all.find(|object| object[0] == case[0]).unwrap();
        let mut spec = object[2].clone();
        *spec.pointer_mut(case[1].as_str().unwrap()).unwrap() = case[2].clone();
        let mut expected = case[3].clone();
        let fields = expected.as_object_mut().unwrap();
        fields.entry("action").or_insert(json!("update"));
        let proposal = json!({"kind": object[0], "name": object[1], "spec": spec});
        api.expect(&proposal, &expected);
    }
}

fn bad_objects_are_explained(api: &Api, hash: &Value) {
    let rule = |bus: &str, target: Value| json!({"input": {"bus": bus}, "pattern": {"type": ["a"]}, "target": target});
    let schema = json!({"typed": {"schema_type": "AVRO", "schema": r#"{"type":"record","name":"R","fields":[]}"#}});
    let unset = json!({"http": {"url": "${env:MILLSTREAM_SECRET_NONE}"}});
    let cases = json!([
        ["function", {"component": hash, "inputs": ["later"], "outputs": ["typed"], "values": "decoded", "output_schemas": schema}, {"missing": ["topic/later"], "writes": ["function/new", "topic/typed"]}],
        ["function", {"component": "0".repeat(64), "inputs": ["raw"]}, {"error": "component", "may_resolve": true}],
        ["function", {"component": hash, "inputs": ["later"], "settings": {"mode": "none"}}, {"error": "unknown mode", "may_resolve": false}],
        ["rule", rule("later", json!({"topic": "big"})), {"error": "later", "may_resolve": true, "missing": ["topic/bus.later"]}],
        ["rule", rule("shop", json!({"topic": "__millstream_audit"})), {"error": "__millstream_audit"}],
        ["rule", rule("shop", unset), {"error": "is not set", "may_resolve": false}],
        ["schedule", {"bus": "later", "expression": "never"}, {"error": "never", "may_resolve": false}],
        ["destination", {"url": "http://a", "method": "GET", "conection": "crm"}, {"error": "conection"}],
        ["connector", {"type": "postgres-cdc", "settings": {"url": "postgres://app:hush@127.0.0.1:9/db", "tables": ["a"]}}, {"effects": "not probed", "inline_secrets": ["settings.url"], "writes": ["topic/new.*"]}],
        ["sql", "CREATE VIEW v AS SELEC 1", {"error": "SELEC", "may_resolve": false}],
        ["sql", "INSERT INTO raw VALUES ('a')", {"error": "a project has only"}],
        ["sql", "CREATE TABLE copy AS SELECT 1 AS a", {"error": "list its columns"}],
        ["sql", "CREATE TABLE t (a int) WITH (retention.ms = 'x')", {"error": "retention.ms"}],
        ["sql", "CREATE VIEW raw AS SELECT 1", {"error": "a topic has the name", "may_resolve": false}],
        ["sql", "CREATE STREAM s AS SELECT none FROM raw", {"error": "none", "may_resolve": true, "missing": []}],
        ["sql", "CREATE MATERIALIZED VIEW v AS WITH w AS (SELECT extract(day FROM t) AS d FROM hop(shop.later, t, INTERVAL '1 day', INTERVAL '2 days')) SELECT f(d), count(*) FROM w, latest(public.raw), system.topics, generate_series(1, 2) GROUP BY 1",
            {"action": "create", "error": "later", "may_resolve": true, "reads": ["sql-function/f", "topic/raw", "topic/shop.later"], "missing": ["sql-function/f", "topic/shop.later"]}],
    ]);
    for case in cases.as_array().unwrap() {
        let proposal = json!({"kind": case[0], "name": "new", "spec": case[1]});
        api.expect(&proposal, &case[2]);
    }
    api.root
        .expect(400, r#"POST /v1/dry-run {"kind": "topic"}"#);
}

fn deletions_name_their_losses_and_users(api: &Api) {
    let cases = json!([
        ["bus", "shop", {"losses": ["its events"], "blockers": ["rule/big", "schedule/tick", "webhook/pay"]}],
        ["connection", "crm", {"blockers": ["destination/crm", "rule/big"]}],
        ["destination", "crm", {"reads": ["connection/crm"]}],
        ["webhook", "pay", {}],
        ["function", "count", {"losses": ["its state and progress"]}],
        ["function", "probe", {}],
        ["connector", "out", {"losses": ["its progress"]}],
        ["rule", "big", {"losses": "not delivered yet"}],
        ["schedule", "tick", {}],
        ["alert", "low", {"writes": ["topic/bus.system.low"]}],
    ]);
    for case in cases.as_array().unwrap() {
        let change = api.expect(&json!({"kind": case[0], "name": case[1]}), &case[2]);
        assert_eq!(change["action"], "delete", "{change}");
    }
}

fn statements_are_compared_by_tokens(api: &Api) {
    let table = "CREATE TABLE sales (id int PRIMARY KEY, shop text, n int) WITH (partitions = 2)";
    let declared = api.expect(&sql(table), &json!({"kind": "table"}))["table"].take();
    Shop(api.node).sql(&format!("{table}; INSERT INTO sales VALUES (1, 'a', 5)"));
    let topic = api.root.json(200, "GET /v1/topics/sales");
    assert_eq!(declared["configs"], topic["configs"]);
    assert_eq!(declared["partitions"], 2);
    let schema = json!({"schemaType": "JSON", "schema": declared["schema"]});
    api.root
        .expect(200, &format!("POST /subjects/sales-value {schema}"));
    for (noun, name) in [
        ("VIEW", "plain"),
        ("STREAM", "copy"),
        ("MATERIALIZED VIEW", "kept"),
    ] {
        let create =
            format!("CREATE {noun} {name} AS SELECT id, shop, n FROM sales WHERE shop <> 'X'");
        let expected = json!({"action": "create", "name": name, "reads": ["topic/sales"], "writes": [format!("topic/{name}")]});
        api.apply(&sql(&create), &expected);
        let same = format!(
            "-- note\ncreate {noun} IF NOT EXISTS {name} as\n select ID,shop,n /* all */ from sales where shop<>'X';"
        );
        api.expect(&sql(&same), &json!({"action": "none", "statements": []}));
        let other = sql(&create.replace("'X'", "'x'"));
        api.apply(&other, &json!({"action": "update", "fields": "'X'"}));
    }
    let stream = sql("CREATE STREAM kept AS SELECT id FROM sales");
    api.expect(&stream, &json!({"error": "is a materialized view"}));
    let plain = sql("CREATE VIEW kept AS SELECT id FROM sales");
    api.apply(
        &plain,
        &json!({"recreate": true, "losses": "the topic kept"}),
    );
    let materialized = sql("CREATE MATERIALIZED VIEW kept AS SELECT id FROM sales");
    api.apply(&materialized, &json!({"recreate": true}));
    api.apply(&deletion("view", "kept"), &json!({"losses": "its state"}));
    api.apply(
        &deletion("stream", "copy"),
        &json!({"losses": "the topic copy"}),
    );
    let again = sql("CREATE STREAM copy AS SELECT id FROM sales");
    api.apply(&again, &json!({"action": "create"}));
}

fn copies_of_views_and_functions_count(api: &Api) {
    let function = "CREATE FUNCTION same(a text) RETURNS text AS 'probe'";
    api.apply(&sql(function), &json!({"reads": ["function/probe"]}));
    api.apply(
        &sql("CREATE VIEW outer_view AS SELECT * FROM plain"),
        &json!({}),
    );
    let view = sql(
        "CREATE MATERIALIZED VIEW top AS SELECT same(shop) AS shop, sum(n) AS n FROM outer_view GROUP BY 1",
    );
    api.apply(
        &view,
        &json!({"reads": ["sql-function/same", "topic/outer_view"]}),
    );
    let reads = [
        "function/probe",
        "sql-function/same",
        "topic/outer_view",
        "topic/plain",
    ];
    api.expect(&view, &json!({"action": "none", "reads": reads}));
    let update = |effects: &str| json!({"action": "update", "fields": [], "effects": effects});
    api.apply(
        &sql("CREATE VIEW plain AS SELECT id, shop, n FROM sales"),
        &json!({}),
    );
    api.apply(&view, &update("change of the view plain"));
    api.apply(
        &sql(&function.replace("(a ", "(b ")),
        &json!({"action": "update"}),
    );
    api.apply(&view, &update("change of the function same"));
    let blockers = json!({"blockers": ["sql-function/same", "view/top"]});
    api.expect(&deletion("function", "probe"), &blockers);
    api.expect(
        &deletion("sql-function", "same"),
        &json!({"blockers": ["view/top"]}),
    );
    let filter = GUEST.replace("conformance/conformance", "filter/filter");
    api.node.ok(&["function", "deploy", "probe", &filter]);
    api.expect(&view, &update("change of the function same"));
}

fn readers_block_or_follow(api: &Api) {
    let view = |options: &str, columns: &str| {
        sql(&format!(
            "CREATE MATERIALIZED VIEW sums {options} AS SELECT shop, {columns} FROM sales GROUP BY shop"
        ))
    };
    api.apply(&view("", "sum(n) AS n"), &json!({}));
    let reader = "CREATE MATERIALIZED VIEW total AS SELECT shop, max(n) AS n FROM sums GROUP BY 1";
    api.apply(&sql(reader), &json!({}));
    let repartitioned = view("WITH (partitions = 2)", "sum(n) AS n");
    let new_topic = "the topic sums with its records";
    api.expect(
        &repartitioned,
        &json!({"losses": new_topic, "effects": "total"}),
    );
    let rule =
        json!({"input": {"topic": "total"}, "pattern": {"n": [1]}, "target": {"topic": "big"}});
    api.store("rule", "watch", &rule);
    eventually("the rule reads", TIMEOUT, || {
        (api.root.json(200, "GET /v1/rules/watch")["inputs"][0] == "total").then_some(())
    });
    let before = api.state();
    let cases = json!([
        [view("", "sum(n) + 1 AS n"), {"effects": "old rows meanwhile"}],
        [view("WITH (commit_interval_ms = 50)", "sum(n) AS n"), {"effects": ["keeps its state"]}],
        [view("", "sum(n) AS m"), {"blockers": ["view/total"]}],
        [repartitioned, {"losses": new_topic, "blockers": ["rule/watch"]}],
        [deletion("view", "sums"), {"losses": new_topic, "blockers": ["view/total"]}],
    ]);
    for case in cases.as_array().unwrap() {
        api.expect(&case[0], &case[1]);
    }
    assert_eq!(api.state(), before);
    let counted = |options: &str, count: &str| {
        sql(&format!(
            "CREATE MATERIALIZED VIEW counted {options} AS SELECT _key AS k, {count} AS n FROM raw GROUP BY 1"
        ))
    };
    api.apply(&counted("", "count(*)"), &json!({}));
    api.node.ok(&["topic", "empty", "raw", "--yes"]);
    api.expect(
        &counted("", "count(*) + 1"),
        &json!({"error": "allow_history_loss"}),
    );
    let allowed = counted("WITH (allow_history_loss = true)", "count(*) + 1");
    api.expect(&allowed, &json!({"losses": "the history of counted"}));
}

fn the_export_has_no_secret(api: &Api, hash: &Value) {
    let export = api.root.json(200, "GET /v1/export");
    assert!(!export.to_string().contains(SECRET), "{export}");
    let variables = [
        "ALERT_LOW_TO",
        "CONNECTION_CRM_AUTHORIZATION_API_KEY_VALUE",
        "CONNECTION_CRM_PARAMETERS_QUERY_K",
        "CONNECTOR_OUT_SETTINGS_URL",
        "DESTINATION_CRM_URL",
        "RULE_BIG_TARGETS_1_HTTP_URL",
        "WEBHOOK_PAY_SECRET",
    ];
    let variables = variables.map(|name| format!("MILLSTREAM_SECRET_{name}"));
    assert_eq!(export["variables"], json!(variables));
    let objects = export["objects"].as_array().unwrap();
    assert_eq!(objects.len(), 19, "{export}");
    for object in objects {
        let proposal = match object["spec"].as_str() {
            Some(statement) => sql(statement),
            None => json!({"kind": object["kind"], "name": object["name"], "spec": object["spec"]}),
        };
        let change = api.dry_run(&proposal);
        assert_eq!(change["kind"], object["kind"], "{change}");
        assert_eq!(change["inline_secrets"], json!([]), "{change}");
        let references = object["spec"].to_string().matches("${env:").count();
        assert_eq!(
            change["fields"].as_array().unwrap().len(),
            references,
            "{change}"
        );
    }
    // The deploy of a connector, a rule or an alert does not need its variables yet.
    for object in objects.iter().filter(|object| {
        ["out", "big", "low"]
            .iter()
            .any(|name| object["name"] == *name)
    }) {
        api.store(
            object["kind"].as_str().unwrap(),
            "exported",
            &object["spec"],
        );
    }
    let path = format!("GET /v1/components/{}", hash.as_str().unwrap());
    let download = api.root.command(&path).output().unwrap().stdout;
    assert!(download == [std::fs::read(GUEST).unwrap(), b"\n200\n".to_vec()].concat());
    api.root
        .expect(404, &format!("GET /v1/components/{}", "0".repeat(64)));
    api.root.create_user("reader", "read-only");
    api.root.create_user("stranger", "none");
    let export = |user| Curl::user(api.node, user).json(200, "GET /v1/export")["objects"].take();
    assert_eq!(export("reader"), export("root"));
    assert_eq!(export("stranger"), json!([]));
    Curl::user(api.node, "stranger").expect(403, &path);
}

fn leases_and_members_exclude_others(api: &Api) {
    let cases = json!([
        ["a", 0, "ann", ["x", "y"], false, 200, r#""holder":"ann""#],
        ["a", 0, "bob", [], false, 409, "applied by ann"],
        ["a", 1, "bob", [], false, 409, "applied by ann"],
        ["a", 1, "ann", ["x", "y"], false, 200, r#""generation":2"#],
        ["a", 1, "ann", [], false, 409, "meanwhile"],
        ["b", 0, "bob", ["y"], false, 409, "--adopt"],
        ["b", 0, "bob", ["y"], true, 409, "applied by ann"],
        ["a", 2, null, ["x", "y"], false, 200, r#""holder":null"#],
        ["b", 0, "bob", ["y"], true, 200, r#""generation":1"#],
        ["b", 1, null, [], false, 200, r#""generation":0"#],
        ["b", 0, "bob", [], false, 200, r#""generation":3"#],
        ["b", 3, null, [], false, 200, r#""generation":0"#],
    ]);
    for case in cases.as_array().unwrap() {
        let update =
            json!({"generation": case[1], "holder": case[2], "members": case[3], "adopt": case[4]});
        let project = case[0].as_str().unwrap();
        let (status, answer) = api
            .root
            .send(&format!("PUT /v1/projects/{project} {update}"));
        let words = case[6].as_str().unwrap();
        assert!(
            case[5] == status && answer.contains(words),
            "{case}: {status} {answer}"
        );
    }
    let project = json!({"name": "a", "generation": 4, "members": ["x"], "components": {}, "holder": null, "lease_ms": 0});
    assert_eq!(api.root.json(200, "GET /v1/projects"), json!([project]));
}
