//! Schedules, webhooks, connections and destinations.

use super::shell::Shell;

/// Splits a command at spaces, except within single quotes.
fn words(command: &str) -> Vec<&str> {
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
    for (verb, has_next) in [("pause", false), ("resume", true), ("take-over", true)] {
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
        shell.ok(&[noun, "delete", "a"]);
        assert!(shell.rows(&[noun, "list"]).is_empty());
    }
}
