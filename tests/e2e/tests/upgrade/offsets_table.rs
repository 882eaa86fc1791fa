//! The table of offsets that database sinks had in format 1.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::Node;

/// A second sink takes the place of the old one, which had no facts about its target.
const AS_IN_FORMAT_1: &str = "UPDATE millstream_offsets SET connector = 'old';
    ALTER TABLE millstream_offsets DROP COLUMN origin, DROP COLUMN table_name";

#[test]
fn a_sink_completes_its_table_and_repeats_no_row() {
    for (engine, kind) in [(Engine::Postgres, "postgres"), (Engine::Mysql, "mysql")] {
        let database = Database::start(engine);
        database.create_database("copy");
        let node = Node::start(&[]);
        let ok = |line: &str, last: &str| node.ok(&Vec::from_iter(line.split(' ').chain([last])));
        let run = |sink: &str, topic: &str| {
            let line = format!("connector create {sink} --type {kind} --topic {topic} --set");
            ok(&line, &format!("url={}", database.url("copy")));
            ok("wait", &format!("connector/{sink}"));
            ok("connector pause", sink);
        };
        ok("sql -c", "CREATE TABLE t (id int PRIMARY KEY, n int)");
        ok("sql -c", "INSERT INTO t VALUES (1, 1)");
        run("first", "t");
        database.sql("copy", AS_IN_FORMAT_1);
        database.sql("copy", "UPDATE t SET n = 7");
        ok("sql -c", "INSERT INTO t VALUES (2, 2)");
        run("old", "t");
        assert_eq!(database.sql("copy", "SELECT n FROM t ORDER BY id"), "7\n2");
    }
}
