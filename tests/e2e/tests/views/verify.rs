//! `millstream verify` of views: no false alarm, exactly the damaged keys, and every reason for
//! "not checked".

use crate::views::kills::{VIEWS, create_views, progress, under_load};
use crate::views::shop::{Shop, TIMEOUT};
use crate::views::workers::kill_workers;
use millstream_e2e::{Node, binary, eventually};
use millstream_record::crc32c;
use millstream_testing::{Rng, seed, seeds};
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use std::time::Duration;

const CREATE: &str = "CREATE MATERIALIZED VIEW";
/// Columns of all kinds of types, computed from an order.
const TYPES: &str = "customer_id::smallint AS small, amount > 50 AS flag, (amount / 7)::real AS single, amount / 3 AS ratio,
    (amount / 9)::numeric(12, 2) AS price, _key::text AS words, convert_to(_key, 'UTF8') AS raw, md5(_key)::uuid AS id,
    created_at::date AS day, created_at::time AS clock, created_at::timestamp AS local, created_at AS instant,
    jsonb_build_object('a', amount) AS doc, ARRAY[customer_id, NULL] AS list";

fn ok(node: &Node, line: &str) -> String {
    node.ok(&Vec::from_iter(line.split(' ')))
}

/// Returns the report on one view, and checks the exit code.
fn verify(node: &Node, view: &str, more: &[&str]) -> Value {
    let (code, mut reports) = node.verify(&[&[format!("view/{view}").as_str()], more].concat());
    let report = reports.remove(0);
    let expected = match report["outcome"].as_str() {
        Some("equal") => 0,
        Some("differs") => 3,
        _ => 1,
    };
    assert_eq!(code, expected, "{report}");
    report
}

