//! A captured table is a table for every reader in SQL. The oracle is its database.

use super::TIMEOUT;
use super::differences::Shop;
use super::verify_capture::ok;
use millstream_connector_database::testing::Engine;
use millstream_e2e::eventually;

const ORDERS: &str =
    "CREATE TABLE orders (shop int, id int, amount int, note text, PRIMARY KEY (shop, id));
    INSERT INTO orders VALUES (1, 1, 100, 'a'), (1, 2, 50, 'b')";
const TOTALS: &str = "SELECT concat(count(*), ' ', sum(amount)) AS totals FROM";

#[test]
fn the_name_of_a_postgres_table_means_its_rows() {
    read_rows_and_changes(Engine::Postgres);
}

#[test]
fn the_name_of_a_mysql_table_means_its_rows() {
    read_rows_and_changes(Engine::Mysql);
}

fn read_rows_and_changes(engine: Engine) {
    let shop = Shop::start(engine, ORDERS, "orders");
    shop.wait();
    let table = shop.topic("orders");
    let changes = shop.topic("orders$changes");
    shop.query(&format!(
        "CREATE MATERIALIZED VIEW kept AS {TOTALS} {table}; CREATE VIEW plain AS {TOTALS} {table};
         CREATE STREAM audit AS SELECT _op AS op, _typed_key['id'] AS id FROM {changes}"
    ));
    for change in [
        "UPDATE orders SET amount = 110 WHERE id = 1",
        "DELETE FROM orders WHERE id = 2",
        "INSERT INTO orders VALUES (2, 3, 7, 'c')",
    ] {
        shop.source(change);
        shop.wait();
        let expected = shop.source(&format!("{TOTALS} orders"));
        for query in [
            format!("{TOTALS} {table}"),
            format!("{TOTALS} latest({table})"),
            "SELECT * FROM kept".to_owned(),
            "SELECT * FROM plain".to_owned(),
        ] {
            assert_eq!(shop.query(&query), expected, "{query} after {change}");
        }
    }
    let rows = shop.query(&format!("SELECT * FROM {table} ORDER BY id"));
    assert_eq!(rows, "1,1,110,a\n2,3,7,c");
    let audit = "SELECT string_agg(op || id::text, ' ' ORDER BY _offset) FROM audit";
    assert_eq!(shop.query(audit), "r1 r2 u1 d2 c3");
    ok(&shop.node, "verify view/kept --load 100");
    let described = ok(
        &shop.node,
        &format!("topic describe {}", table.trim_matches('"')),
    );
    assert!(
        described.contains("a table with the key (shop, id)"),
        "{described}"
    );
}

#[test]
fn a_table_that_is_held_back_is_refused() {
    let shop = Shop::start(Engine::Postgres, ORDERS, "orders");
    shop.wait();
    let table = shop.topic("orders");
    shop.query(&format!(
        "CREATE MATERIALIZED VIEW kept AS {TOTALS} {table}"
    ));
    let queries = [
        format!("{TOTALS} {table}"),
        format!("SELECT amount FROM {table} WHERE shop = 1 AND id = 1"),
        "SELECT * FROM kept".to_owned(),
    ];
    shop.source("UPDATE orders SET note = repeat('x', 2000000), amount = 1 WHERE id = 1");
    for query in &queries {
        eventually(query, TIMEOUT, || {
            let error = shop.node.run(&["sql", "-c", query]).stderr;
            let error = String::from_utf8(error).unwrap();
            error.contains("connector describe shop").then_some(())
        });
    }
    let changes = shop.topic("orders$changes");
    assert_eq!(shop.query(&format!("{TOTALS} {changes}")), "2 150");
    shop.source("UPDATE orders SET note = 'a'");
    shop.wait();
    assert_eq!(queries.map(|it| shop.query(&it)), ["2 51", "1", "2 51"]);
}
