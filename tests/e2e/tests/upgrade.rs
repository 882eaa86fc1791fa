//! Every release leaves a data folder and a bucket in `tests/upgrade`, which all later commits must
//! open. `clients/python/upgrade.py` makes and checks their content.

use millstream_e2e::{Node, binary, eventually, run_program, run_script};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/upgrade");
/// Iceberg tables and connectors store absolute paths. So each node has a mount namespace, in which
/// the folder of its test is always at the same place.
const MOUNT: &str = r#"mkdir -p /tmp/millstream-upgrade &&
    mount --bind "$0" /tmp/millstream-upgrade &&
    exec env MILLSTREAM_SECRET_KEY=key-of-the-node "$@""#;
const SETTINGS: [&str; 12] = [
    "tier.url=/tmp/millstream-upgrade/bucket",
    "tier.backup.enable=true",
    "connector.folders=/tmp/millstream-upgrade/files",
    "sasl.users=root:root-password",
    "super.users=User:root;User:ANONYMOUS",
    "log.cleaner.backoff.ms=200",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "share.coordinator.state.topic.num.partitions=2",
    // Nothing expires while an archive gets older.
    "log.retention.ms=-1",
    "log.cleaner.delete.retention.ms=9000000000000",
    "offsets.retention.minutes=2147483647",
];

/// Starts a node after `prepare` has filled the folder of the test.
fn start_node(prepare: impl FnOnce(&Path)) -> Node {
    let runner = |folder: &Path| {
        prepare(folder);
        let folder = folder.to_str().unwrap();
        let words = ["unshare", "--map-root-user", "--mount", "sh", "-c"];
        let words = words.into_iter().chain([MOUNT, folder]);
        words.map(str::to_owned).collect()
    };
    Node::start_with_runner(runner, &SETTINGS)
}

fn run_step(node: &Node, step: &str, more: &[&str]) {
    let binary = binary();
    let paths = [binary.to_str().unwrap(), node.folder().to_str().unwrap()];
    let addresses = [node.kafka.as_str(), node.http.as_str()];
    let args = [&[step][..], &paths, &addresses, more].concat();
    let _ = run_script("upgrade.py", &args, &[]);
}

fn archives() -> Vec<PathBuf> {
    let entries = fs::read_dir(ARCHIVES).unwrap();
    let archives: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    assert!(archives.iter().any(|path| path.ends_with("0.1.0.tar.zst")));
    archives
}

fn unpack(archive: &Path, folder: &Path) {
    println!("{}", archive.display());
    let tar = tempfile::NamedTempFile::new().unwrap();
    zstd::stream::copy_decode(File::open(archive).unwrap(), tar.as_file()).unwrap();
    let mut command = Command::new("tar");
    command.arg("-xf").arg(tar.path()).arg("--no-same-owner");
    run_program(command.current_dir(folder), "");
}

fn start_on_copy(archive: &Path) -> Node {
    start_node(|folder| {
        unpack(archive, folder);
        let mut command = Command::new(binary());
        command.args(["cluster", "accept-copy"]);
        run_program(command.arg(folder.join("data")), "");
    })
}

#[test]
fn the_data_folder_of_every_release_continues() {
    for archive in archives() {
        run_step(&start_on_copy(&archive), "verify", &[]);
    }
}

/// Version 0.1.0 has made the archive from the file `views.sql` in it.
#[test]
fn a_view_whose_meaning_has_changed_stops_until_its_reset() {
    let node = start_on_copy(&Path::new(ARCHIVES).with_file_name("changed_views.tar.zst"));
    let sql = |query: &str| node.ok(&["sql", "-o", "csv", "-c", query]);
    let wait_for = |query: &str, words: &str| {
        eventually(query, Duration::from_mins(1), || {
            sql(query).contains(words).then_some(())
        });
    };
    sql("INSERT INTO sales SELECT * FROM sales");
    for (view, row) in [("joined", "Oslo,2"), ("times", "2026-01-01 10:00:00+00,2")] {
        let status = format!("SELECT * FROM system.materialized_views WHERE name = '{view}'");
        wait_for(&status, "reset it to earliest");
        node.ok(&["stream", "reset", view, "--yes", "--to", "earliest"]);
        wait_for(&status, "running");
        assert_eq!(
            sql(&format!("SELECT * FROM {view}"))
                .lines()
                .skip(1)
                .collect::<String>(),
            row
        );
    }
    wait_for(
        "SELECT * FROM system.materialized_views WHERE name = 'prices'",
        "state its decimal places",
    );
    sql(
        "CREATE OR REPLACE MATERIALIZED VIEW prices AS SELECT price::numeric(5, 1)::text AS v, count(*) AS n FROM sales GROUP BY 1",
    );
    wait_for("SELECT * FROM prices", "v,n\n1.5,2\n");
    assert_eq!(sql("SELECT * FROM unchanged"), "v,n\nOslo,2\n");
}

