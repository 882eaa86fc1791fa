//! SQL on a node that wakes from a pause, in which others have taken over its partitions.

use crate::postgres::psql;
use crate::views::shop::Shop;
use millstream_e2e::Cluster;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

const TABLES: [&str; 3] = ["a", "b", "c"];

#[test]
fn statements_that_arrive_in_a_pause_see_the_commits_before_them() {
    let cluster = Cluster::start(3, &[]);
    for table in TABLES {
        Shop(&cluster.nodes[0]).sql(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, n int); INSERT INTO {table} VALUES (0, 0)"
        ));
    }
    for (round, paused) in (1..).zip(&cluster.nodes) {
        let deletes = TABLES.map(|it| format!("DELETE FROM {it} WHERE id = {round}"));
        let mut cases = Vec::from(deletes.map(|sql| (sql, "DELETE 1".to_owned())));
        let join = "SELECT a.n, b.n, c.n FROM a JOIN b USING (id) JOIN c USING (id) WHERE id = 0";
        cases.push((join.to_owned(), format!("{round}|{round}|{round}")));
        let sessions = Vec::from_iter(cases.iter().map(|_| {
            let mut command = psql(paused, "");
            let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut session = command.spawn().unwrap();
            let mut output = BufReader::new(session.stdout.take().unwrap()).lines();
            writeln!(session.stdin.as_ref().unwrap(), "SELECT 1;").unwrap();
            assert_eq!(output.next().unwrap().unwrap(), "1");
            (session, output)
        }));
        paused.signal("STOP");
        cluster.until_fenced(round - 1);
        let changes = TABLES
            .map(|it| format!("UPDATE {it} SET n = {round}; INSERT INTO {it} VALUES ({round}, 0)"));
        let mut commit = psql(&cluster.nodes[round % 3], "");
        millstream_e2e::run_program(commit.args(["-c", &changes.join("; ")]), "");
        for ((session, _), (sql, _)) in sessions.iter().zip(&cases) {
            writeln!(session.stdin.as_ref().unwrap(), "{sql};").unwrap();
        }
        paused.signal("CONT");
        for ((mut session, mut output), (sql, expected)) in sessions.into_iter().zip(cases) {
            let answer = output.next().transpose().unwrap();
            assert_eq!(answer, Some(expected), "{sql} in round {round}");
            assert!(session.wait().unwrap().success());
        }
        cluster.until_in_sync(3);
    }
}
