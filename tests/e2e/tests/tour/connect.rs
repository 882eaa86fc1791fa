//! Runs the worker of "Run Kafka Connect". `MILLSTREAM_TEST_CONNECT` names the folder of its plugins.

use super::markdown::{blocks, commands, read};
use super::paste_page;
use super::terminal::{SERVE, Terminal};
use std::time::Duration;

const GUIDE: &str = "docs/guides/kafka-connect.md";
const PSQL: &str = "psql postgres://app@localhost:5433/shop -v ON_ERROR_STOP=1 -q --csv -t -c";
const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "needs Connect's plugins; `cargo xtask test --all` runs it"]
fn iceberg_table_has_each_row_once_after_kills() {
    let blocks = blocks(&read(GUIDE));
    let scripts = blocks.iter().filter(|block| block.language == "sh");
    let all: Vec<String> = scripts.flat_map(commands).collect();
    let find = |part: &str| all.iter().find(|command| command.contains(part)).unwrap();
    let worker = format!("exec env {}", find("connect-distributed.sh"));
    let query = format!("{} | tail -n 1", find("iceberg_scan"));
    let plugins = std::env::var("MILLSTREAM_TEST_CONNECT").unwrap();
    let mut terminal = paste_page(GUIDE);
    terminal.printed(&format!("ln -s '{plugins}' plugins"));
    terminal.start(&worker);
    terminal.printed(find("localhost:8083/connectors"));
    until_equal(&terminal, &query);
    for round in 1..=2 * millstream_testing::scale() {
        let first = round * 10_000;
        // Rows keep arriving in small transactions for some seconds after the kill.
        let inserts = format!(
            "{PSQL} 'DO $$ BEGIN FOR i IN 0..99 LOOP
                 INSERT INTO orders SELECT {first} + i * 20 + n, 1, n FROM generate_series(0, 19) n;
                 COMMIT; PERFORM pg_sleep(0.1); END LOOP; END $$' > /dev/null 2>&1 &"
        );
        let before = terminal.printed(&query);
        terminal.printed(&inserts);
        let has_grown = format!("[ \"$({query})\" != '{}' ] && echo grown", before.trim());
        terminal.until_prints(&has_grown, "grown", TIMEOUT);
        if round % 2 == 1 {
            terminal.kill_last();
            terminal.start(&worker);
        } else {
            terminal.kill_node();
            terminal.start_node(find(SERVE), None);
        }
        let count = format!("{PSQL} 'SELECT count(*) FROM orders WHERE id >= {first}'");
        terminal.until_prints(&count, "2000", TIMEOUT);
        until_equal(&terminal, &query);
    }
    // A row that was repeated after the last kill would arrive before this one.
    terminal.printed(&format!(
        "{PSQL} 'INSERT INTO orders SELECT n, 1, 1 FROM generate_series(100, 199) n'"
    ));
    until_equal(&terminal, &query);
}

fn until_equal(terminal: &Terminal, query: &str) {
    let totals = "SELECT count(*), count(DISTINCT id), sum(amount) FROM orders";
    let expected = terminal.printed(&format!("{PSQL} '{totals}'"));
    terminal.until_prints(query, &expected, TIMEOUT);
}
