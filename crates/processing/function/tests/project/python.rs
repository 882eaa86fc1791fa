//! Files and late imports of a function in Python.

use super::{cache, trial};
use millstream_function::project::{Language, Template, TrialRow, build, scaffold, test};
use millstream_runtime::Runtime;
use std::path::Path;

/// Each record is an expression, so that the build touches none of the modules.
const APP: &str = r#"from importlib import import_module as m
def is_missing(name):
    try:
        m(name)
    except ImportError:
        return True
def process(record, out):
    out.value(str(eval(record.text())))
"#;

/// Expression with its value, or with the start of its error message.
const CASES: [(&str, Result<&str, &str>); 17] = [
    (
        "m('jwt').encode({'a': 1}, 'k' * 32)[-43:]",
        Ok("my-kOB7MF3Vt_fMXjZM0xnd7Y6NrppxjuGoEnT7vu6g"),
    ),
    (
        "m('jwt').decode(m('jwt').encode({'a': 1}, 'k' * 32), 'k' * 32, ['HS256'])",
        Ok("{'a': 1}"),
    ),
    (
        "exec('import ssl; ssl.create_default_context()')",
        Err("NotImplementedError"),
    ),
    (
        "m('datetime').datetime(2024, 7, 1, tzinfo=m('zoneinfo').ZoneInfo('Asia/Kathmandu'))",
        Ok("2024-07-01 00:00:00+05:45"),
    ),
    (
        "'Europe/Berlin' in m('zoneinfo').available_timezones()",
        Ok("True"),
    ),
    (
        "m('pytz').timezone('Europe/Berlin').localize(m('datetime').datetime(2024, 7, 1))",
        Ok("2024-07-01 00:00:00+02:00"),
    ),
    (
        "m('phonenumbers').parse('020 8366 1177', 'GB').country_code",
        Ok("44"),
    ),
    (
        "m('xml.etree.ElementTree').fromstring('<a>text</a>').text",
        Ok("text"),
    ),
    ("'\u{436}'.encode('cp1251').hex()", Ok("e6")),
    (
        "m('importlib.metadata').metadata('pytz')['Name']",
        Ok("pytz"),
    ),
    (
        "[file.read_text() for file in m('importlib.resources').files('rates').glob('*.csv')]",
        Ok("['EUR,1']"),
    ),
    ("m('logging').info('late')", Ok("None")),
    (
        "m('urllib.request').urlopen('http://localhost:1')",
        Err("URLError"),
    ),
    ("open(m('pytz').__file__, 'w')", Err("OSError")),
    (
        "open(__file__.replace('app.py', 'token.txt'))",
        Err("FileNotFoundError"),
    ),
    ("open('/etc/passwd')", Err("FileNotFoundError")),
    ("m('os').listdir('/')", Err("FileNotFoundError")),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; `cargo xtask test --all` runs it"]
async fn packages_stay_readable_and_other_files_do_not() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("files");
    scaffold(&project, Language::Python, Template::Transform, "files").unwrap();
    std::fs::create_dir(project.join("rates")).unwrap();
    for (path, content) in [
        ("app.py", APP),
        ("requirements.txt", "phonenumbers\npyjwt\npytz\ntzdata\n"),
        ("rates/__init__.py", ""),
        ("rates/today.csv", "EUR,1"),
        ("token.txt", "secret"),
    ] {
        std::fs::write(project.join(path), content).unwrap();
    }
    let built = build(&project, &cache()).unwrap_or_else(|error| panic!("{error}"));
    let trial = trial(&built.path, "{}", CASES.map(|(expression, _)| expression));
    let report = test(&Runtime::real(), trial).await.unwrap();
    assert_eq!(report.rows.len(), CASES.len(), "{report:?}");
    for ((expression, expected), row) in CASES.iter().zip(&report.rows) {
        let is_expected = match (expected, row) {
            (Ok(expected), TrialRow::Written { value, .. }) => value.as_deref() == Some(*expected),
            (Err(expected), TrialRow::Failed { message, .. }) => message.starts_with(expected),
            _ => false,
        };
        assert!(is_expected, "{expression}: {row:?}");
    }
    assert!(
        report.log.iter().any(|line| line.message == "late"),
        "{report:?}"
    );
    guide_lists_the_missing_modules(&built.path).await;
}

async fn guide_lists_the_missing_modules(component: &Path) {
    let missing = "', '.join(f'`{name}`' for name in sorted(m('sys').stdlib_module_names) \
                   if name[0] != '_' and name != 'antigravity' and is_missing(name))";
    let mut trial = trial(component, "{}", [missing]);
    trial.limits.cpu_ms = 60_000;
    trial.limits.memory_bytes = 256 << 20;
    let report = test(&Runtime::real(), trial).await.unwrap();
    let TrialRow::Written {
        value: Some(list), ..
    } = &report.rows[0]
    else {
        panic!("{report:?}");
    };
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/guides/functions-python.md");
    let guide = std::fs::read_to_string(path).unwrap().replace("\n  ", " ");
    assert!(
        guide.contains(&format!("cannot be imported: {list}.")),
        "{list}"
    );
}
