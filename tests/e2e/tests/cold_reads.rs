//! Reads from an S3 server that is slow or hangs, the bytes that a query fetches, and the options
//! of stores. The scenarios are in `clients/python/cold_reads.py`.

use millstream_e2e::{Interactive, Moto, Node, eventually, run_script};
use serde_json::Value;
use std::time::Duration;

const SCRIPT: &str = "cold_reads.py";
const FETCHED: &str = "kafka_server_brokertopicmetrics_remotefetchbytes_total";

/// A node whose requests reach moto through a proxy with faults.
struct Setup {
    node: Node,
    proxy: String,
    _servers: (Interactive, Moto),
}

impl Setup {
    fn start(proxy_mode: &str, more: &[&str]) -> Self {
        let moto = Moto::start();
        let server = Interactive::script(SCRIPT, &["proxy", &moto.address, proxy_mode]);
        let proxy = eventually("the proxy listens", Duration::from_secs(60), || {
            Some(server.seen().first()?["address"].as_str()?.to_owned())
        });
        let settings = Moto::settings(&proxy);
        Self {
            node: Node::start(&Vec::from_iter(
                settings
                    .iter()
                    .map(String::as_str)
                    .chain(more.iter().copied()),
            )),
            proxy,
            _servers: (server, moto),
        }
    }

    fn ok(&self, command: &str) -> String {
        self.node.ok(&Vec::from_iter(command.split(' ')))
    }

    /// Creates a topic with records of 1,000 bytes, which are spread over twenty days.
    fn fill(&self, topic: &str, partitions: usize, records_each: usize) {
        self.ok(&format!(
            "topic create {topic} -p {partitions} -c remote.storage.enable=true -c retention.ms=-1 -c segment.ms=9000000000000"
        ));
        self.script(&[
            "fill",
            topic,
            &partitions.to_string(),
            &records_each.to_string(),
        ]);
    }

    fn script(&self, args: &[&str]) -> Value {
        let args = [&[args[0], &self.node.kafka, &self.proxy], &args[1..]].concat();
        run_script(SCRIPT, &args, &[]).remove(0)
    }
}

#[test]
fn cold_partitions_are_read_in_parallel_and_do_not_hold_up_local_ones() {
    let mut setup = Setup::start("faithful", &[]);
    setup.fill("cold", 24, 1500);
    setup.fill("local", 1, 100);
    setup.ok("tier offload cold --drop-local");
    let report = setup.script(&["read_while_stalled"]);
    assert_eq!(report["local"], 100, "{report}");
    assert!(report["waiting"].as_u64() >= Some(12), "{report}");
    assert_eq!(report["cold"], 24 * 1500, "{report}");
    if millstream_testing::is_long() {
        setup.node.kill();
        std::fs::remove_dir_all(setup.node.data().join("cold-cache")).unwrap();
        setup.node.restart();
        println!("{}", setup.script(&["read_with_delay"]));
    }
}

#[test]
fn a_query_for_one_day_of_twenty_fetches_under_a_tenth() {
    const RECORDS: usize = 80_000;
    let setup = Setup::start("faithful", &["tier.cache.bytes=0"]);
    setup.fill("days", 1, RECORDS);
    // A late record of the first day, at the end of the log.
    setup.script(&["fill", "days", "1", "1"]);
    let first_day = [
        "_timestamp < '2024-01-02'",
        "_timestamp BETWEEN '2024-01-01' AND '2024-01-01 23:59:59.999'",
        "_timestamp::date = '2024-01-01'",
        "date(_timestamp) < DATE '2024-01-02'",
        "date_trunc('day', _timestamp) IN ('2024-01-01')",
        "date_bin('1 hour', _timestamp) <= '2024-01-01 23:00:00'",
        "_timestamp + interval '1 day' < '2024-01-03'",
        "TIMESTAMPTZ '2024-01-04' - _timestamp > interval '48 hours'",
        "extract(epoch FROM _timestamp) < 1704153600",
        "_timestamp AT TIME ZONE 'America/Los_Angeles' < '2024-01-01 16:00:00'",
        "_offset < 4000.5",
    ];
    setup.ok("tier offload days --drop-local");
    for condition in first_day {
        let before = setup.node.metric(FETCHED);
        let query = format!("SELECT count(*) AS n FROM days WHERE {condition}");
        let answer = setup.node.ok(&["sql", "-o", "csv", "-c", &query]);
        assert_eq!(answer, "n\n4001\n", "{condition}");
        let fetched = setup.node.metric(FETCHED) - before;
        println!("{fetched} bytes for {condition}");
        assert!((1..RECORDS as u64 * 100).contains(&fetched), "{condition}");
    }
}

#[test]
fn options_choose_encryption_and_address_style() {
    let options = "tier.store.options=server_side_encryption=aws:kms,sse_kms_key_id=ours,virtual_hosted_style_request=true";
    let setup = Setup::start("bucket-in-host", &[options]);
    setup.fill("small", 1, 1);
    // Many small segments, as a quiet topic has them.
    for _ in 0..8 {
        setup.script(&["fill", "small", "1", "2"]);
        setup.ok("tier offload small --drop-local");
    }
    assert_eq!(setup.ok("topic consume small").lines().count(), 17);
    assert_eq!(setup.script(&["key_of_first_object"]), "ours");
}

#[test]
fn a_store_without_conditional_writes_is_refused() {
    let setup = Setup::start("unconditional", &[]);
    setup.fill("kept", 1, 3);
    let error = setup
        .node
        .fails(&["tier", "offload", "kept", "--drop-local"]);
    assert!(
        error.contains("the store has no conditional writes"),
        "{error}"
    );
    assert_eq!(setup.ok("topic consume kept").lines().count(), 3);
}
