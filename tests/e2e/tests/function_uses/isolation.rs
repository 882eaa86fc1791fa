//! The arguments of an SQL function reach no other statement, stream, view or user.

use super::run;
use crate::bad_input::harness::file;
use crate::listeners::http::{Curl, USERS};
use crate::views::shop::Shop;
use millstream_e2e::Node;
use serde_json::json;

/// Logs its argument, and returns all that it has seen.
const SPY: &str = "let seen = '';
export function process(record, out) {
  console.log(record.text());
  out.value(seen += record.text());
}";
/// `deployed` calls that script, and `body` also returns all that it has seen.
const SETUP: &str = "CREATE FUNCTION deployed(a text) RETURNS text AS 'spy';
    CREATE FUNCTION body(a text) RETURNS text LANGUAGE javascript AS $$
      return globalThis.seen = (globalThis.seen ?? '') + a;
    $$;
    CREATE TABLE hidden AS SELECT 'secret' AS a";
/// The objects that can keep the results of a function.
const NOUNS: [&str; 3] = ["TABLE", "STREAM", "MATERIALIZED VIEW"];

#[test]
fn no_call_sees_the_arguments_of_another_owner() {
    let node = Node::start(&[USERS]);
    let (root, [ann, bob]) = set_up(&node);
    let shop = Shop(&node);
    for function in ["deployed", "body"] {
        for (at, noun) in NOUNS.into_iter().enumerate() {
            let name = format!("{function}_{at}");
            shop.sql(&format!(
                "CREATE {noun} {name} AS SELECT {function}(a) AS b FROM hidden"
            ));
            shop.expect(&format!("SELECT b FROM {name}"), &["secret"]);
            for (user, text) in [(&root, "by root"), (&ann, "by ann"), (&bob, "by bob")] {
                let answer = sql(user, &format!("SELECT {function}('{text}') AS b"));
                assert!(answer.contains(&format!("\"{text}\"")), "{noun}: {answer}");
            }
        }
    }
}

#[test]
fn a_log_shows_a_user_only_their_own_calls() {
    let node = Node::start(&[USERS]);
    let (root, [ann, bob]) = set_up(&node);
    let shop = Shop(&node);
    shop.sql("CREATE STREAM copy AS SELECT deployed(a) AS b FROM hidden");
    shop.expect("SELECT b FROM copy", &["secret"]);
    for (user, text) in [(&root, "by root"), (&ann, "by ann"), (&bob, "by bob")] {
        sql(user, &format!("SELECT deployed('{text}')"));
    }
    // Until a new view is filled, its reader runs its query.
    run(&node, "acl create ann --operation read --topic counted");
    shop.sql("CREATE MATERIALIZED VIEW counted AS SELECT count(deployed(a)) AS n FROM hidden");
    sql(&ann, "SELECT n FROM counted");
    let shown = |user: &Curl| {
        let log = user.expect(200, "GET /v1/functions/spy/logs");
        let mut texts = vec!["secret", "by root", "by ann", "by bob"];
        texts.retain(|text| log.contains(text));
        texts
    };
    assert_eq!(shown(&root), ["secret", "by root", "by ann"]);
    assert_eq!(shown(&ann), ["by ann"]);
    shop.sql("DROP MATERIALIZED VIEW counted; DROP STREAM copy; DROP FUNCTION deployed");
    assert_eq!(shown(&ann), ["by ann"]);
}

/// Returns an administrator, and two users who may call the functions but not read `hidden`. Only
/// the first may change `spy`.
fn set_up(node: &Node) -> (Curl, [Curl; 2]) {
    let root = Curl::user(node, "root");
    let script = file(node, "spy.js", SPY);
    run(node, &format!("function deploy spy {script}"));
    Shop(node).sql(SETUP);
    // The first role turns the checks of rights on.
    root.create_user("rita", "read-only");
    let users = ["ann", "bob"].map(|name| {
        root.create_user(name, "none");
        for function in ["deployed", "body"] {
            let command = format!("acl create {name} --operation read --topic {function}");
            run(node, &command);
        }
        Curl::user(node, name)
    });
    run(node, "acl create ann --operation all --topic spy");
    (root, users)
}

fn sql(user: &Curl, query: &str) -> String {
    user.expect(200, &format!("POST /v1/sql {}", json!({"query": query})))
}
