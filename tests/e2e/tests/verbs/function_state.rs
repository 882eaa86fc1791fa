//! Commands for the state, the tables and the uses of functions.

use crate::verbs::shell::Shell;

const GUEST: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../guests/conformance/conformance.wasm"
);

fn deploy<'a>(name: &'a str, options: &'a str) -> Vec<&'a str> {
    let mut args = vec!["function", "deploy", name, GUEST];
    args.extend(options.split_whitespace());
    args
}

pub fn state_and_tables(shell: &Shell<'_>) {
    for statement in [
        "CREATE TABLE visits (name text)",
        "INSERT INTO visits (name) VALUES ('ada'), ('ada')",
        "CREATE MATERIALIZED VIEW visitors WITH (format = 'avro') AS SELECT name, count(*) AS n FROM visits GROUP BY name",
    ] {
        shell.ok(&["sql", "-c", statement]);
    }
    shell.ok(&deploy(
        "tally",
        r#"--input visits --to tally --settings {"mode":"count"} --state --key-by name
        --event-time --watermark-delay-ms 0 --state-ttl-ms 3600000 --state-bytes 65536"#,
    ));
    let state = shell.rows(&["function", "state", "tally", "ada"]).remove(0);
    assert!(
        state["value"] == 2 && state["expiry"].is_string(),
        "{state}"
    );
    assert!(
        shell
            .fails(&["function", "state", "tally", "b&b"])
            .contains("no state for the key \"b&b\"")
    );

    shell.lines_of("visitors", 1);
    shell.ok(&["topic", "create", "questions"]);
    shell.ok_with_input(&["topic", "produce", "questions"], "{\"user\":\"ada\"}\n");
    shell.ok(&deploy("answers", r#"--input questions --to answers --settings {"mode":"lookup"} --table visitors --allow-http https://example.com"#));
    let answer = shell.lines_of("answers", 1).remove(0);
    assert!(answer.contains("\"n\":2"), "{answer}");
    old_records(shell);
}

/// A record of 2001 finds a row of today, and the outputs keep it as long as its topic does.
fn old_records(shell: &Shell<'_>) {
    shell.ok(&["topic", "create", "archive", "--config", "retention.ms=-1"]);
    let record = r#"{"value": "{\"user\":\"ada\"}", "timestamp": 1000000000000}"#;
    shell.ok_with_input(&["topic", "produce", "archive", "--json"], record);
    shell.ok(&deploy(
        "found",
        r#"--input archive --to found --settings {"mode":"lookup"} --table visitors --current-tables"#,
    ));
    let answer = shell.lines_of("found", 1).remove(0);
    assert!(answer.contains("\"n\":2"), "{answer}");
    shell.ok(&deploy(
        "copied",
        "--input archive --to copied --on-error dead-letter --dead-letter-topic failed",
    ));
    let stream = "CREATE STREAM selected AS SELECT _value ->> 'user' AS name FROM archive";
    shell.ok(&["stream", "create", stream]);
    for topic in ["found", "copied", "selected", "failed", "answers"] {
        let described = shell.rows(&["topic", "describe", topic]).remove(0);
        let is_kept = described["configs"]["retention.ms"] == "-1";
        assert_eq!(is_kept, topic != "answers", "{described}");
    }
}

pub fn uses(shell: &Shell<'_>) {
    shell.ok(&deploy("check", ""));
    shell.ok(&[
        "topic",
        "create",
        "checked",
        "--config",
        "produce.function=check",
    ]);
    assert_eq!(
        shell.ok(&deploy("check", "")),
        "check: deployed, generation 2\n  topic checked uses this version\n"
    );
    assert_eq!(
        shell.rows(&["function", "describe", "check"])[0]["uses"][0]["name"],
        "checked"
    );
    for options in ["--input visits --state", "--allow-http https://example.com"] {
        assert!(shell.fails(&deploy("check", options)).contains("is in use"));
    }
    assert!(
        shell
            .fails(&["function", "delete", "check"])
            .contains("topic \"checked\"")
    );
    shell.ok(&["topic", "alter", "checked", "--config", "produce.function="]);
    shell.ok(&["function", "delete", "check"]);
}
