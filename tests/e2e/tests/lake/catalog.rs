//! The node's REST catalog: names, rights and refusals.

use super::harness::{Lake, Reader, TIMEOUT};
use crate::listeners::http::Curl;
use millstream_e2e::{Node, eventually, run_program};
use serde_json::json;

const TABLES: &str = "/iceberg/v1/namespaces/public/tables";

#[test]
fn readers_see_only_the_tables_of_their_topics() {
    let lake = Lake::in_folder(&[crate::listeners::http::USERS]);
    let node = &lake.node;
    let root = Curl::user(node, "root");
    for topic in ["Shop.Orders-EU", "secret"] {
        lake.create(topic, &[]);
        let produce =
            format!(r#"POST /v1/topics/{topic}/records {{"records": [{{"value": "a"}}]}}"#);
        root.expect(200, &produce);
    }
    node.ok(&["topic", "create", "plain"]);
    root.create_user("other", "read-only");
    root.create_user("one", "none");
    node.ok(&[
        "acl",
        "create",
        "one",
        "--operation",
        "read",
        "--topic",
        "Shop.Orders-EU",
    ]);
    node.ok(&[
        "acl",
        "create",
        "one",
        "--operation",
        "describe",
        "--topic",
        "secret",
    ]);
    let mut catalog = lake.catalog();
    let table = ["public", "Shop.Orders-EU"];
    for reader in Reader::QUICK {
        let error = lake.read_from(reader, &catalog, table).unwrap_err();
        assert!(
            error.contains("401") || error.contains("NotAuthorized"),
            "{error}"
        );
    }
    catalog["token"] = json!(
        node.ok(&["token", "create", "lake", "--user", "one"])
            .trim()
    );
    for reader in Reader::available() {
        assert_eq!(lake.rows_from(reader, &catalog, table, 1)[0]["_value"], "a");
        assert!(
            lake.read_from(reader, &catalog, ["public", "secret"])
                .is_err()
        );
    }
    let list = json!({"catalog": catalog, "sql": "SELECT name FROM (SHOW ALL TABLES)"});
    let listed = lake.ask(Reader::DuckDb, list).unwrap();
    assert_eq!(listed, [json!({"name": "Shop.Orders-EU"})]);
    errors_have_the_form_of_iceberg(node);
}

fn errors_have_the_form_of_iceberg(node: &Node) {
    let root = Curl::user(node, "root");
    eventually("the other table exists", TIMEOUT, || {
        (root.send(&format!("GET {TABLES}/secret")).0 == 200).then_some(())
    });
    let one = Curl::user(node, "one");
    for (curl, request, status, exception, text) in [
        (&one, "GET {}/secret", 403, "ForbiddenException", "secret"),
        (
            &root,
            "GET {}/plain",
            404,
            "NoSuchTableException",
            "lake.enable",
        ),
        (
            &root,
            "GET {}%1Fx/a/b",
            404,
            "NotFoundException",
            "does not exist",
        ),
        (
            &root,
            "DELETE {}/secret",
            403,
            "ForbiddenException",
            "read-only",
        ),
        (&root, "POST {} []", 403, "ForbiddenException", "read-only"),
    ] {
        let error = &curl.json(status, &request.replace("{}", TABLES))["error"];
        assert_eq!(error["type"], exception, "{error}");
        assert!(error["message"].as_str().unwrap().contains(text), "{error}");
    }
    let mut head = root.command(&format!("HEAD {TABLES}/secret"));
    let answer = run_program(head.arg("--head"), "");
    assert!(answer.ends_with("\n204\n"), "{answer}");
}
