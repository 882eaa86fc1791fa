//! Projects. `tests/projects.rs` checks their behaviour.

use super::shell::Shell;
use millstream_e2e::{binary, run_program};
use std::process::Command;

pub fn all(shell: &Shell<'_>) {
    let [shop, with_function, copy] =
        ["shop", "with-function", "copy"].map(|name| shell.path(name));
    shell.ok(&["init", &with_function, "--language", "python"]);
    assert!(std::fs::exists(shell.path("with-function/functions/large/app.py")).unwrap());
    assert!(
        shell
            .fails(&["init", &with_function])
            .contains("is not empty")
    );
    shell.ok(&["init", &shop]);
    let vars = shell.file("prod.toml", "large = 500");
    let scope = [
        "--project",
        &shop,
        "--vars",
        &vars,
        "--prune",
        "--adopt",
        "--accept-loss",
        "topic/orders",
    ];
    shell.ok(&[&["apply", "--no-wait", "--timeout", "120"], &scope[..]].concat());
    shell.ok(&[&["diff", "--exit-code"], &scope[..]].concat());
    shell.ok(&["export", &copy, "--only", "shop"]);
    let stream = std::fs::read_to_string(shell.path("copy/sql/large_orders.sql")).unwrap();
    assert!(stream.contains(">= 500"), "{stream}");
}

const VISITS: &str = r#"name = "visits"
[topic.visits]
configs = { "retention.ms" = "-1" }
[rule.call]
input = { topic = "visits" }
pattern = { n = ["1"] }
target.http.url = "http://127.0.0.1:1/hush"
"#;
const VISITS_SQL: &str = "
CREATE STREAM numbers WITH (on_error = 'dead-letter') AS
  SELECT (_value->>'n')::bigint AS n FROM visits WHERE _value->>'n' <> 'x';
CREATE STREAM dice AS SELECT random() AS r FROM visits;
CREATE MATERIALIZED VIEW minutes WITH (lateness = '1 second') AS
  SELECT date_bin(INTERVAL '1 minute', _timestamp) AS minute, count(*) AS n FROM visits GROUP BY 1;
";

pub fn preview(shell: &Shell<'_>) {
    let folder = shell.path("visits");
    std::fs::create_dir_all(shell.path("visits/sql")).unwrap();
    shell.file("visits/project.toml", VISITS);
    shell.file("visits/sql/all.sql", VISITS_SQL);
    shell.ok(&["apply", "-C", &folder]);
    let records = r#"{"records": [{"value": {"n": "7"}, "timestamp": 1700000000000},
        {"value": {"n": "1"}}, {"value": {"n": "2"}}, {"value": {"n": "x"}}]}"#;
    let url = format!("http://{}/v1/topics/visits/records", shell.http());
    let mut curl = std::process::Command::new("curl");
    millstream_e2e::run_program(curl.args(["-sf", "--json", records, &url]), "");
    shell.file(
        "visits/project.toml",
        &VISITS.replace(r#"["1"]"#, r#"["2", "7"]"#),
    );
    let sql = VISITS_SQL
        .replace("'x'", "'2'")
        .replace("1 second", "2 seconds")
        .replace("random()", "-random()");
    shell.file("visits/sql/all.sql", &sql);
    let args = ["apply", "-C", &folder, "--preview", "--since", "1h"];
    let kept = shell.start(&[&args[..], &["--keep"]].concat(), "after:");
    let printed = kept.startup_output.join("\n");
    for part in [
        "topic/visits: 3 records",
        "topic/numbers from stream/numbers: 1 record removed, 0 added (2 before, 1 after)\n    - {\"n\":2}",
        "0 dead letters removed, 1 added (0 before, 1 after)\n    + {\"n\":\"x\"}",
        "1 request removed, 1 added (1 before, 1 after)\n    - {\"n\":\"1\"}\n    + {\"n\":\"2\"}",
        "topic/dice: it differs from run to run",
        "view/minutes: it has a lateness",
    ] {
        assert!(printed.contains(part), "{part}\n{printed}");
    }
    let printed = kept.after("before:");
    let address = printed.rsplit(' ').next().unwrap();
    let refusal = shell.fails(&["sql", "--http", address, "-c", "SELECT n FROM numbers"]);
    assert!(refusal.contains("needs a login"), "{refusal}");
    let script =
        printed.replace(" millstream ", " \"$0\" ") + " -o json -c 'SELECT n FROM numbers'";
    let rows = run_program(Command::new("sh").args(["-c", &script]).arg(binary()), "");
    assert_eq!(rows.lines().count(), 2);
    kept.stop();

    shell.file("visits/sql/all.sql", &sql.replace("dead-letter", "fail"));
    let error = shell.fails(&args);
    assert!(
        error.contains("stream/numbers fails after the change"),
        "{error}"
    );
}