/// Replaces texts in the records of a view by others of the same length. The node must be stopped.
fn damage(node: &Node, view: &str, replacements: &[(String, String)]) {
    let path = node
        .data()
        .join(format!("{view}-0/00000000000000000000.log"));
    let mut log = std::fs::read(&path).unwrap();
    for (old, new) in replacements {
        let places =
            Vec::from_iter((0..log.len()).filter(|at| log[*at..].starts_with(old.as_bytes())));
        assert!(!places.is_empty(), "{view} lacks {old}");
        for at in places {
            log[at..at + old.len()].copy_from_slice(new.as_bytes());
        }
    }
    let mut rest = log.as_mut_slice();
    while rest.len() > 21 && rest[16] == 2 {
        let length = u32::from_be_bytes(rest[8..12].try_into().unwrap());
        let (batch, after) = rest.split_at_mut(12 + length as usize);
        let crc = crc32c(&[&batch[21..]]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        rest = after;
    }
    std::fs::write(path, log).unwrap();
}

fn check_under_writes_and_kills(rounds: u64) {
    let mut node = Node::start(&[]);
    create_views(&node);
    let typed = format!("SELECT {TYPES} FROM latest(orders)");
    let more = [
        ("typed", "", typed.as_str()),
        ("packed", ", format = 'avro', partitions = 3", &typed),
        // The sum cancels, so each rounding error would show.
        (
            "balance",
            "",
            "SELECT sum(x)::text AS zero, avg(abs(x)) AS mean FROM (SELECT unnest(ARRAY[amount / 3, -amount / 3]) AS x FROM orders) t",
        ),
        (
            "twice",
            "",
            "SELECT * FROM (SELECT _key AS k, count(*) AS n FROM orders GROUP BY 1) a JOIN (SELECT _key AS k, amount FROM latest(orders)) b USING (k)",
        ),
    ];
    for (name, options, query) in more {
        Shop(&node).sql(&format!(
            "{CREATE} {name} WITH (commit_interval_ms = 20{options}) AS {query}"
        ));
    }
    let views = [&VIEWS.map(|it| it.0)[..], &more.map(|it| it.0)].concat();
    let mut random = Rng(seed(1));
    let mut equal = 0;
    under_load(&node.http.clone(), || {
        for round in 0..rounds {
            progress(&node, progress(&node, 0));
            let mut command = Command::new(binary());
            command.args([
                "verify", "--load", "100", "-o", "json", "--http", &node.http,
            ]);
            command.args(views.iter().map(|view| format!("view/{view}")));
            let checking = command.stdout(Stdio::piped()).spawn().unwrap();
            // The delay moves the kill through the checks. The later ones meet views that recover.
            std::thread::sleep(Duration::from_millis(500) + random.millis(1500));
            if round % 2 == 0 {
                node.kill_and_restart();
            } else {
                kill_workers(&node);
            }
            let printed = checking.wait_with_output().unwrap().stdout;
            for line in String::from_utf8(printed).unwrap().lines() {
                let report: Value = serde_json::from_str(line).unwrap();
                assert_ne!(report["outcome"], "differs", "{report}");
                if report["outcome"] == "equal" {
                    equal += 1;
                } else {
                    println!("{report}");
                }
            }
        }
    });
    let checks = views.len() * rounds as usize;
    println!("{equal} of {checks} checks have finished");
    assert!(5 * equal >= 4 * checks);
}

#[test]
fn a_check_under_writes_and_kills_raises_no_alarm() {
    check_under_writes_and_kills(1);
}

#[test]
#[ignore = "takes minutes; `cargo xtask test --all` runs it"]
fn fifty_checks_under_writes_and_kills_raise_no_alarm() {
    check_under_writes_and_kills(50);
}

/// Requires the differences of one changed value and one changed key, and returns their number.
fn assert_damage(report: &Value, copies: usize, [changed, moved]: [u64; 2]) -> usize {
    let part = &report["parts"][0];
    assert_eq!(part["equal"], 898 * copies, "{report}");
    let name = |it: &Value| {
        format!("{} {} {}", it["kind"], it["key"]["k"], it["columns"]).replace('"', "")
    };
    let mut found = Vec::from_iter(part["keys"].as_array().unwrap().iter().map(name));
    let mut expected = vec![
        format!("missing key{moved} []"),
        format!("extra new{moved} []"),
    ];
    match report["object"].as_str().unwrap() {
        "view/keyless" => {
            expected = ["missing null []", "extra null []"]
                .repeat(2)
                .into_iter()
                .map(Into::into)
                .collect()
        }
        _ if copies == 1 => expected.push(format!("changed key{changed} [v]")),
        _ => expected.extend(["missing", "extra"].map(|kind| format!("{kind} key{changed} []"))),
    }
    let mut expected = vec![expected; copies].concat();
    expected.sort();
    found.sort();
    assert_eq!(found, expected, "{report}");

    found.len()
}

#[test]
fn exactly_the_damaged_keys_are_named_and_repaired() {
    let mut node = Node::start(&[]);
    Shop(&node).sql(
        "CREATE TABLE t (id bigint PRIMARY KEY, k text, v text); CREATE TABLE events (k text, v text);
         INSERT INTO t SELECT value, 'key' || value, 'tag' || value FROM generate_series(100, 999);
         INSERT INTO t SELECT -id, k, v FROM t; INSERT INTO events (k, v) SELECT k, v FROM t",
    );
    let grouped = "SELECT k, max(v) AS v, count(*) AS n FROM t GROUP BY k";
    // Each view has this many rows for one value of `k`.
    let views = [
        ("keyed", "json", grouped, 1),
        ("keyed_avro", "avro", grouped, 1),
        ("copies", "json", "SELECT k, v FROM t", 2),
        ("copies_avro", "avro", "SELECT k, v FROM t", 2),
        ("keyless", "json", "SELECT k, v FROM events", 2),
    ];
    for (view, format, query, _) in views {
        Shop(&node).sql(&format!(
            "{CREATE} {view} WITH (format = '{format}', partitions = 1) AS {query}"
        ));
    }
    ok(&node, "wait");
    let mut random = Rng(seed(1));
    let [changed, moved] = [100, 550].map(|first| first + random.below(450));
    let replacements = [
        (format!("tag{changed}"), format!("bad{changed}")),
        (format!("key{moved}"), format!("new{moved}")),
    ];
    assert!(node.stop());
    for (view, ..) in views {
        damage(&node, view, &replacements);
    }
    node.restart();
    for (view, _, _, copies) in views {
        let report = verify(&node, view, &[]);
        let differences = assert_damage(&report, copies, [changed, moved]);
        let written = || Shop(&node).rows(&format!("SELECT 1 FROM {view}")).len();
        let records = || ok(&node, &format!("topic consume {view} -f %k"));
        let before = records().lines().count();
        let repaired = verify(&node, view, &["--repair"]);
        if view == "keyless" {
            assert!(
                repaired["parts"][0]["advice"]
                    .to_string()
                    .contains("stream reset keyless"),
                "{repaired}"
            );
            ok(&node, "stream reset keyless --to earliest --yes");
        } else {
            assert_eq!(repaired["parts"][0]["repaired"], differences, "{repaired}");
            let records = records();
            let keys = Vec::from_iter(records.lines().skip(before));
            let is_damaged = |key: &&str| {
                [changed, moved]
                    .iter()
                    .any(|it| key.contains(&it.to_string()))
            };
            assert!(
                keys.len() == differences && keys.iter().all(is_damaged),
                "{keys:?}"
            );
        }
        assert_eq!(verify(&node, view, &[])["outcome"], "equal");
        assert_eq!(written(), 900 * copies);
    }
}

/// Options and query of a view, and words of its reason. Without a reason, its damage is a difference.
const REASONS: &[(&str, &str, &str)] = &[
    (
        "",
        "SELECT k, mark FROM t WHERE ts < now()",
        "it uses now()",
    ),
    ("", "SELECT same(mark) AS mark FROM t", "a user's function"),
    (
        "lateness = '1 second', emit = 'final'",
        "WINDOWS t GROUP BY 1",
        "emit = 'final'",
    ),
    (
        "lateness = '1 second', retention = '1 day'",
        "WINDOWS t GROUP BY 1",
        "a retention",
    ),
    ("", r#"SELECT mark FROM "archived$history""#, "the history"),
    (
        "",
        "SELECT max(mark) AS mark, 1 / (count(*) - 2) AS x FROM later",
        "fails on 1 of its rows",
    ),
    ("", "SELECT mark, 1 / k AS x FROM later", "it has failed"),
    ("", "SELECT mark FROM emptied", "has lost its first records"),
    (
        "",
        "SELECT mark FROM compacted",
        "is compacted, and the view counts",
    ),
    ("", "SELECT max(mark) AS mark FROM latest(compacted)", ""),
    (
        "on_error = 'skip'",
        "SELECT mark, 1 / k AS x FROM later",
        "fails as a batch",
    ),
    (
        "on_error = 'dead-letter'",
        "SELECT mark FROM malformed",
        "do not fit their schema",
    ),
    (
        "on_error = 'skip'",
        "SELECT mark FROM t",
        "it skips records",
    ),
    (
        "lateness = '1 second'",
        "WINDOWS late GROUP BY 1",
        "late rows",
    ),
    ("lateness = '1 second'", "WINDOWS t GROUP BY 1", ""),
    (
        "lateness = '1 second'",
        "SELECT mark, lag(k) OVER (ORDER BY ts) AS x FROM t",
        "the watermark",
    ),
    ("", "SELECT mark FROM widened", "another schema"),
    ("", "SELECT mark FROM altered", "compacted for a while"),
    ("", "SELECT mark FROM latest(grown)", "more partitions"),
    (
        "",
        "SELECT k, mark FROM t ORDER BY mark LIMIT 1",
        "rows that tie",
    ),
    (
        "",
        "SELECT k, max(mark) AS mark FROM t GROUP BY k ORDER BY 2, 1 LIMIT 1",
        "",
    ),
    (
        "",
        "SELECT mark, row_number() OVER (ORDER BY k) AS x FROM t",
        "rows that tie",
    ),
    ("", "SELECT mark, rank() OVER (ORDER BY k) AS x FROM t", ""),
    (
        "",
        "SELECT array_agg(mark) AS marks FROM t",
        "rows that tie",
    ),
    (
        "",
        "SELECT array_agg(mark ORDER BY mark) AS marks FROM t",
        "",
    ),
    (
        "",
        "SELECT max(mark) AS mark, stddev(k) AS x FROM t",
        "the rounding",
    ),
    (
        "",
        "SELECT max(mark) AS mark, sum(k / 3.0::float) AS x FROM t",
        "",
    ),
];

/// Gives each input of [`REASONS`] the past that its name tells.
fn disturb_inputs(node: &Node) {
    let shop = Shop(node);
    let insert = |table: &str, k: u32, time: &str| {
        shop.sql(&format!("INSERT INTO {table} (_key, k, mark, ts) VALUES ('a', {k}, 'intact', '2020-01-01 {time}')"));
    };
    insert("later", 0, "10:00");
    insert("late", 1, "12:00");
    shop.expect(
        "SELECT count(*) FROM system.materialized_views WHERE watermark LIKE '2020-01-01T11:%'",
        &["1"],
    );
    insert("late", 1, "09:00");
    assert!(super::shop::produce(
        &node.http,
        &["malformed", "--raw"],
        "a|{\n"
    ));
    shop.sql("ALTER TABLE widened ADD COLUMN more bigint");
    ok(node, "topic empty emptied --yes");
    ok(node, "topic alter grown --partitions 2");
    for topic in ["compacted", "altered"] {
        let options = "--config segment.ms=1 --config min.cleanable.dirty.ratio=0";
        ok(
            node,
            &format!("topic alter {topic} --config cleanup.policy=compact {options}"),
        );
        eventually("the topic is compacted", TIMEOUT, || {
            insert(topic, 1, "10:00");
            let first = shop.rows(&format!("SELECT min(_offset) > 0 FROM {topic}"));
            (first == ["true"]).then_some(())
        });
    }
    ok(node, "topic alter altered --config cleanup.policy=delete");
}

#[test]
fn a_view_that_cannot_be_judged_says_why() {
    let mut node = Node::start(&["log.cleaner.backoff.ms=100", "num.partitions=1"]);
    let shop = Shop(&node);
    for table in
        "t later late archived emptied compacted malformed widened altered grown".split(' ')
    {
        shop.sql(&format!(
            "CREATE TABLE {table} (k bigint, mark text, ts timestamp);
             INSERT INTO {table} (_key, k, mark, ts) VALUES ('a', 1, 'intact', '2020-01-01 10:00')"
        ));
    }
    ok(&node, "topic alter archived --config lake.enable=true");
    shop.sql("CREATE FUNCTION same(x text) RETURNS text LANGUAGE javascript AS $$return x$$");
    for (at, (options, query, _)) in REASONS.iter().enumerate() {
        let windows = "SELECT date_bin(INTERVAL '1 minute', ts) AS w, max(mark) AS mark FROM";
        let query = query.replace("WINDOWS", windows);
        let options = ["partitions = 1", *options].join(", ");
        shop.sql(&format!(
            "{CREATE} v{at} WITH ({}) AS {query}",
            options.trim_end_matches(", ")
        ));
    }
    ok(&node, "wait");
    assert!(node.stop());
    // A final window has no row yet.
    for (at, _) in REASONS
        .iter()
        .enumerate()
        .filter(|(_, it)| !it.0.contains("final"))
    {
        damage(
            &node,
            &format!("v{at}"),
            &[("intact".into(), "broken".into())],
        );
    }
    node.restart();
    ok(&node, "wait");
    disturb_inputs(&node);
    for (at, (_, query, words)) in REASONS.iter().enumerate() {
        let outcome = if words.is_empty() {
            "differs"
        } else {
            "not_checked"
        };
        // A view has some reasons only after it has read the new records.
        eventually(&format!("{query}: {outcome} {words}"), TIMEOUT, || {
            let report = verify(&node, &format!("v{at}"), &[]);
            println!("{report}");
            (report["outcome"] == outcome && report.to_string().contains(words)).then_some(())
        });
    }
}

/// Replaces each `{name}` by a random alternative of the rule with that name.
fn expand(text: &str, grammar: &str, random: &mut Rng) -> String {
    let Some((before, rest)) = text.split_once('{') else {
        return text.to_owned();
    };
    let (name, after) = rest.split_once('}').unwrap();
    let rule = grammar
        .lines()
        .find_map(|rule| rule.strip_prefix(name)?.strip_prefix(" ="));
    let alternatives = Vec::from_iter(rule.unwrap().split(" | "));
    let chosen = alternatives[random.index(alternatives.len())].trim();
    format!(
        "{before}{}{}",
        expand(chosen, grammar, random),
        expand(after, grammar, random)
    )
}

/// Unlike the records for which the grammar was written, these have ties, and floats whose sums round.
fn write_records(node: &Node, topic: &str, count: u64, random: &mut Rng) {
    let line = |at: u64| {
        let key = random.below(8);
        if topic >= "t" && random.below(5) == 0 {
            return format!("{key}|\n");
        }
        let mut maybe = |bound: u64| (random.below(8) > 0).then(|| random.below(bound) as i64);
        let row = json!({
            "id": maybe(30), "k": maybe(5), "n": maybe(12).map(|n| n - 3), "f": maybe(90).map(|f| f as f64 / 7.0 - 4.0),
            "s": maybe(4).map(|length| "abc".repeat(length as usize)), "d": 1 + at, "ms": 25_000 + at * 100,
        });
        format!("{key}|{row}\n")
    };
    Shop(node).produce(topic, &String::from_iter((0..count).map(line)));
}

#[test]
fn no_generated_view_raises_an_alarm() {
    let grammar = include_str!("../../../../crates/processing/dataflow/src/tests/grammar.txt");
    let grammar = grammar.replace("\n ", " ");
    let node = Node::start(&[]);
    let shop = Shop(&node);
    let kind = |name: &str| json!({"type": [name, "null"]});
    let mut columns = json!({"f": kind("number"), "s": kind("string")});
    for name in ["id", "k", "n", "d", "ms"] {
        columns[name] = kind("integer");
    }
    for topic in ["a", "b", "t", "u"] {
        ok(&node, &format!("topic create {topic} --partitions 2"));
        shop.register(
            &format!("{topic}-value"),
            &json!({"type": "object", "properties": columns}),
        );
        write_records(&node, topic, 60, &mut Rng(topic.as_bytes()[0].into()));
    }
    let mut equal = 0;
    let seeds = seeds(10);
    for seed in seeds.iter() {
        let mut random = Rng(seed);
        let mut statements =
            std::iter::repeat_with(|| expand("{statement}", &grammar, &mut random));
        let is_checked = |it: &String| {
            !["now()", "final", "retention"]
                .iter()
                .any(|word| it.contains(word))
        };
        let statement = statements.find(is_checked).unwrap();
        let (options, query) = statement.split_once(';').unwrap();
        let lateness = if options.is_empty() {
            ""
        } else {
            ", lateness = '1 second'"
        };
        let format = ["json", "avro"][random.index(2)];
        let create = format!("{CREATE} v{seed} WITH (format = '{format}'{lateness}) AS {query}");
        // Avro refuses some names and types.
        if !node.run(&["sql", "-c", &create]).status.success() {
            shop.sql(&create.replace("'avro'", "'json'"));
        }
        for topic in ["t", "u"] {
            write_records(&node, topic, 6, &mut random);
        }
        ok(&node, "wait");
        let report = verify(&node, &format!("v{seed}"), &[]);
        if report["outcome"] == "equal" {
            equal += 1;
        } else {
            let reason = report["reason"].to_string();
            assert!(
                reason.contains("can be right") || reason.contains("of its rows"),
                "{create}: {report}"
            );
        }
        shop.sql(&format!("DROP MATERIALIZED VIEW v{seed}"));
    }
    println!("{equal} views are equal");
    assert!(2 * equal >= seeds.count().unwrap_or(0));
}
