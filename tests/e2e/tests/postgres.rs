//! PostgreSQL's clients against a node: psql, the JDBC driver, psycopg, SQLAlchemy, asyncpg, pgx,
//! pandas, polars, ADBC, dbt, postgres_fdw, Ibis, Django, Sequelize, TypeORM, Drizzle and Superset.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, binary, clients_folder, eventually, run_program};
use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Returns the command of a program that uses libpq, without the connection settings of this
/// machine.
fn client(program: impl AsRef<OsStr>, node: &Node) -> Command {
    let mut command = Command::new(program);
    let (host, port) = node.postgres.split_once(':').unwrap();
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("PG")) {
        command.env_remove(name);
    }
    command.envs([
        ("PGHOST", host),
        ("PGPORT", port),
        ("PGUSER", "ada"),
        ("MILLSTREAM_HTTP", &node.http),
        ("MILLSTREAM_KAFKA", &node.kafka),
        ("LC_ALL", "C"),
    ]);
    command
}

pub fn psql(node: &Node, options: &str) -> Command {
    let mut command = client("psql", node);
    command.args([
        "-XAtw",
        "-v",
        "ON_ERROR_STOP=1",
        &format!("dbname=any {options}"),
    ]);
    command
}

fn script(node: &Node, name: &str) {
    script_in(&clients_folder().join("python"), node, name);
}

fn script_in(environment: &Path, node: &Node, name: &str) {
    run_program(&mut python(environment, node, name), "");
    assert!(!node.log().contains("panicked"), "{}", node.log());
}

fn python(environment: &Path, node: &Node, name: &str) -> Command {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../clients/python/postgres")
        .join(name);
    let mut command = client(environment.join("bin/python"), node);
    command.arg("-B").arg(path);
    command
}

