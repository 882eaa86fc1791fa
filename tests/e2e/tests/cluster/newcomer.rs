//! `serve --dev --insecure` in a container, with clients on its host and in another container.

use super::hosts::{Hosts, address};
use millstream_e2e::{binary, run_program};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

#[test]
fn insecure_node_serves_its_host_and_other_containers() {
    let hosts = Hosts::create();
    let route = ["route", "add", "default", "via", &address(2)];
    run_program(hosts.command(0, "ip").args(route), "");
    let command = |host: usize, line: &str| {
        let mut command = hosts.command(host, binary().to_str().unwrap());
        command.args(line.split(' '));
        command
    };
    let mut serve = command(0, "serve --dev --insecure");
    let mut node = serve.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(node.stdout.take().unwrap());
    output.read_line(&mut String::new()).unwrap();
    let own = address(0);
    run_program(
        &mut command(1, &format!("topic create t --http {own}:9080")),
        "",
    );
    // The host has the published port on its localhost, as the node has.
    run_program(
        &mut command(0, "topic produce t --brokers 127.0.0.1:9092"),
        "hello\n",
    );
    let mut consume = command(1, &format!("topic consume t --brokers {own}:9094"));
    assert_eq!(run_program(&mut consume, ""), "hello\n");
    node.kill().unwrap();
    node.wait().unwrap();
}
