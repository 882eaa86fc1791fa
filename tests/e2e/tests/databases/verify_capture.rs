//! `verify` of captured tables: no false alarm under writes and kills, and exactly the seeded damage.
//!
//! With `MILLSTREAM_SCALE` above 1, each database has 50 checks, and every second one is killed.

use super::whole_transactions::SetOnDrop;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, binary};
use millstream_testing::{Rng, is_long, seed};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const TYPES: &str = include_str!("../../../../docs/reference/types.md");
/// The ids are below this number. Only damage changes those that end with 0.
pub(super) const IDS: u64 = 2_500;
const CHECKS_TIME_MAX: Duration = Duration::from_secs(15 * 60);
/// The connectors of the table, which are named after their formats.
pub(super) const FORMATS: [&str; 2] = ["row", "debezium"];

#[test]
fn postgres_has_no_false_alarm_and_damage_is_repaired() {
    run(Engine::Postgres);
}

#[test]
fn mysql_has_no_false_alarm_and_damage_is_repaired() {
    run(Engine::Mysql);
}

#[test]
fn postgres_tables_that_cannot_be_checked_say_why() {
    let grant = "CREATE ROLE ada SUPERUSER LOGIN PASSWORD 'secret-pw';
        ALTER TABLE events REPLICA IDENTITY FULL";
    let revoke = "ALTER ROLE ada NOSUPERUSER REPLICATION; GRANT SELECT ON fine, events TO ada";
    name_obstacles(Engine::Postgres, grant, revoke);
}

#[test]
#[ignore = "a second database; `cargo xtask test --all` runs it"]
fn mysql_tables_that_cannot_be_checked_say_why() {
    let grant = "CREATE USER ada@localhost IDENTIFIED BY 'secret-pw';
        GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO ada@localhost;
        GRANT SELECT ON fine TO ada@localhost; GRANT SELECT ON events TO ada@localhost;
        GRANT SELECT, INSERT ON secret TO ada@localhost";
    let revoke = "REVOKE SELECT ON secret FROM ada@localhost";
    name_obstacles(Engine::Mysql, grant, revoke);
}

fn name_obstacles(engine: Engine, grant: &str, revoke: &str) {
    let database = Database::start(engine);
    database.create_database("shop");
    let tables = "CREATE TABLE fine (id int PRIMARY KEY); INSERT INTO fine VALUES (1);
        CREATE TABLE events (id int); CREATE TABLE secret (id int PRIMARY KEY)";
    database.sql("shop", &format!("{tables}; {grant}"));
    let node = Node::start(&[]);
    let url = database.url("shop");
    let own = url.replace("postgres:s", "ada:s").replace("root:", "ada:");
    let create = |name: &str, options: &str| {
        let kind = kind(engine);
        ok(
            &node,
            &format!("connector create {name} --type {kind} {options}"),
        );
    };
    create(
        "shop",
        &format!("--set url={own} --set tables=events,secret,fine"),
    );
    create(
        "late",
        &format!("--set url={url} --set tables=fine --set snapshot=false"),
    );
    ok(&node, "wait --timeout 180");
    database.sql("shop", revoke);
    for (connector, table, expected) in [
        ("shop", "events", "it has no key"),
        ("shop", "secret", "SELECT"),
        ("shop", "fine", "equal"),
        ("late", "fine", "snapshot=false"),
    ] {
        let (code, reports) = node.verify(&[connector]);
        assert_eq!(code, 1, "{reports:#?}");
        let parts = reports[0]["parts"].as_array().unwrap();
        let is_named = |part: &&Value| part["name"].as_str().unwrap().ends_with(table);
        let part = parts.iter().find(is_named).unwrap();
        let shown = part["reason"].as_str().or(part["outcome"].as_str());
        assert!(shown.unwrap().contains(expected), "{reports:#?}");
    }
    database.sql("shop", "INSERT INTO fine VALUES (2)");
    ok(&node, "wait connector/late --timeout 180");
    assert!(!ok(&node, "connector describe shop").contains("shop: failed"));
}