fn refusal(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(!output.status.success(), "{command:?} succeeded");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn psql_describes_and_queries_topics() {
    let node = Node::start(&[]);
    let columns = "who|text|||\namount|double precision|||\n_partition|integer||not null|\n_offset|bigint||not null|\n\
        _timestamp|timestamp with time zone||not null|\n_key|text|||\n_headers|jsonb||not null|\n";
    let session = [
        (
            "CREATE TABLE orders (who text, amount float8);",
            "CREATE TABLE\n",
        ),
        (
            "INSERT INTO orders VALUES ('ada', 120.5), ('bob', 80);",
            "INSERT 0 2\n",
        ),
        (
            "CREATE VIEW large AS SELECT who FROM orders WHERE amount > 100;",
            "CREATE VIEW\n",
        ),
        (
            "BEGIN; SELECT * FROM large; COMMIT;",
            "BEGIN\nada\nCOMMIT\n",
        ),
        (
            r"\d",
            "public|large|view|ANONYMOUS\npublic|orders|table|ANONYMOUS\n",
        ),
        (r"\dt", "public|orders|table|ANONYMOUS\n"),
        (r"\dt+ ord*", "public|orders|table|ANONYMOUS|permanent|||\n"),
        (r"\d orders", columns),
        (r"\d+ large", "who|text||||plain|\n"),
        (r"\dn", "public|ANONYMOUS\nsystem|ANONYMOUS\n"),
        (r"\df", ""),
    ];
    let input = session.map(|(typed, _)| typed).join("\n");
    assert_eq!(
        run_program(&mut psql(&node, ""), &input),
        session.map(|(_, printed)| printed).concat()
    );
    assert!(
        run_program(&mut psql(&node, ""), "\\l\n\\du").starts_with("millstream|ANONYMOUS|UTF8|")
    );
}

/// Runs a script on a node with the administrator `root` and the user `ann`.
fn script_with_users(name: &str) {
    let node = Node::start(&["sasl.users=root:secret,ann:secret", "super.users=User:root"]);
    let mut script = python(&clients_folder().join("python"), &node, name);
    script.envs([
        ("MILLSTREAM_USER", "root"),
        ("MILLSTREAM_PASSWORD", "secret"),
    ]);
    run_program(script.env("MILLSTREAM_BINARY", binary()), "");
}

#[test]
fn kept_lookups_answer_as_the_planner_does() {
    script_with_users("key_lookups.py");
}

#[test]
fn kept_plans_answer_as_fresh_ones_do() {
    script_with_users("kept_plans.py");
}

#[test]
fn migrations_create_and_drop_indexes() {
    script_with_users("index_statements.py");
}

#[test]
fn queries_by_an_index_equal_postgres() {
    let database = oracle();
    let url = database.url("c");
    let mut node = Node::start(&[]);
    let run = |node: &Node, step: &str| {
        let mut script = python(&clients_folder().join("python"), node, "indexes.py");
        run_program(script.args([&url, step]), "");
    };
    run(&node, "create");
    for (round, seed) in millstream_testing::seeds(2).iter().enumerate() {
        if round > 0 {
            node.kill_and_restart();
        }
        run(&node, &seed.to_string());
    }
}

#[test]
fn first_lookups_share_the_build_of_an_index() {
    let mut node = Node::start(&["sql.concurrency=2", "sql.memory.bytes=268435456"]);
    let run = |node: &Node, step: &str| {
        let mut script = python(&clients_folder().join("python"), node, "first_lookups.py");
        run_program(script.arg(step), "");
    };
    run(&node, "create");
    node.kill_and_restart();
    run(&node, "restarted");
}

#[test]
fn jdbc_logs_in_and_reads_metadata_and_cursors() {
    let node = Node::start(&["sasl.users=root:secret"]);
    let jdbc = clients_folder().join("java/jdbc");
    let path = format!("{0}/classes:{0}/libs/*", jdbc.display());
    let url = format!(
        "jdbc:postgresql://{}/millstream?user=root&password=secret",
        node.postgres
    );
    run_program(
        Command::new("java").args(["-XX:TieredStopAtLevel=1", "-cp", &path, "Jdbc", &url]),
        "",
    );
}

#[test]
fn the_catalog_shows_primary_keys() {
    let node = Node::start(&[]);
    script(&node, "primary_keys.py");
    let described = run_program(client("psql", &node).args(["-X", "-c", r"\d orders"]), "");
    let index = r#""orders_pkey" PRIMARY KEY, btree ("Shop, name", id)"#;
    assert!(described.contains(index), "{described}");
}

#[test]
fn values_and_catalog_are_those_that_tools_expect() {
    let node = Node::start(&[]);
    script(&node, "values.py");
    script(&node, "tools.py");
    let error = refusal(&mut client("pg_dump", &node));
    let words = "pg_dump is not supported: Millstream is not an OLTP database";
    assert!(error.contains(words), "{error}");
}

#[test]
fn statements_create_write_and_list() {
    let mut node = Node::start(&[]);
    script(&node, "statements.py");
    node.kill_and_restart();
    assert!(node.ok(&["sql", "-c", "SHOW VIEWS"]).contains("top"));
    assert_eq!(
        run_program(&mut psql(&node, ""), "SELECT id FROM items ORDER BY id"),
        "1\n2\n3\n"
    );
}

#[test]
fn views_outlive_the_node_that_created_them() {
    let mut cluster = Cluster::start(3, &["postgres.max.connections=4"]);
    script(&cluster.nodes[1], "session.py");
    assert!(cluster.nodes[1].stop());
    eventually(
        "another node answers from the view",
        Duration::from_secs(60),
        || {
            let output = psql(&cluster.nodes[2], "")
                .args(["-c", "SELECT n FROM one"])
                .output()
                .unwrap();
            (output.stdout == b"a\n").then_some(())
        },
    );
}

#[test]
fn users_log_in_over_tls_and_have_only_their_rights() {
    let key = rcgen::KeyPair::generate().unwrap();
    let pem = tempfile::NamedTempFile::new().unwrap();
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "app");
    std::fs::write(
        &pem,
        key.serialize_pem() + &params.self_signed(&key).unwrap().pem(),
    )
    .unwrap();
    let pem = pem.path().display();
    let [keys, trust] = ["key", "trust"]
        .map(|store| format!("listener.name.postgres.ssl.{store}store.location={pem}"));
    let node = Node::start(&[
        "sasl.users=root:secret,ann:other",
        "super.users=User:root",
        "ssl.client.auth=requested",
        &keys,
        &trust,
    ]);
    let user = |options: &str| {
        let options = format!(
            "host=localhost hostaddr=127.0.0.1 sslmode=verify-full sslrootcert={pem} {options}"
        );
        run_program(&mut psql(&node, &options), "SELECT current_user")
    };
    assert_eq!(user("user=ann password=other"), "ann\n");
    assert_eq!(
        user(&format!("user=root sslcert={pem} sslkey={pem}")),
        "CN=app\n"
    );
    for (options, words) in [
        ("user=ann password=secret", "password authentication failed"),
        (
            "user=nobody password=secret",
            "password authentication failed",
        ),
        ("user=ann", "no password supplied"),
        ("user=ann password=other sslmode=disable", "needs TLS"),
    ] {
        assert!(
            refusal(&mut psql(&node, options)).contains(words),
            "{options}"
        );
    }
    for (operation, topic) in [
        ("read", "open"),
        ("describe", "listed"),
        ("write", "inbox"),
        ("all", "ann_"),
    ] {
        node.ok(&[
            "acl",
            "create",
            "ann",
            "--operation",
            operation,
            "--topic",
            topic,
            "--prefixed",
        ]);
    }
    script(&node, "permissions.py");
}

