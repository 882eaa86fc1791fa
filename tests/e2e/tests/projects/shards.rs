//! Plans for functions with state and shards.

use super::{Folder, USERS};
use millstream_e2e::Node;

#[test]
fn diff_names_other_numbers_of_shards_and_partitions() {
    let node = Node::start(&[USERS]);
    let folder = Folder::new(&node, "shop");
    let declare = |topic: &str, shards: u32| {
        folder.with_filter().declare(&format!(
            "{topic}\n[function.f]\nsource = 'filter.wasm'\ninputs = ['orders']\noutputs = ['large']\nstate = {{}}\nshards = {shards}"
        ))
    };
    let topic = |partitions: u32| format!("[topic.orders]\npartitions = {partitions}");
    folder
        .declare("")
        .expect("topic create orders -p 4", 0, &[]);
    declare("", 3).expect("diff", 1, &["function/f", "has 4 partitions"]);
    declare(&topic(4), 2).converge("apply");
    declare(&topic(5), 2).expect("diff", 1, &["function/f", "has 5 partitions"]);
    declare(&topic(9), 3).expect("diff", 1, &["still runs as 2 shards"]);
    declare(&topic(6), 3).expect("diff", 0, &["from shards = 2 to shards = 3"]);
    folder.expect("apply", 1, &["--accept-loss"]);
    folder.converge("apply --accept-loss function/f");
}

#[test]
fn a_test_gives_a_foreign_topic_partitions_for_all_shards() {
    let node = Node::start(&[USERS]);
    let functions = [2, 3].map(|shards| {
        format!(
            "[function.f{shards}]\nsource = 'filter.wasm'\ninputs = ['orders']\noutputs = ['large']\nstate = {{}}\nshards = {shards}\n"
        )
    });
    Folder::new(&node, "shop")
        .with_filter()
        .declare(&functions.concat())
        .write("tests/start.toml", "[[step]]\nexpect.large = []")
        .expect("test", 0, &["1 passed"]);
}
