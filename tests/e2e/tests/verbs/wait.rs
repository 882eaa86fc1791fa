//! `millstream wait`, with a followed file and with a rule that holds a retry.

use crate::verbs::shell::Shell;
use serde_json::json;
use std::io::Write;

pub fn all(shell: &Shell<'_>) {
    let words = |line: &'static str| Vec::from_iter(line.split(' '));
    let path = shell.file("waited.jsonl", "{\"n\": 1}\n");
    // Only a barrier makes the source look at its file again within the test.
    let source = words(
        "connector create waited --type file --topic waited --set format=json-lines --set follow=true --set poll_interval_ms=3600000 --set",
    );
    shell.ok(&[&source[..], &[format!("path={path}").as_str()]].concat());
    let rule = r#"rule create passed --topic waited --pattern {"n":[2,3]} --to-topic passed"#;
    shell.ok(&words(rule));
    let mut file = std::fs::File::options().append(true).open(&path).unwrap();
    file.write_all(b"{\"n\": 2}\n").unwrap();
    let answer = shell.rows(&words("wait topic/passed --timeout 120"));
    assert_eq!(
        answer[0]["passed"],
        json!(["connector/waited", "rule/passed"])
    );
    let count = shell.rows(&["sql", "-c", "SELECT count(*) AS n FROM passed"]);
    assert_eq!(count[0]["n"], 1);

    let rule = r#"rule create stuck --no-wait --topic waited --pattern {"n":[3]} --to-url http://127.0.0.1:9/"#;
    shell.ok(&words(rule));
    file.write_all(b"{\"n\": 3}\n").unwrap();
    shell.ok(&words("wait passed"));
    let late = shell.fails(&words("wait stuck --timeout 1"));
    assert!(late.contains("not done after 1s: rule/stuck"), "{late}");
    let unknown = shell.fails(&words("wait view/stuck"));
    assert!(unknown.contains("no deployment or topic"), "{unknown}");
    for line in [
        "rule delete stuck --yes",
        "rule delete passed",
        "connector delete waited",
    ] {
        shell.ok(&words(line));
    }
}
