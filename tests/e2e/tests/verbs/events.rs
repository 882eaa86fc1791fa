//! Schedules, webhooks, connections, destinations and alerts.

use super::shell::Shell;
use millstream_e2e::eventually;
use std::time::Duration;

/// Splits a command at spaces, except within single quotes.
pub fn words(command: &str) -> Vec<&str> {
    let parts = command.split('\'').enumerate();
    parts
        .flat_map(|(index, part)| match index % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        })
        .collect()
}

pub fn schedules(shell: &Shell<'_>) {
    shell.ok(&words("bus create clock"));
    let create = "schedule create night --bus clock";
    for (options, expected) in [
        ("'61 * * * *'", "\"61 * * * *\" is invalid"),
        ("'cron(0 0 * * ? 2020)'", "no time in the future"),
        ("'at(2020-01-01T00:00:00)'", "in the time zone UTC"),
        ("'at(2020-01-01T00:00:00Z)'", "no time in the future"),
        (
            "'at(2126-01-01T00:00:00Z)' --time-zone Asia/Tokyo",
            "has an offset",
        ),
        ("'0 0 * * *' --time-zone Mars", "\"Mars\" is unknown"),
    ] {
        let error = shell.fails(&words(&format!("{create} {options}")));
        assert!(error.contains(expected), "{error}");
    }
    let night =
        format!("{create} '30 2 * * *' --time-zone Europe/Berlin --type due --data [1] --replace");
    let warnings = String::from_utf8(shell.run_with_input(&words(&night), "").stderr).unwrap();
    assert!(
        warnings.contains("occurs twice") && warnings.contains("does not occur"),
        "{warnings}"
    );
    for (verb, has_next) in [
        ("pause", false),
        ("resume", true),
        ("take-over", true),
        ("accept-loss", true),
    ] {
        shell.ok(&["schedule", verb, "night"]);
        assert_eq!(
            shell.rows(&words("schedule list"))[0]["next"].is_string(),
            has_next,
            "{verb}"
        );
    }
    assert_eq!(
        shell.rows(&words("schedule describe night"))[0]["spec"]["data"][0],
        1
    );
    shell.ok(&words("schedule delete night"));
}

pub fn webhooks_and_connections(shell: &Shell<'_>) {
    for (noun, options, listed) in [
        (
            "webhook",
            "--bus clock --signature github",
            "a,clock,github",
        ),
        (
            "connection",
            "--s3 s3://b/in --access-key-id id --region r --endpoint http://e",
            "a,s3,id,,s3://b/in",
        ),
        ("connection", "--basic ann", "a,basic,ann"),
        ("connection", "--api-key x-key", "a,api_key,x-key"),
        (
            "connection",
            "--oauth http://t --client-id c --scope s",
            "a,oauth,c,http://t",
        ),
        (
            "destination",
            "http://d --method put --connection a --rate 3",
            "a,PUT,http://d,a,3",
        ),
    ] {
        shell.ok_with_input(
            &words(&format!("{noun} create a --replace {options}")),
            "hush",
        );
        let list =
            shell.ok(&[noun, "list", "-o", "csv"]) + &shell.ok(&[noun, "list", "-o", "json"]);
        assert!(list.contains(listed) && !list.contains("hush"), "{list}");
    }
    assert!(
        shell
            .fails(&words("destination create a http://e"))
            .contains("already exists")
    );
    let refusal = shell.fails(&words("connection delete a"));
    assert!(
        refusal.contains(r#"in use by destination "a""#),
        "{refusal}"
    );
    for noun in ["webhook", "destination", "connection"] {
        assert_eq!(shell.rows(&[noun, "describe", "a"])[0]["name"], "a");
        shell.ok(&[noun, "delete", "a"]);
        assert!(shell.rows(&[noun, "list"]).is_empty());
    }
}

pub fn alerts(shell: &Shell<'_>) {
    for (options, expected) in [
        ("--sql 'DROP TABLE parts'", "must be one query"),
        ("--sql 'SELECT 1; SELECT 2'", "must be one query"),
        ("--sql 'SELECT n FROM absent'", "absent"),
        ("--to example.com/hush", "to: expected an address"),
        ("--every 0s", "every_seconds: expected 1 to"),
    ] {
        let error = shell.fails(&words(&format!("alert create bad {options}")));
        assert!(
            error.contains(expected) && !error.contains("hush"),
            "{error}"
        );
    }
    for sql in [
        "CREATE TABLE parts (n text)",
        "INSERT INTO parts VALUES ('1'), ('x')",
        "CREATE STREAM part_numbers WITH (on_error = 'dead-letter') AS SELECT n::bigint AS n FROM parts",
        "CREATE MATERIALIZED VIEW part_count AS SELECT count(*) AS n FROM parts",
    ] {
        shell.ok(&["sql", "-c", sql]);
    }
    shell.ok(&words("stream pause part_count"));
    let create = "alert create --replace --every 1s --for 0s --resolve-after 1h";
    let urls = "--to http://127.0.0.1:1/hush --heartbeat http://127.0.0.1:1/hush";
    shell.ok(&words(&format!("{create} health {urls}")));
    shell.ok(&words(&format!(
        "{create} stale --sql 'SELECT n FROM part_count WHERE n > 9'"
    )));
    let keys = [
        "alert health: deployment_blocked",
        "alert stale: deployment_blocked",
        "topic part_numbers-dead-letters: dead_letters",
    ];
    eventually("the keys fire", Duration::from_secs(60), || {
        let all = shell.rows(&words("alert list"));
        let fires = |key: &&str| all[0]["firing"].to_string().contains(key);
        (keys.iter().all(fires) && all[1]["firing"][0] == "error").then_some(())
    });
    let shown = [
        "alert list",
        "alert describe health",
        "alert logs health",
        "cluster status",
        "topic consume bus.system.health",
    ];
    for command in shown {
        let text = shell.ok(&words(command));
        assert!(
            text.contains("its messages can't be delivered") && !text.contains("hush"),
            "{command}: {text}"
        );
    }
    for verb in ["pause", "resume", "accept-loss", "take-over", "delete"] {
        shell.ok(&["alert", verb, "health"]);
    }
    shell.ok(&words("alert delete stale"));
    shell.ok(&words("stream delete part_numbers --yes"));
    shell.ok(&words("stream delete part_count --yes"));
}