fn run(engine: Engine) {
    let table = Wide::of(engine);
    let mut random = Rng(seed(139));
    let database = Database::start(engine);
    database.create_database("shop");
    database.sql("shop", &table.create());
    // The snapshot writes one half of the rows, and the log the other.
    database.sql("shop", &table.insert(0..IDS / 2, &mut random));
    let mut node = Node::start(&[]);
    for format in FORMATS {
        let (kind, url) = (kind(engine), database.url("shop"));
        let settings = format!("--set url={url} --set tables=wide --set format={format}");
        ok(
            &node,
            &format!("connector create {format} --type {kind} --partitions 3 {settings}"),
        );
    }
    database.sql("shop", &table.insert(IDS / 2..IDS, &mut random));
    ok(&node, "wait --timeout 180");
    let is_done = AtomicBool::new(false);
    let mut changes = Rng(random.next_u64());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                database.sql("shop", &table.changes(&mut changes));
            }
        });
        let _stop = SetOnDrop(&is_done);
        check_through_kills(&mut node, &FORMATS, &mut random);
        for format in FORMATS {
            damage_and_repair(&node, format, &table.topic(format), &mut random);
        }
    });
    let rows: u64 = database
        .sql("shop", "SELECT count(*) FROM wide")
        .parse()
        .unwrap();
    ok(&node, "wait --timeout 180");
    for report in finish(start_check(&node, &FORMATS)) {
        assert_eq!(report["outcome"], "equal", "{report:#}");
        assert_eq!(report["parts"][0]["equal"], rows, "{report:#}");
    }
}

pub(super) fn check_through_kills(node: &mut Node, names: &[&str], random: &mut Rng) {
    let began = Instant::now();
    let mut duration = Duration::ZERO;
    let mut reports = Vec::new();
    // The first check meets sources that are behind.
    node.kill_and_restart();
    for round in 0..if is_long() { 50 } else { 1 } {
        let started = Instant::now();
        let check = start_check(node, names);
        if round % 2 == 1 {
            // The delay moves the kill through the check.
            std::thread::sleep(random.millis(duration.as_millis() as u64 + 1));
            node.kill_and_restart();
        }
        let mut results = finish(check);
        if round % 2 == 0 {
            duration = started.elapsed();
        }
        results.resize(names.len(), Value::Null);
        reports.extend(results);
        if began.elapsed() > CHECKS_TIME_MAX {
            break;
        }
    }
    let mut complete = 0;
    for report in &reports {
        assert_ne!(report["outcome"], "differs", "{report:#}");
        let count = |name: &str| report["parts"][0][name].as_u64().unwrap_or(0);
        let is_judged = count("equal") >= 9 * count("changing") && count("equal") > IDS / 3;
        complete += usize::from(report["outcome"] == "equal" && is_judged);
    }
    println!("{complete} of {} checks are complete", reports.len());
    assert!(complete * 5 >= reports.len() * 4, "{reports:#?}");
}