/// A build before the forms of `row` has made the archive from the file `views.sql` in it.
#[test]
fn existing_topics_keep_their_forms_and_keys() {
    let node = start_on_copy(&Path::new(ARCHIVES).with_file_name("original_forms.tar.zst"));
    let shop = crate::views::shop::Shop(&node);
    let project = node.folder().join("project");
    let statements = fs::read_to_string(node.folder().join("views.sql")).unwrap();
    let statements = Vec::from_iter(statements.lines());
    fs::create_dir_all(project.join("sql")).unwrap();
    fs::write(project.join("project.toml"), "name = 'old'").unwrap();
    fs::write(project.join("sql/t.sql"), statements[0]).unwrap();
    let schemas =
        || ["t-value", "v-key", "v-value", "s-value"].map(|it| node.ok(&["schema", "show", it]));
    let before = schemas();
    node.ok(&["apply", "--adopt", "-C", project.to_str().unwrap()]);
    for statement in &statements[2..] {
        shop.sql(&statement.replace("CREATE", "CREATE OR REPLACE"));
    }
    assert_eq!(schemas(), before);
    shop.sql(&statements[1].replace(", 1,", ", 2,"));
    shop.expect("SELECT ratio::int, raws[1] FROM t", &["2,ff00"]);
    shop.expect("SELECT ratio::int FROM v", &["2"]);
    shop.expect(
        "SELECT ratio::int FROM v WHERE at = '2026-01-01 10:00:00.5'",
        &["2"],
    );
    shop.expect("SELECT ratio::int, raw FROM s", &["1,ff00", "2,ff00"]);
    for statement in &statements[2..] {
        let nan = statement
            .replace("max(ratio)", "max(ratio * 'NaN'::float8)")
            .replace(", ratio FROM", ", ratio * 'NaN'::float8 AS ratio FROM");
        shop.sql(&nan.replace("CREATE", "CREATE OR REPLACE"));
    }
    shop.sql(statements[1]);
    shop.expect("SELECT ratio::text FROM v", &["NaN"]);
    shop.expect("SELECT ratio::text FROM s", &["1", "2", "NaN"]);
    assert_eq!(shop.rows("SELECT to_json(ratio) #>> '{}' FROM v"), ["NaN"]);
    // The archive's `decimals.sql` has two views over the Protobuf decimals 9.5 and 100.
    shop.sql("INSERT INTO p (price) VALUES ('20')");
    shop.expect("SELECT n FROM counted", &["3"]);
    shop.expect_failure("highest", "reset it to earliest");
    node.ok(&["stream", "reset", "highest", "--yes", "--to", "earliest"]);
    shop.expect(
        "SELECT state FROM system.materialized_views WHERE name = 'highest'",
        &["running"],
    );
    shop.expect("SELECT price FROM highest", &["100"]);
}

