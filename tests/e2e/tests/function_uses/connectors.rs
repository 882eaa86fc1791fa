//! The `transform` of sources and sinks.

use super::{
    MASKED, append, deploy, expect_dead_letters, expect_masked, file_source, files_below, refusal,
    run, with_faults,
};
use crate::bad_input::harness::{assert_contains, fails_with};
use crate::views::shop::{Shop, TIMEOUT, produce};
use millstream_e2e::{Node, eventually};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

/// Connections with which `connector create` tests a receiver.
const PROBES: usize = 1;

#[test]
fn transforms_follow_the_error_policy_and_the_deployed_version() {
    let node = Node::start(&[]);
    let unknown = "connector create a --type file --topic a --set path=/a --transform mask";
    assert_contains(&refusal(&node, unknown), &["\"mask\" does not exist"]);
    deploy(&node, "mask", &[]);
    deploy(&node, "split", &[]);

    run(&node, "topic create raw");
    append(&node, "raw", &with_faults());
    lake(
        &node,
        "masked",
        "--topic raw --transform mask --on-error dead-letter",
    );
    expect_objects(&node, "masked", &[&[MASKED], &[MASKED]]);
    expect_dead_letters(&node, "masked-dead-letters");
    lake(&node, "stopped", "--topic raw --transform mask");
    fails_with(
        &node,
        "connector",
        "stopped",
        &["offset 1 of raw-0", "rejected on request"],
    );
    expect_objects(&node, "stopped", &[&[MASKED]]);

    let arrays = ["[1,2,3]", "[]", "[4]"].map(str::to_owned);
    run(&node, "topic create arrays");
    append(&node, "arrays", &arrays);
    lake(&node, "split", "--topic arrays --transform split");
    expect_objects(&node, "split", &[&["1", "2", "3"], &["4"]]);
    http_sink_retries_all_results_of_a_record(&node);
    a_sink_gets_the_nodes_headers(&node);
    file_source(
        &node,
        "elements",
        &arrays,
        "--topic elements --transform split",
    );
    assert_eq!(run(&node, "topic consume elements"), "1\n2\n3\n4\n");

    file_source(
        &node,
        "people",
        &with_faults(),
        "--topic people --transform mask --no-wait",
    );
    fails_with(
        &node,
        "connector",
        "people",
        &["record 2 of", "\"mask\"", "rejected on request"],
    );
    run(
        &node,
        &format!(
            r#"function deploy mask {} --settings {{"mode":"mask"}}"#,
            super::GUEST
        ),
    );
    run(&node, "connector resume people");
    Shop(&node).expect("SELECT count(*) FROM people", &["6"]);
    expect_masked(&node, "people WHERE _offset IN (0, 5)", 2);
}

/// The receiver fails the second request, which has the same offset as the first.
fn http_sink_retries_all_results_of_a_record(node: &Node) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let receiver = std::thread::spawn(move || {
        let mut accepted = Vec::new();
        for (request, stream) in listener.incoming().skip(PROBES).enumerate() {
            let mut stream = BufReader::new(stream.unwrap());
            let mut head = String::new();
            while stream.read_line(&mut head).unwrap() > 2 {}
            let mut body = [0];
            stream.read_exact(&mut body).unwrap();
            let status = if request == 1 { 503 } else { 200 };
            accepted.extend((status == 200).then_some(body[0]));
            let response =
                format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            stream.get_mut().write_all(response.as_bytes()).unwrap();
            if body == *b"4" {
                break;
            }
        }
        accepted.dedup();
        accepted
    });
    run(
        node,
        &format!(
            "connector create posts --type http-sink --topic arrays --transform split --set url=http://{address} --set format=single --no-wait"
        ),
    );
    eventually("the last element arrives", TIMEOUT, || {
        receiver.is_finished().then_some(())
    });
    assert_eq!(receiver.join().unwrap(), b"1234");
}

/// The function `row` replaces the headers.
fn a_sink_gets_the_nodes_headers(node: &Node) {
    deploy(node, "row", &[]);
    run(node, "topic create changes");
    let options = ["changes", "-H", "millstream.op=d"];
    assert!(produce(&node.http, &options, "k|1\n"));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let receiver = std::thread::spawn(move || {
        let mut stream = BufReader::new(listener.incoming().nth(PROBES).unwrap().unwrap());
        while stream.read_line(&mut String::new()).unwrap() > 2 {}
        let mut values = serde_json::Deserializer::from_reader(stream).into_iter::<Value>();
        values.next().unwrap().unwrap().to_string()
    });
    run(
        node,
        &format!(
            "connector create changes --type http-sink --topic changes --transform row --set url=http://{address} --set envelope=true --no-wait"
        ),
    );
    eventually("the record arrives", TIMEOUT, || {
        receiver.is_finished().then_some(())
    });
    let body = receiver.join().unwrap();
    assert_contains(&body, &[r#""h":"#, r#""millstream.op":"d""#]);
}

/// Creates a sink that writes one object for each record.
fn lake(node: &Node, name: &str, options: &str) {
    let folder = node.folder().join(name);
    std::fs::create_dir(&folder).unwrap();
    let settings = format!(
        "--set url=file://{} --set format=json-lines --set roll_records=1",
        folder.display()
    );
    run(
        node,
        &format!("connector create {name} --type object-store --no-wait {settings} {options}"),
    );
}

fn expect_objects(node: &Node, name: &str, expected: &[&[&str]]) {
    let mut paths = eventually("the objects are written", TIMEOUT, || {
        let mut paths = files_below(&node.folder().join(name));
        paths.retain(|path| path.extension().is_some_and(|suffix| suffix == "jsonl"));
        (paths.len() == expected.len()).then_some(paths)
    });
    paths.sort();
    for (path, expected) in paths.iter().zip(expected) {
        let text = std::fs::read_to_string(path).unwrap();
        assert_eq!(Vec::from_iter(text.lines()), *expected);
    }
}