/// Writes wrong records to a topic, as another producer could.
fn damage_and_repair(node: &Node, connector: &str, topic: &str, random: &mut Rng) {
    let healthy = records(node, topic);
    let mut damage = BTreeMap::new();
    while damage.len() < 30 {
        let id = random.below(IDS / 10) * 10;
        let (id, kind) = [(id, "missing"), (id, "changed"), (id + IDS, "extra")][damage.len() % 3];
        damage.insert(id, kind);
    }
    let mut produce = command(node, &["topic", "produce", topic, "-K", "|", "-Z", "--raw"]);
    let mut produce = produce.stdin(Stdio::piped()).spawn().unwrap();
    for (id, kind) in &damage {
        let value = healthy[&(id % IDS)][0].1.replace(r#""n":0,"#, r#""n":-1,"#);
        let member = |id: u64| format!(r#""id":{id},"#);
        let value = value.replace(&member(id % IDS), &member(*id));
        let value = if *kind == "missing" { "" } else { &value };
        writeln!(produce.stdin.as_mut().unwrap(), r#"{{"id":{id}}}|{value}"#).unwrap();
    }
    assert!(produce.wait().unwrap().success());
    for (options, outcome) in [
        (&[connector][..], "differs"),
        (&[connector, "--repair"], "equal"),
    ] {
        let report = finish(start_check(node, options)).remove(0);
        assert_eq!(report["outcome"], outcome, "{report:#}");
        let keys = report["parts"][0]["keys"].as_array().unwrap();
        let mut named = Vec::new();
        for key in keys {
            assert_eq!(key["repaired"], outcome == "equal", "{key}");
            assert_eq!(
                key["columns"] == json!(["n"]),
                key["kind"] == "changed",
                "{key}"
            );
            named.push((
                key["key"]["id"].as_u64().unwrap(),
                key["kind"].as_str().unwrap(),
            ));
        }
        named.sort_unstable();
        assert_eq!(named, Vec::from_iter(damage.clone()));
    }
    for (id, records) in records(node, topic) {
        let is_missed = |(headers, _): &&(String, String)| headers.contains("millstream.missed");
        let kind = damage.get(&id);
        let missed = usize::from(kind.is_some_and(|kind| *kind != "extra"));
        assert_eq!(records.iter().filter(is_missed).count(), missed, "{id}");
        if id % 10 == 0 {
            let before = healthy.get(&id).map_or(0, Vec::len);
            assert_eq!(records.len(), before + kind.map_or(0, |_| 2), "{id}");
        }
    }
}

/// Returns the headers and the value of each record, by the id in its key.
fn records(node: &Node, topic: &str) -> BTreeMap<u64, Vec<(String, String)>> {
    let mut records = BTreeMap::<_, Vec<_>>::new();
    for line in ok(node, &format!("topic consume {topic} -f %k|%h|%v")).lines() {
        let [key, headers, value] = line.splitn(3, '|').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let id = serde_json::from_str::<Value>(key).unwrap()["id"].as_u64();
        let record = (headers.to_owned(), value.to_owned());
        records.entry(id.unwrap()).or_default().push(record);
    }
    records
}

/// The table `wide`, with a column for each type that the reference lists for its database.
pub(super) struct Wide {
    engine: Engine,
    types: Vec<&'static str>,
}

impl Wide {
    pub(super) fn of(engine: Engine) -> Self {
        let heading = match engine {
            Engine::Postgres => "## From PostgreSQL",
            Engine::Mysql => "## From MySQL",
        };
        let section = TYPES.split(heading).nth(1).unwrap().split("\n## ").next();
        let types = section
            .unwrap()
            .lines()
            .filter_map(|it| it.split('`').nth(1));
        let types = Vec::from_iter(types);
        assert!(BTreeSet::from_iter(&types).len() > 15, "{types:?}");
        Self { engine, types }
    }

    pub(super) fn topic(&self, connector: &str) -> String {
        match self.engine {
            Engine::Postgres => format!("{connector}.public.wide"),
            Engine::Mysql => format!("{connector}.shop.wide"),
        }
    }

    pub(super) fn create(&self) -> String {
        let (prelude, level) = match self.engine {
            Engine::Postgres => ("CREATE TYPE level AS ENUM ('low', 'high');", "level"),
            Engine::Mysql => ("", "enum('low', 'high')"),
        };
        let columns = self.types.iter().enumerate();
        let columns = columns.map(|(at, kind)| format!(", c{at} {}", kind.replace("enum", level)));
        let columns = String::from_iter(columns);
        format!("{prelude} CREATE TABLE wide (id int PRIMARY KEY, n int{columns})")
    }

    pub(super) fn insert(&self, ids: std::ops::Range<u64>, random: &mut Rng) -> String {
        let rows = ids.map(|id| {
            let values = self.types.iter().map(|kind| self.value(kind, random));
            format!("({id}, 0, {})", Vec::from_iter(values).join(", "))
        });
        format!(
            "INSERT INTO wide VALUES {};",
            Vec::from_iter(rows).join(", ")
        )
    }

    /// Returns some transactions, with pauses that leave the CPU to the node.
    pub(super) fn changes(&self, random: &mut Rng) -> String {
        let pause = match self.engine {
            Engine::Postgres => "SELECT pg_sleep(0.01);",
            Engine::Mysql => "SELECT sleep(0.01);",
        };
        let mut sql = String::new();
        for _ in 0..50 {
            let [id, other] = [(); 2].map(|()| random.below(IDS / 10) * 10 + 1 + random.below(9));
            let delete = format!("DELETE FROM wide WHERE id = {id};");
            let change = match random.below(8) {
                0 => delete,
                1 => format!("{delete} UPDATE wide SET id = {id} WHERE id = {other};"),
                2..6 => delete + &self.insert(id..id + 1, random),
                _ => {
                    let at = random.index(self.types.len());
                    let value = self.value(self.types[at], random);
                    format!("UPDATE wide SET n = n + 1, c{at} = {value} WHERE id = {id};")
                }
            };
            sql += &format!("BEGIN; {change} COMMIT; {pause}\n");
        }
        sql
    }

    fn value(&self, kind: &str, random: &mut Rng) -> &'static str {
        let values = match kind.split('(').next().unwrap() {
            "boolean" | "bit" => "false|true",
            "smallint" => "-32768|9|32767",
            "int" | "integer" => "-2147483648|9|2147483647",
            "bigint" => "-9223372036854775807|9|9223372036854775807",
            "bigint unsigned" => "0|18446744073709551615",
            "real" => "-3.4e38|9.1|'NaN'|'-Infinity'",
            "float" => "-3.4e38|9.1|1e-30|16777217",
            "double precision" | "double" => "-1.7976931348623157e308|0.30000000000000004|20",
            "numeric" | "decimal" if kind.contains("12") => "-9999999999.99|9.5|0",
            "numeric" | "decimal" => "-9999999999999999999999999999.99999|9.50|0|0.00001",
            "text" => r#"''|' a "b", ''c'' '|'null'|'é\n😀'"#,
            "varchar" => "'01001'|'9.50'|'é '",
            "enum" => "'low'|'high'",
            "uuid" => {
                "'00000000-0000-0000-0000-000000000000'|'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"
            }
            "bytea" => r"''|'\x00'|'\xd0005c'|'\xfffe'",
            "blob" => "''|X'00'|X'd0005c'|X'fffe'",
            "date" => "'1000-01-01'|'1969-12-31'|'9999-12-31'",
            "time" => "'00:00:00'|'02:30:00.5'|'23:59:59.999999'",
            "timestamp" if self.engine == Engine::Mysql => "'1970-01-03'|'2024-03-31 10:00:00.5'",
            "timestamp" | "datetime" | "timestamptz" => {
                "'1000-01-01'|'2024-03-31 02:30:00.5'|'9999-12-31 11:59:59.999999'"
            }
            "jsonb" => r#"'{"a": "y", "b": {"c": [1.50, null]}}'|'12'|'null'|'[]'"#,
            "bigint[]" => "'{}'|'{20,NULL}'|'{9223372036854775807}'",
            other => panic!("the type {other} needs values"),
        };
        let values = Vec::from_iter(values.split('|').chain(["NULL"]));
        values[random.index(values.len())]
    }
}

pub(super) const fn kind(engine: Engine) -> &'static str {
    match engine {
        Engine::Postgres => "postgres-cdc",
        Engine::Mysql => "mysql-cdc",
    }
}

pub(super) fn start_check(node: &Node, args: &[&str]) -> Child {
    let mut check = command(node, &["verify", "--load", "100", "-o", "json"]);
    check.args(args).stdout(Stdio::piped()).spawn().unwrap()
}

/// Returns the reports of a check, which has none if the command could not reach the node.
pub(super) fn finish(check: Child) -> Vec<Value> {
    let lines = String::from_utf8(check.wait_with_output().unwrap().stdout).unwrap();
    Vec::from_iter(lines.lines().map(|it| serde_json::from_str(it).unwrap()))
}

fn command(node: &Node, args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(args).env("MILLSTREAM_HTTP", &node.http);
    command
}

pub(super) fn ok(node: &Node, line: &str) -> String {
    node.ok(&Vec::from_iter(line.split(' ')))
}
