//! The size of commits, read from the files of the internal topics.

use super::TIMEOUT;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, eventually};
use millstream_types::internal_topics::{SOURCE_POSITIONS_TOPIC, TRANSACTIONS_TOPIC};
use serde_json::Value;
use std::path::Path;

const TABLES: usize = 20;
const UPDATES: usize = 20;
const STATE: &str = "__millstream_state_stream_total";

/// Returns the sizes of a topic's batches without the markers, in the order of each partition.
fn batches(folder: &Path, topic: &str) -> Vec<usize> {
    let mut sizes = Vec::new();
    let mut paths = Vec::from_iter(
        folder
            .read_dir()
            .unwrap()
            .map(|entry| entry.unwrap().path()),
    );
    paths.sort();
    for path in paths {
        if path.is_dir() {
            sizes.extend(batches(&path, topic));
        } else if folder.to_string_lossy().contains(topic)
            && path.extension().is_some_and(|it| it == "log")
        {
            let bytes = std::fs::read(path).unwrap();
            let mut at = 0;
            // The magic byte is 0 in preallocated space.
            while let Some(header) = bytes.get(at..at + 23).filter(|header| header[16] == 2) {
                let size = 12 + u32::from_be_bytes(header[8..12].try_into().unwrap()) as usize;
                sizes.extend((header[22] & 0x20 == 0).then_some(size));
                at += size;
            }
        }
    }
    sizes
}

fn median(sizes: &mut [usize]) -> usize {
    sizes.sort_unstable();
    sizes[sizes.len() / 2]
}

#[test]
fn commits_store_only_changes_and_a_restart_continues_from_them() {
    let database = Database::start(Engine::Postgres);
    database.create_database("shop");
    let tables = Vec::from_iter((0..TABLES).map(|number| format!("t{number}")));
    let create = |table: &String| format!("CREATE TABLE {table} (id int PRIMARY KEY)");
    database.sql("shop", &Vec::from_iter(tables.iter().map(create)).join(";"));
    let mut node = Node::start(&[]);
    let url = format!("--set=url={}", database.url("shop"));
    let tables = format!("--set=tables={}", tables.join(","));
    node.ok(&[
        "connector",
        "create",
        "shop",
        "--type=postgres-cdc",
        "--no-wait",
        &url,
        &tables,
    ]);
    node.ok(&["wait", "--timeout", "180"]);
    node.ok(&[
        "sql",
        "-c",
        r#"CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM "shop.public.t0$changes""#,
    ]);
    let insert = |node: &Node, id: usize| {
        database.sql("shop", &format!("INSERT INTO t0 VALUES ({id})"));
        node.ok(&["wait", "--timeout", "180"]);
    };
    insert(&node, 0);
    let topics = [SOURCE_POSITIONS_TOPIC, STATE, TRANSACTIONS_TOPIC];
    let before = topics.map(|topic| (topic, batches(&node.data(), topic).len()));
    (1..=UPDATES).for_each(|id| insert(&node, id));
    let [mut positions, mut state, transactions] =
        before.map(|(topic, known)| batches(&node.data(), topic).split_off(known));
    assert!(median(&mut positions) < 250, "{positions:?}");
    assert!(median(&mut state) < 350, "{state:?}");
    // A commit took four or five records. Now it takes more than one only when a chain begins.
    let commits = positions.len() + state.len();
    assert!(
        transactions.len() < commits * 5 / 2,
        "{} records for {commits} commits",
        transactions.len()
    );
    eventually("the group of the idle view has no lag", TIMEOUT, || {
        let groups = node.ok(&["group", "describe", "millstream-stream-total", "-o", "json"]);
        let group: Value = serde_json::from_str(&groups).unwrap();
        (group["lag"] == 0).then_some(())
    });

    insert(&node, UPDATES + 1);
    node.kill_and_restart();
    insert(&node, UPDATES + 2);
    let total = node.ok(&["sql", "-o", "csv", "-c", "SELECT n FROM total"]);
    assert_eq!(total.trim(), format!("n\n{}", UPDATES + 3));
}
