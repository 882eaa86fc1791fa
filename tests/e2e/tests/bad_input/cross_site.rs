//! Requests from web pages of other sites, which a browser on the same machine would send.

use crate::bad_input::harness::post;
use millstream_e2e::Node;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;

/// Sends a request without a body and returns the raw response.
fn ask(node: &Node, method: &str, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(&node.http).unwrap();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn every_route_refuses_cross_site_requests() {
    let node = Node::start(&[]);
    node.ok(&["topic", "create", "orders"]);
    let own = format!("host: {}", node.http);
    let answer = ask(&node, "GET", "/openapi.json", &own);
    let document: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    let mut tried = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        let path = path.replace(['{', '}'], "");
        for method in methods
            .as_object()
            .unwrap()
            .keys()
            .filter(|method| *method != "get")
        {
            let method = method.to_uppercase();
            for headers in [
                "content-type: text/plain",
                "origin: http://evil.example",
                "origin: null",
            ] {
                let answer = ask(&node, &method, &path, &format!("{own}\r\n{headers}"));
                let status = answer.split(' ').nth(1).unwrap();
                assert!(
                    matches!(status, "400" | "403"),
                    "{method} {path} {headers}: {answer}"
                );
                tried += 1;
            }
        }
    }
    assert!(tried > 60, "{tried}");
    let (status, response) = post(
        &node,
        "/subjects/x/versions",
        &[("content-type", "text/plain")],
        r#"{"schema":"\"int\""}"#,
    );
    assert_eq!(status, 400);
    assert!(
        response.contains("\"error_code\":400")
            && response.contains("application/vnd.schemaregistry.v1+json"),
        "{response}"
    );
    let rebound = ask(&node, "GET", "/v1/topics", "host: evil.example:9080");
    assert!(
        rebound.starts_with("HTTP/1.1 403") && rebound.contains("http.hosts"),
        "{rebound}"
    );
    assert!(!rebound.contains("orders"), "{rebound}");
}
