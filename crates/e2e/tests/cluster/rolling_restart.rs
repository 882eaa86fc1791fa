//! All nodes restart in turn, paced only by `/readyz`, while clients and a sink work.
//!
//! `MILLSTREAM_ROLLING_RESTARTS` is the number of rounds.

use crate::cluster::PATIENCE;
use crate::cluster::faults::{FAMILIES, PAUSE_MS};
use crate::cluster::history::History;
use crate::cluster::leaders::{finish_producer, until_even, until_numbers};
use crate::cluster::recovery::probe;
use crate::cluster::workload::{Workload, check_histories, until_progress};
use millstream_e2e::{Cluster, Interactive, Node, eventually};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc;

#[test]
fn clients_and_a_sink_notice_no_rolling_restart() {
    let rounds =
        std::env::var("MILLSTREAM_ROLLING_RESTARTS").map_or(1, |text| text.parse().unwrap());
    let mut cluster = Cluster::start(3, &[]);
    let bootstrap = cluster.bootstrap();
    let create = |topic| cluster.nodes[0].ok(&["topic", "create", topic, "--partitions", "3"]);
    create("numbers");
    let deliveries = start_sink(&cluster.nodes[0]);
    let mut workloads = Vec::new();
    for &(family, topic) in &FAMILIES[..3] {
        create(topic);
        workloads.push(Workload {
            topic,
            program: family.history(Command::new("env"), &[&bootstrap, topic, PAUSE_MS]),
            history: History::default(),
        });
    }
    until_progress(&mut workloads);
    let producer = Interactive::script("acks_one.py", &[&bootstrap, "numbers", "3"]);
    let mut delivered = deliveries.recv_timeout(PATIENCE).unwrap();

    for index in (0..3).cycle().take(3 * rounds) {
        let node = &mut cluster.nodes[index];
        assert!(node.stop(), "{}", node.log());
        node.restart();
        eventually("the node is ready", PATIENCE, || {
            probe(&node.http, "/readyz")
                .contains(" 200 OK")
                .then_some(())
        });
        assert_eq!(cluster.status(index)[index]["out_of_sync"], 0);
    }
    until_even(&cluster.nodes[0], "numbers");
    until_progress(&mut workloads);

    let stored = until_numbers(&cluster.nodes[0], "numbers", finish_producer(producer));
    check_histories(&mut workloads, Command::new("env"), &bootstrap);
    while delivered.len() < stored.len() {
        delivered.extend(deliveries.recv_timeout(PATIENCE).unwrap());
    }
    delivered.extend(deliveries.try_iter().flatten());
    delivered.sort_unstable();
    assert_eq!(delivered.len(), stored.len(), "the sink repeated records");
    assert_eq!(delivered, stored);
}

/// Deploys an HTTP sink of the topic `numbers`. Returns the batches that it sends.
fn start_sink(node: &Node) -> mpsc::Receiver<Vec<usize>> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("url=http://{}/", listener.local_addr().unwrap());
    let (sender, batches) = mpsc::channel();
    std::thread::spawn(move || {
        let mut received = listener
            .incoming()
            .filter_map(|stream| receive(&stream.ok()?));
        received.try_for_each(|batch| sender.send(batch))
    });
    node.ok(&[
        "connector",
        "create",
        "out",
        "--type",
        "http-sink",
        "--topic",
        "numbers",
        "--set",
        &url,
    ]);
    batches
}

/// Answers one request, and returns the numbers in its body.
fn receive(mut stream: &TcpStream) -> Option<Vec<usize>> {
    let mut reader = BufReader::new(stream);
    let head = (&mut reader)
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty());
    let length = head
        .filter_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok())
        .last()?;
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    // The batch counts even if the sink does not wait for the response.
    let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n");
    Some(serde_json::from_slice(&body).unwrap())
}
