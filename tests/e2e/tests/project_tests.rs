//! `millstream test`. Unit tests of the command line cover the errors in test files.

use millstream_e2e::{binary, guest, run_program};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// Writes the files of a project beside the conformance guest.
fn project(files: &[(&str, &str)]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let component = folder.path().join("conformance.wasm");
    std::fs::copy(guest::conformance("rust"), component).unwrap();
    for (name, content) in files {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    folder
}

/// Returns the exit code, and both outputs.
fn test(project: &Path, args: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(binary());
    command.arg("test").args(args).current_dir(project);
    let output = command.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(printed).unwrap())
}

/// `MILLSTREAM_SCALE` is the number of runs. With several, every core is kept busy.
#[test]
fn windows_timers_and_requests_give_equal_rows() {
    let outside = TcpListener::bind("127.0.0.1:0").unwrap();
    let vars = format!("outside = 'http://{}'", outside.local_addr().unwrap());
    let folder = project(&[("vars.toml", &vars)]);
    let shop = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/project_tests/shop/.");
    run_program(
        Command::new("cp").arg("-R").arg(shop).arg(folder.path()),
        "",
    );
    let is_loaded = AtomicBool::new(millstream_testing::is_long());
    let expected = (Some(0), "ok      tests/day.toml\n1 passed\n".to_owned());
    let other = std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                while is_loaded.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let runs = scope.spawn(|| {
            (0..millstream_testing::scale())
                .map(|run| (run, test(folder.path(), &["--vars", "vars.toml"])))
                .find(|(_, result)| *result != expected)
        });
        let other = runs.join();
        is_loaded.store(false, Ordering::Relaxed);
        other.unwrap()
    });
    if let Some((run, (_, printed))) = other {
        panic!("run {run}:\n{printed}");
    }
    outside.set_nonblocking(true).unwrap();
    assert_eq!(outside.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

const FAILING_PROJECT: &str = r#"
name = "shop"
[function.ask]
source = "conformance.wasm"
inputs = ["questions"]
outputs = ["answers"]
on_error = "skip"
http = ["https://crm.example.com"]
settings = { mode = "http", url = "https://crm.example.com/ask" }
[function.strict]
source = "conformance.wasm"
inputs = ["answers"]
outputs = ["checked"]
settings = { faults = true }
"#;
const FAILING_SQL: &str = "CREATE TABLE orders (amount bigint);
CREATE MATERIALIZED VIEW hourly WITH (lateness = '1 minute') AS
SELECT date_bin(INTERVAL '1 hour', _timestamp) AS hour, sum(amount) AS amount FROM orders GROUP BY hour";
const WRONG_ROWS: &str = r#"[[step]]
name = "a < b"
send.orders = [{ value = { amount = 1 } }, { value = { amount = 2 }, timestamp = 0 }]
sql = "SELECT amount FROM hourly"
rows = [{ amount = 3 }]"#;
const DIFFERENCE: &str = r#"FAILED  tests/rows.toml
  tests/rows.toml:4: step 1 (a < b): the rows differ (- expected, + found; 0 equal)
  - {"amount":3}
  + {"amount":1}
  the clock is at 2026-01-01T00:00:00Z
  the watermark of hourly is 2025-12-31T23:59:00.000Z; late rows: 1
"#;

#[test]
fn failures_name_their_place_and_cause() {
    let ask = |answer: &str, more: &str| {
        format!("http.'POST *' = {answer}\n[[step]]\nsend.questions = [{{ value = 1 }}]\n{more}")
    };
    let folder = project(&[
        ("project.toml", FAILING_PROJECT),
        ("sql/hourly.sql", FAILING_SQL),
        ("tests/rows.toml", WRONG_ROWS),
        (
            "tests/request.toml",
            "[[step]]\nsend.questions = [{ value = 1 }]",
        ),
        ("tests/skipped.toml", &ask("{ status = 404 }", "")),
        ("tests/stopped.toml", &ask("{ text = '!reject' }", "")),
        (
            "tests/text.toml",
            &ask("{ status = 404 }", "failed.ask = ['status 400']"),
        ),
        ("tests/topic.toml", &ask("{}", "expect.cheked = []")),
    ]);
    let (code, printed) = test(folder.path(), &["--junit", "junit.xml"]);
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains(DIFFERENCE), "{printed}");
    for (start, cause) in [
        (
            "tests/request.toml:2: step 1: ",
            r#"http."POST https://crm.example.com/ask" ="#,
        ),
        (
            "tests/skipped.toml:2: step 1: ",
            "failed records in ask: found 1, and `failed.ask` lists 0",
        ),
        ("+ ", "status 404"),
        ("- ", "status 400"),
        ("tests/stopped.toml:3: step 1: ", "rejected on request"),
        ("tests/topic.toml:4: step 1: ", "no topic \"cheked\""),
        ("error: ", "6 of 6 tests failed"),
    ] {
        let is_it = |line: &str| line.trim().starts_with(start) && line.contains(cause);
        assert!(printed.lines().any(is_it), "{start}{cause}\n{printed}");
    }
    let report = std::fs::read_to_string(folder.path().join("junit.xml")).unwrap();
    for part in [
        r#"<testsuite name="shop" tests="6" failures="6""#,
        "<failure message=\"tests/rows.toml:4: step 1 (a &lt; b): the rows differ",
        "\n+ {&quot;amount&quot;:1}\n",
    ] {
        assert!(report.contains(part), "{part}\n{report}");
    }
}

#[test]
fn queries_of_alerts_are_compiled() {
    let manifest = "name = 'shop'\n[alert.a]\nsql = 'SELECT n FROM foreign_topic'\n\
                    [alert.b]\nsql = 'SELECT id FROM stock'\n[alert.c]\nsql = 'SELECT nope FROM stock'";
    let folder = project(&[
        ("project.toml", manifest),
        (
            "sql/stock.sql",
            "CREATE TABLE stock (id bigint PRIMARY KEY)",
        ),
        ("tests/deep/a.toml", "[[step]]\nadvance = '1s'"),
    ]);
    let (code, printed) = test(folder.path(), &[]);
    assert_eq!(code, Some(1), "{printed}");
    for part in ["FAILED  tests/deep/a.toml", "alert/c: ", "nope"] {
        assert!(printed.contains(part), "{printed}");
    }
}

#[test]
fn all_files_are_checked_before_the_first_runs() {
    let folder = project(&[
        ("project.toml", "name = 'shop'"),
        ("tests/a.toml", "[[step]]\nadvance = '1s'"),
        ("tests/b/b.toml", "[[step]]\nadvnace = '1s'"),
        ("tests/c.toml", "[[step]]\nsend.t = 'c.jsonl'"),
        ("tests/c.jsonl", "{}\n\n{\"vlue\": 1}"),
    ]);
    let errors = "error: tests/b/b.toml:2: unknown key \"advnace\"; did you mean \"advance\"?\n\
                  tests/c.jsonl:3: unknown key \"vlue\"; did you mean \"value\"?\n";
    assert_eq!(test(folder.path(), &[]), (Some(2), errors.to_owned()));
    let (code, printed) = test(folder.path(), &["a.toml", "d.toml"]);
    assert_eq!(code, Some(2));
    assert!(printed.contains("no test has \"d.toml\""), "{printed}");
}