/// The steps get their queries before the input's schema gets its keywords. They are then stored as
/// version 0.1.0 stored them, which ignored these keywords.
#[test]
fn earlier_steps_give_no_wrong_answers_on_inferred_or_encoded_values() {
    use crate::views::shop::Shop;
    const PAYS: &str = r#"WHERE pod @> '{"team": "pay"}'"#;
    let mut node = start_on_copy(&Path::new(ARCHIVES).with_file_name("original_forms.tar.zst"));
    let mut schema = serde_json::json!({"type": "object", "properties": {
        "due": {"type": "integer"},
        "pod": {"type": "object", "properties": {"app": {"type": "string"}}},
    }});
    let register = |schema: &serde_json::Value| {
        let file = node.folder().join("hosts.json");
        fs::write(&file, schema.to_string()).unwrap();
        node.ok(&[
            "schema",
            "register",
            "hosts-value",
            file.to_str().unwrap(),
            "--type",
            "json",
        ]);
    };
    node.ok(&["topic", "create", "hosts"]);
    register(&schema);
    let shop = Shop(&node);
    shop.sql("INSERT INTO hosts (due) VALUES (1)");
    shop.sql("CREATE OR REPLACE STREAM s AS SELECT pod FROM hosts");
    shop.sql("CREATE OR REPLACE MATERIALIZED VIEW v AS SELECT pod FROM s");
    shop.sql(&format!(
        "CREATE MATERIALIZED VIEW paying AS SELECT count(*) AS n FROM s {PAYS}"
    ));
    shop.sql("CREATE STREAM days AS SELECT due FROM hosts");
    node.ok(&["wait", "stream/days", "view/v", "view/paying"]);
    schema["millstream.inferred"] = true.into();
    schema["properties"]["due"]["millstream.encoding"] = "io.debezium.time.Date".into();
    register(&schema);
    node.kill_and_restart();

    let shop = Shop(&node);
    for copy in ["s", "v"] {
        let refusal = node.fails(&["sql", "-c", &format!("SELECT 1 FROM {copy} {PAYS}")]);
        assert!(refusal.contains("_value->'pod'"), "{refusal}");
    }
    shop.expect_failure("paying", "reading pod as JSON");
    eventually("the stream stops", Duration::from_mins(1), || {
        let described = node.run(&["stream", "describe", "days", "-o", "json"]);
        String::from_utf8_lossy(&described.stdout)
            .contains("Debezium's encoding")
            .then_some(())
    });
    shop.sql("INSERT INTO hosts (due) VALUES (2)");
    shop.sql("CREATE OR REPLACE STREAM days AS SELECT due::bigint AS due FROM hosts");
    shop.expect("SELECT due FROM days", &["1", "2"]);

    // A struct that the stream builds from plain fields has all of its members.
    node.ok(&["topic", "create", "apps"]);
    schema["properties"] = serde_json::json!({"app": {"type": "string"}});
    shop.register("apps-value", &schema);
    shop.sql("CREATE OR REPLACE STREAM s AS SELECT named_struct('app', app) AS pod FROM apps");
    shop.expect(&format!("SELECT count(*) FROM s {PAYS}"), &["0"]);
}

#[test]
fn the_bucket_of_every_release_restores_a_cluster() {
    for archive in archives() {
        let node = start_node(|folder| {
            unpack(&archive, folder);
            fs::remove_dir_all(folder.join("data")).unwrap();
        });
        run_step(&node, "restore", &[]);
    }
}

#[test]
#[ignore = "a step of a release: adds the archive of this version to the repository"]
fn write_the_fixture() {
    let archive = Path::new(ARCHIVES).join(concat!(env!("CARGO_PKG_VERSION"), ".tar.zst"));
    assert!(
        !archive.exists(),
        "{} exists, and must never change; raise the version in Cargo.toml first",
        archive.display()
    );
    let source = Node::start(&[]);
    let mut node = start_node(|_| ());
    run_step(&node, "create", &[&source.kafka]);
    assert!(node.stop(), "{}", node.log());
    let mut command = Command::new("tar");
    command
        .args(["-cf", "all.tar", "--sparse", "--sort=name"])
        .args(["--owner=0", "--group=0", "--numeric-owner"])
        // Compiled functions are a large cache that fits only one binary and processor.
        .arg("--exclude=*.code")
        .args(["bucket", "data", "files", "project", "expected.json"]);
    run_program(command.current_dir(node.folder()), "");
    let tar = File::open(node.folder().join("all.tar")).unwrap();
    fs::create_dir_all(ARCHIVES).unwrap();
    fs::write(archive, zstd::encode_all(tar, 19).unwrap()).unwrap();
}