#[test]
fn only_the_default_port_falls_back_and_remote_clients_need_users() {
    let nodes = [
        Node::start_on_default_ports(),
        Node::start_on_default_ports(),
        Node::start(&["postgres.listener=off"]),
    ];
    assert_ne!(nodes[0].cluster, nodes[1].cluster);
    assert!(nodes[0].postgres != nodes[1].postgres && nodes[2].postgres.is_empty());
    for (address, words) in [
        (nodes[0].postgres.as_str(), "--postgres HOST:PORT"),
        ("0.0.0.0:0", "without authentication"),
    ] {
        let mut serve = Command::new(binary());
        serve.args([
            "serve",
            "--kafka",
            "127.0.0.1:0",
            "--http",
            "127.0.0.1:0",
            "--postgres",
            address,
            "--data-dir",
        ]);
        assert!(
            refusal(serve.arg(nodes[0].folder().join("other"))).contains(words),
            "{address}"
        );
    }
}

#[test]
fn clients_copy_rows_and_use_cursors_and_arrays() {
    let node = Node::start(&[]);
    assert_eq!(
        run_program(&mut client(clients_folder().join("go/pgx"), &node), ""),
        "1,Oslo,12.50,2026-01-02 03:04:05+00,\"{4,5}\"\n2,,,,\n"
    );
    let typed = "\\copy trips (id, city) from stdin csv header\nid,city\n3,\"a\tb\"\n\\.\n\
        \\copy (SELECT id, city FROM trips ORDER BY id) to stdout\n";
    assert_eq!(
        run_program(&mut psql(&node, ""), typed),
        "COPY 1\n1\tOslo\n2\t\\N\n3\ta\\tb\n"
    );
    script(&node, "transfers.py");
}

#[test]
fn tables_with_a_primary_key_change_and_drop() {
    script(&Node::start(&[]), "tables.py");
}

#[test]
fn tables_keep_their_rows_and_change_their_shape() {
    script(
        &Node::start(&["log.retention.bytes=1000000"]),
        "table_changes.py",
    );
}

#[test]
fn examples_of_the_flink_guide_give_their_rows() {
    script(&Node::start(&[]), "flink_guide.py");
}

#[test]
fn a_stream_sets_the_time_of_its_records() {
    script(&Node::start(&[]), "record_time.py");
}

#[test]
fn transactions_write_all_rows_or_none() {
    script(
        &Node::start(&["sql.memory.bytes=33554432"]),
        "transactions.py",
    );
}

#[test]
fn statements_that_spill_give_their_rows_once() {
    script(&Node::start(&["sql.memory.bytes=4194304"]), "spill.py");
}

#[test]
fn updates_on_two_nodes_are_not_lost() {
    let cluster = Cluster::start(3, &[]);
    let (_, port) = cluster.nodes[1].postgres.split_once(':').unwrap();
    let environment = clients_folder().join("python");
    let mut script = python(&environment, &cluster.nodes[0], "conflicts.py");
    run_program(script.env("OTHER_PORT", port), "");
}

#[test]
fn random_transactions_equal_postgres() {
    script_with_postgres("random_writes.py", &["1"]);
}

