//! Delays. `bus/tests/bus/delays.rs` checks their times.

use super::shell::Shell;
use millstream_e2e::eventually;
use std::time::Duration;

const PROJECT: &str = r#"name = "reminders"
[topic.mails]
[delay.mails]
waiting_bytes = 100000
[rule.remind]
input = { topic = "signups" }
pattern = { n = [1] }
target = { topic = "mails.delayed" }
[topic.signups]
[bus.once]
[schedule.launch]
bus = "once"
expression = "at(2126-01-01T02:10:00+02:00)"
"#;
const TEST: &str = r#"start = 2126-01-01T00:00:00Z
[[step]]
send."mails.delayed" = [
  { value = "hi", headers = { "millstream.deliver.after" = "60000" } },
  { value = "no", headers = { "millstream.deliver.after" = "60000", "millstream.deliver.id" = "a" } },
]
advance = "59s"
expect.mails = []
[[step]]
send."mails.delayed" = [{ key = "k", headers = { "millstream.deliver.id" = "a" } }]
advance = "1s"
expect.mails = [{ value = "hi" }]
expect."bus.once" = []
[[step]]
advance = "1d"
sql = 'SELECT count(*) AS n FROM "bus.once"'
rows = [{ n = 1 }]
"#;

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

pub fn all(shell: &Shell<'_>) {
    commands(shell);
    project(shell);
}

fn commands(shell: &Shell<'_>) {
    let fails = |command: &str, expected: &str| {
        let error = shell.fails(&words(command));
        assert!(error.contains(expected), "{error}");
    };
    fails("delay create later", "millstream topic create later");
    shell.ok(&words(
        "topic create later --partitions 1 --config cleanup.policy=compact",
    ));
    shell.ok(&words("topic create later.delayed --partitions 1"));
    fails("delay create later", "message.timestamp.type=LogAppendTime");
    shell.ok(&words(
        "topic alter later.delayed --config message.timestamp.type=LogAppendTime",
    ));
    fails(
        "delay create later --dead-letter-topic later",
        "another topic",
    );
    shell.ok(&words("delay create later --from earliest"));
    fails("delay create later --waiting-bytes 9", "--replace");
    shell.ok(&words(
        "delay create later --replace --dead-letter-topic undelivered --state-bytes 9999999 --waiting-bytes 99999",
    ));
    let produce = |options: &str, value: &str| {
        let command = format!("topic produce later.delayed -H millstream.deliver.{options}");
        shell.ok_with_input(&words(&command), value);
    };
    produce("after=99999999 -k k", "waits");
    produce("after=1", "keyless");
    // A compacted target refuses a record without a key, when it is due.
    shell.lines_of("undelivered", 1);
    let letter = shell.ok(&words("topic consume undelivered -o json"));
    assert!(
        letter.contains("rejected") && letter.contains("later.delayed"),
        "{letter}"
    );
    shell.ok(&words("wait delay/later"));
    for verb in ["accept-loss", "pause", "take-over", "resume", "restart"] {
        shell.ok(&["delay", verb, "later"]);
    }
    shell.ok(&words("delay reset later --to latest --yes"));
    shell.ok(&words(
        "delay reset later --partition later.delayed:0 --to latest",
    ));
    let listed = shell.rows(&words("delay list")).remove(0);
    assert_eq!(listed["waiting"], 1);
    assert!(listed["next_due"].is_string(), "{listed}");
    fails("delay delete later", "--force");
    shell.ok(&words("delay purge later --yes"));
    assert_eq!(shell.rows(&words("delay describe later"))[0]["waiting"], 0);
    shell.ok(&words("wait delay/later"));
    shell.ok(&words("topic delete later"));
    produce("after=1 -k k", "lost target");
    eventually("the delay fails", Duration::from_secs(30), || {
        (shell.rows(&words("delay list"))[0]["state"] == "failed").then_some(())
    });
    shell.ok(&words("delay restart later --failed"));
    shell.ok(&words("delay delete later --force"));
    fails("topic describe later.delayed", "later.delayed");
}

fn project(shell: &Shell<'_>) {
    let [folder, copy] = ["reminders", "reminders-copy"].map(|name| shell.path(name));
    std::fs::create_dir_all(shell.path("reminders/tests")).unwrap();
    shell.file("reminders/project.toml", PROJECT);
    shell.file("reminders/tests/mails.toml", TEST);
    shell.ok(&["test", "--project", &folder]);
    shell.ok(&["apply", "--project", &folder]);
    shell.ok(&["diff", "--exit-code", "--project", &folder]);
    shell.ok(&["export", &copy, "--only", "reminders"]);
    shell.ok(&["diff", "--exit-code", "--project", &copy]);
    let later = "topic produce mails.delayed -H millstream.deliver.after=999999";
    shell.ok_with_input(&words(later), "waits");
    shell.file(
        "reminders/project.toml",
        "name = 'reminders'\n[topic.mails]\n[topic.signups]\n[bus.once]",
    );
    let prune = [
        "apply",
        "--project",
        &folder,
        "--prune",
        "--accept-loss",
        "rule/remind",
    ];
    let refusal = shell.run_with_input(&prune, "");
    let printed = String::from_utf8([refusal.stdout, refusal.stderr].concat()).unwrap();
    assert!(
        !refusal.status.success() && printed.contains("waiting records: 1"),
        "{printed}"
    );
    shell.ok(&[&prune[..], &["--accept-loss", "delay/mails"]].concat());
    assert!(shell.rows(&words("delay list")).is_empty());
}
