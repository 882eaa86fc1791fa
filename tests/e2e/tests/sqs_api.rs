//! SQS's API with boto3 and signatures, for the cases that moto's tests do not have.

use millstream_e2e::{Node, run_script};

/// Runs scenarios of `sqs_api.py`, which prints the name of each that has passed.
fn run(node: &Node, scenarios: &[&str]) {
    let arguments = [&[node.http.as_str(), node.kafka.as_str()], scenarios].concat();
    assert_eq!(run_script("sqs_api.py", &arguments, &[]), scenarios);
}

#[test]
fn queues_survive_bad_input_and_a_crash() {
    let mut node = Node::start(&["sasl.users=root:root-password"]);
    run(
        &node,
        &[
            "bad_input",
            "receipts",
            "own_topic",
            "existing_topic",
            "delay_and_dead_letters",
            "rule_target",
            "purge_behind_a_transaction",
            "rights",
            "long_polls",
            "hold",
        ],
    );
    node.kill_and_restart();
    run(&node, &["finish"]);
}

#[test]
fn dead_letters_return_to_their_sources_once() {
    let node = Node::start(&["sasl.users=root:root-password"]);
    run(
        &node,
        &[
            "redrive",
            "redrive_to_a_topic_reader",
            "forged_sources",
            "cancelled_move",
            "share_dead_letters",
        ],
    );
}

#[test]
fn attributes_and_tags_return_as_they_were_given() {
    let node = Node::start(&["sasl.users=root:root-password"]);
    run(&node, &["given_attributes"]);
}