#[test]
fn isolation_levels_equal_postgres() {
    script_with_postgres("isolation.py", &[]);
}

#[test]
fn queries_see_whole_commits_beside_steady_writers() {
    let cluster = Cluster::start(3, &["sql.time.ms=15000"]);
    let port = |node: &Node| node.postgres.split_once(':').unwrap().1.to_owned();
    let ports = Vec::from_iter(cluster.nodes.iter().map(port)).join(",");
    let environment = clients_folder().join("python");
    let mut script = python(&environment, &cluster.nodes[0], "steady_writers.py");
    run_program(script.env("PORTS", ports), "");
}

#[test]
fn table_writes_survive_transactions_schemas_and_partitions() {
    script(&Node::start(&[]), "table_writes.py");
}

#[test]
fn table_keys_of_other_writers_are_checked() {
    script(&Node::start(&[]), "table_keys.py");
}

#[test]
fn table_writes_continue_after_a_crash_in_an_insert() {
    // The limit is below the timeout of the transaction.
    let mut node = Node::start(&["sql.time.ms=30000"]);
    script(&node, "unfinished_insert.py");
    node.kill_and_restart();
    let statements = "UPDATE t SET n = n + 1 WHERE id = 0;".repeat(2) + "SELECT max(n) FROM t;";
    assert_eq!(
        run_program(&mut psql(&node, ""), &statements),
        "UPDATE 1\nUPDATE 1\n2\n"
    );
}

#[test]
fn table_writes_continue_without_a_node_that_died_in_an_insert() {
    // The limit is below the timeout of the transaction.
    let mut cluster = Cluster::start(3, &["sql.time.ms=40000"]);
    script(&cluster.nodes[0], "unfinished_insert.py");
    cluster.nodes[0].kill();
    cluster.until_fenced(0);
    let statements = "UPDATE t SET n = n + 1 WHERE id = 0; SELECT count(*) FROM t;";
    assert_eq!(
        run_program(&mut psql(&cluster.nodes[1], ""), statements),
        "UPDATE 1\n1\n"
    );
}

#[test]
fn queries_and_views_use_their_time_zones() {
    script(&Node::start(&[]), "time_zones.py");
}

#[test]
fn startup_parameters_apply_or_refuse_the_connection() {
    script(&Node::start(&[]), "startup.py");
}

#[test]
fn all_statements_follow_the_search_path() {
    script(&Node::start(&[]), "search_path.py");
}

#[test]
fn columns_behave_as_their_announced_types() {
    script(&Node::start(&[]), "announced_types.py");
}

#[test]
fn writes_return_their_rows() {
    script(&Node::start(&[]), "returning.py");
}

#[test]
fn catalog_loads_only_the_columns_that_a_query_can_return() {
    script(&Node::start(&[]), "catalog_cost.py");
}

/// Starts a PostgreSQL whose database `c` sorts texts as we do.
fn oracle() -> Database {
    let database = Database::start_with(Engine::Postgres, &[("jit", "off")]);
    let create = "CREATE DATABASE c TEMPLATE template0 LOCALE 'C' ENCODING 'UTF8'";
    let url = database.url("postgres");
    run_program(Command::new("psql").args(["-Xc", create, &url]), "");
    database
}

fn compare_with_postgres(args: &[&str]) {
    script_with_postgres("comparison.py", args);
}

/// Runs a script with a new node and a new PostgreSQL, and prints its summary.
fn script_with_postgres(name: &str, args: &[&str]) {
    let database = oracle();
    let node = Node::start(&[]);
    let mut script = python(&clients_folder().join("python"), &node, name);
    eprint!(
        "{}",
        run_program(script.arg(database.url("c")).args(args), "")
    );
}

#[test]
fn queries_by_key_equal_postgres() {
    let database = oracle();
    let url = database.url("c");
    let mut node = Node::start(&[]);
    let run = |node: &Node, step: &str| {
        let mut script = python(&clients_folder().join("python"), node, "by_key.py");
        run_program(script.args([&url, step]), "");
    };
    run(&node, "create");
    let tables = database.sql(
        "c",
        "SELECT string_agg(tablename, ',') FROM pg_tables WHERE schemaname = 'public'",
    );
    let source = format!(
        "connector create pg --type postgres-cdc --partitions 2 --set url={url} --set tables={tables}"
    );
    node.ok(&Vec::from_iter(source.split(' ')));
    for (round, seed) in millstream_testing::seeds(2).iter().enumerate() {
        if round > 0 {
            node.kill_and_restart();
        }
        run(&node, &seed.to_string());
    }
}

