//! A node with the topics `orders` and `customers`, and the commands that the tests run on it.

use millstream_e2e::{Node, binary, eventually};
use serde_json::{Value, json};
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const REVENUE: &str = "SELECT c.country, date_bin(INTERVAL '1 minute', o.created_at) AS minute, count(*) AS orders, sum(o.amount) AS amount
  FROM orders o JOIN latest(customers) c ON c._key = o.customer_id::text
  GROUP BY c.country, minute";

pub struct Shop<'a>(pub &'a Node);

/// Returns an order at a minute of one fixed hour, as a line for [`Shop::produce`].
pub fn order(customer: u32, minute: u32, amount: f64) -> String {
    let time = format!("2020-01-01T10:{minute:02}:30Z");
    format!(
        "o{customer}|{}\n",
        json!({"customer_id": customer, "created_at": time, "amount": amount})
    )
}

pub fn customer(id: u32, country: &str) -> String {
    format!("{id}|{}\n", json!({"country": country}))
}

/// Appends lines of `key|value`, where an empty value is a tombstone. Returns whether all were
/// acknowledged.
pub fn produce(http: &str, args: &[&str], lines: &str) -> bool {
    let mut command = Command::new(binary());
    command
        .args(["topic", "produce", "-K", "|", "-Z"])
        .args(args)
        .env("MILLSTREAM_HTTP", http);
    let mut process = command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let written = process.stdin.take().unwrap().write_all(lines.as_bytes());
    process.wait().unwrap().success() && written.is_ok()
}

impl<'a> Shop<'a> {
    pub fn create(node: &'a Node) -> Self {
        let shop = Self(node);
        node.ok(&["topic", "create", "orders", "--partitions", "3"]);
        node.ok(&["topic", "create", "customers", "--partitions", "2"]);
        let time = json!({"type": "string", "format": "date-time"});
        let fields = json!({"amount": {"type": "number"}, "created_at": time, "customer_id": {"type": "integer"}});
        shop.register(
            "orders-value",
            &json!({"type": "object", "properties": fields}),
        );
        shop.register(
            "customers-value",
            &json!({"type": "object", "properties": {"country": {"type": "string"}}}),
        );
        shop.produce("customers", &(customer(1, "DE") + &customer(2, "FR")));
        shop
    }

    pub fn register(&self, subject: &str, schema: &Value) {
        let name = if schema["type"] == "record" {
            "schema.avsc"
        } else {
            "schema.json"
        };
        let path = self.0.folder().join(name);
        std::fs::write(&path, schema.to_string()).unwrap();
        self.0
            .ok(&["schema", "register", subject, path.to_str().unwrap()]);
    }

    pub fn produce(&self, topic: &str, lines: &str) {
        assert!(produce(&self.0.http, &[topic], lines), "{topic}: {lines}");
    }

    pub fn sql(&self, sql: &str) -> String {
        self.0.ok(&["sql", "-c", sql])
    }

    /// Returns the sorted rows of a query as CSV.
    pub fn rows(&self, sql: &str) -> Vec<String> {
        let mut rows: Vec<String> = self
            .0
            .ok(&["sql", "-o", "csv", "-c", sql])
            .lines()
            .skip(1)
            .map(Into::into)
            .collect();
        rows.sort();
        rows
    }

    pub fn expect(&self, sql: &str, expected: &[impl AsRef<str>]) {
        let expected: Vec<&str> = expected.iter().map(AsRef::as_ref).collect();
        let mut last = Vec::new();
        eventually(&format!("{sql} returns {expected:?}"), TIMEOUT, || {
            let rows = self.rows(sql);
            if rows != expected && rows != last {
                println!("{sql} returns {rows:?}\n{}", self.0.ok(&["stream", "list"]));
            }
            last = rows;
            (last == expected).then_some(())
        });
    }

    /// Requires that `verify` finds each view equal to its query.
    pub fn verify(&self, views: &[&str]) {
        let names = Vec::from_iter(views.iter().map(|view| format!("view/{view}")));
        self.0
            .verify_equal(&Vec::from_iter(names.iter().map(String::as_str)));
    }

    pub fn refuses(&self, sql: &str, words: &str) {
        let error = self.0.fails(&["sql", "-c", sql]);
        assert!(error.contains(words), "{sql}: {error}");
    }

    pub fn expect_failure(&self, view: &str, words: &str) {
        let row = format!("FROM system.materialized_views WHERE name = '{view}'");
        self.expect(
            &format!("SELECT state, last_error LIKE '%{words}%' {row}"),
            &["failed,true"],
        );
    }
}
