//! Runs the job of "Scale" in Apache Flink. `MILLSTREAM_TEST_FLINK` names the folder with
//! its `libs` and `classes`.

use super::markdown::{blocks, read};
use super::paste_page;
use super::terminal::Terminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

const GUIDE: &str = "docs/guides/scale.md";
const PSQL: &str = "psql postgres://app@localhost:5433/shop -v ON_ERROR_STOP=1 -q --csv -c";
const REVENUE: &str = "SELECT country, sum(amount) AS amount \
    FROM orders o JOIN customers c ON c.id = o.customer_id GROUP BY 1 ORDER BY 1";
const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "needs Apache Flink; `cargo xtask test --all` runs it"]
fn flink_job_equals_the_view_after_a_kill() {
    let blocks = blocks(&read(GUIDE));
    let mut scripts = blocks.iter().filter(|block| block.language == "sql");
    let folder = tempfile::tempdir().unwrap();
    let checkpoints = folder.path().to_str().unwrap();
    let job = scripts
        .next()
        .unwrap()
        .text
        .replace("/tmp/checkpoints", checkpoints);
    let comparison = &blocks.last().unwrap().text;
    let mut terminal = paste_page(GUIDE);
    change(&terminal, 1);
    let differences = terminal.printed(comparison);
    assert_ne!(differences, "differences\n0\n", "the query must see them");
    start(&mut terminal, folder.path(), &job);
    until_equal(&terminal, comparison);
    change(&terminal, 2);
    terminal.kill_last();
    change(&terminal, 3);
    let newest = newest_checkpoint(folder.path());
    let recovery = &scripts.next().unwrap().text;
    let recovery = recovery.replace("/tmp/checkpoints/JOB/chk-N", newest.to_str().unwrap());
    start(&mut terminal, folder.path(), &(recovery + &job));
    until_equal(&terminal, comparison);
    change(&terminal, 4);
    until_equal(&terminal, comparison);
}

fn start(terminal: &mut Terminal, folder: &Path, script: &str) {
    let flink = std::env::var("MILLSTREAM_TEST_FLINK").unwrap();
    let file = folder.join("job.sql");
    std::fs::write(&file, script).unwrap();
    terminal.start(&format!(
        "exec java -Xmx1g -XX:TieredStopAtLevel=1 --add-opens=java.base/java.util=ALL-UNNAMED \
         -Djava.io.tmpdir={} -Dorg.slf4j.simpleLogger.defaultLogLevel=error \
         -cp '{flink}/classes:{flink}/libs/*' Job {}",
        folder.display(),
        file.display()
    ));
}

/// Inserts, updates and deletes rows of both tables. The country of the last round disappears.
fn change(terminal: &Terminal, round: u32) {
    let changes = format!(
        "ALTER TABLE orders DROP CONSTRAINT IF EXISTS orders_customer_id_fkey;
         INSERT INTO customers SELECT {round} * 100 + n, 'x', 'C' || n % 7 FROM generate_series(0, 99) n;
         INSERT INTO orders SELECT {round} * 10000 + n, 100 + n % ({round} * 100), n / 100.0
             FROM generate_series(1, 3000) n;
         UPDATE orders SET amount = amount + 1, customer_id = 100 + id % 50 WHERE id % 5 = {round};
         UPDATE customers SET country = 'R{round}' WHERE id % 9 = {round} OR country LIKE 'R%';
         DELETE FROM orders WHERE id % 11 = {round};
         DELETE FROM customers WHERE id = 110 + {round}"
    );
    terminal.printed(&format!("{PSQL} \"{changes}\""));
}

/// Waits until the view equals the database, and Flink's topic equals the view.
fn until_equal(terminal: &Terminal, comparison: &str) {
    let expected = terminal.printed(&format!("{PSQL} '{REVENUE}'"));
    let view = "millstream sql -o csv -c 'SELECT * FROM revenue ORDER BY 1'";
    terminal.until_prints(view, &expected, TIMEOUT);
    terminal.until_prints(comparison, "differences\n0\n", TIMEOUT);
}

fn newest_checkpoint(folder: &Path) -> PathBuf {
    let children = |folder: PathBuf| {
        let entries = std::fs::read_dir(folder).into_iter().flatten();
        entries.map(|entry| entry.unwrap().path())
    };
    let all = children(folder.to_owned()).flat_map(children);
    let complete = all.filter(|path| path.join("_metadata").exists());
    let newest = complete.max_by_key(|path| (path.as_os_str().len(), path.clone()));
    newest.expect("committed results have a checkpoint")
}
