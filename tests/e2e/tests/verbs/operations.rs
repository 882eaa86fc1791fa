//! The operations that schedules, alerts and delays share with the other kinds that have tasks.

use super::shell::Shell;

pub fn all(shell: &Shell<'_>) {
    shell.ok(&["topic", "create", "operated"]);
    shell.ok(&["bus", "create", "operated"]);
    shell.ok(&["destination", "create", "operated", "http://127.0.0.1:1"]);
    for (kind, options, values) in [
        (
            "schedule",
            &["--bus", "operated"][..],
            ["0 1 * * *", "0 2 * * *"],
        ),
        (
            "alert",
            &["--bus", "operated", "--destination", "operated", "--every"],
            ["1m", "2m"],
        ),
        ("delay", &["--waiting-bytes"], ["100000", "200000"]),
    ] {
        let run =
            |verb: &str, rest: &[&str]| shell.rows(&[&[kind, verb, "operated"], rest].concat());
        let spec = || run("describe", &[]).remove(0)["spec"].take();
        let [first, second] = values.map(|value| {
            run("create", &[options, &[value, "--replace"]].concat());
            spec()
        });
        assert_ne!(first, second);
        run("rollback", &[]);
        assert_eq!(spec(), first);
        run("rollback", &["--generation", "2"]);
        assert_eq!(spec(), second);
        run("restart", &[]);
        run("logs", &[]);
        run("delete", &[]);
    }
    shell.ok(&["destination", "delete", "operated"]);
    shell.ok(&["bus", "delete", "operated"]);
    shell.ok(&["topic", "delete", "operated", "--force"]);
}