fn seed_range(count: u64) -> String {
    let seeds = Vec::from_iter(millstream_testing::seeds(count).iter());
    format!("{}..{}", seeds[0], seeds[seeds.len() - 1] + 1)
}

#[test]
fn names_of_stored_columns_equal_postgres() {
    compare_with_postgres(&["names"]);
}

#[test]
fn chained_joins_and_far_times_equal_postgres() {
    compare_with_postgres(&["nested", "joins", "times"]);
}

#[test]
#[ignore = "long; cargo xtask test --all runs it"]
fn generated_casts_equal_postgres() {
    compare_with_postgres(&["nested", "casts"]);
}

#[test]
fn sample_of_signatures_equals_postgres() {
    script_with_postgres("signatures.py", &["sample"]);
}

#[test]
#[ignore = "long; cargo xtask test --all runs it"]
fn all_signatures_equal_postgres() {
    script_with_postgres("signatures.py", &[]);
}

#[test]
fn generated_patterns_and_number_templates_equal_postgres() {
    script_with_postgres("patterns.py", &[]);
}

#[test]
fn generated_time_texts_equal_postgres() {
    script_with_postgres("time_texts.py", &[]);
}

#[test]
fn odd_json_hides_no_other_member() {
    script(&Node::start(&[]), "odd_json.py");
}

#[test]
fn generated_queries_equal_postgres() {
    compare_with_postgres(&["queries", &seed_range(200)]);
}

#[test]
fn generated_queries_of_few_rows_equal_postgres() {
    compare_with_postgres(&["few", &seed_range(150)]);
}

#[test]
fn joins_by_key_equal_postgres_with_and_without_our_rules() {
    compare_with_postgres(&["rules", &seed_range(60)]);
}

#[test]
#[ignore = "long; cargo xtask test --all runs it"]
fn generated_views_equal_postgres() {
    compare_with_postgres(&["views", &seed_range(300)]);
}

#[test]
#[ignore = "needs the Python environment that MILLSTREAM_TEST_SQL_TOOLS names"]
fn pandas_polars_and_dbt_write_and_read() {
    let environment = std::env::var("MILLSTREAM_TEST_SQL_TOOLS").unwrap();
    let node = Node::start(&[]);
    for name in ["data_frames.py", "with_dbt.py"] {
        script_in(Path::new(&environment), &node, name);
    }
}

/// Starts a node with the table and the views that the applications read.
fn shop() -> Node {
    let node = Node::start(&[]);
    script(&node, "apps/shop.py");
    node
}

#[test]
#[ignore = "needs the Python environment that MILLSTREAM_TEST_SQL_APPS names"]
fn apps_ibis_superset_and_django_read_tables_and_views() {
    let environment = std::env::var("MILLSTREAM_TEST_SQL_APPS").unwrap();
    let node = shop();
    for name in ["ibis", "superset", "django"] {
        script_in(
            Path::new(&environment),
            &node,
            &format!("apps/with_{name}.py"),
        );
    }
}

#[test]
#[ignore = "a further client; cargo xtask test --all runs it"]
fn apps_sequelize_typeorm_and_drizzle_read_views_and_write() {
    for name in ["sequelize", "typeorm", "drizzle"] {
        let node = shop();
        let mut command = client("node", &node);
        command.arg(
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../clients/node/with-{name}.js")),
        );
        run_program(
            command.env("NODE_PATH", clients_folder().join("node/node_modules")),
            "",
        );
    }
}

#[test]
#[ignore = "a further client; cargo xtask test --all runs it"]
fn apps_postgres_fdw_reads_tables_and_views() {
    let database = Database::start_with(Engine::Postgres, &[]);
    let node = shop();
    let mut script = python(&clients_folder().join("python"), &node, "apps/with_fdw.py");
    run_program(script.arg(database.url("postgres")), "");
}
