//! Each failure of the bucket is visible, stops no other work, and misleads no client.

use super::{FAST, NO_TIMEOUT, Setup, status, until, until_failure};
use serde_json::json;

/// Creates a topic with three cold segments of 100 records.
fn cold_topic(setup: &Setup, topic: &str) {
    setup.fill(topic, 1, 0);
    for _ in 0..3 {
        setup.script(&["fill", topic, "1", "100"]);
        setup.ok(&format!("tier offload {topic} --drop-local"));
    }
}

fn until_healthy(setup: &Setup) {
    until("no failure is left", || {
        let rows = crate::cold::rows(&setup.ok("tier status -o json"));
        rows.iter().all(|row| row["error"].is_null())
            && !setup.node.status("table").contains("bucket_failing")
    });
}

#[test]
fn a_deleted_segment_is_reported_until_its_loss_is_accepted() {
    let mut setup = Setup::start("faithful", &[FAST]);
    cold_topic(&setup, "t");
    let object = setup.script(&["delete_second_segment"]);
    let object = object.as_str().unwrap();
    setup.node.kill_and_restart();
    until("the read fails", || {
        setup
            .node
            .fails(&["topic", "consume", "t"])
            .contains(object)
    });
    // The success of other work does not clear the failure.
    setup.script(&["fill", "t", "1", "100"]);
    setup.ok("tier offload t");
    let message = until_failure(&setup.node, "t", "read");
    assert!(
        message.contains(object) && message.contains("199"),
        "{message}"
    );
    assert!(setup.node.log().contains(object));
    let accepted = setup.ok("tier offload t --accept-loss");
    assert!(accepted.contains("; 100 offsets given up"), "{accepted}");
    assert_eq!(setup.script(&["replay", "t"]), 300);
    until_healthy(&setup);
}

#[test]
fn each_refused_deletion_is_reported_and_repeated() {
    let setup = Setup::start("faithful", &[FAST]);
    let deletions = [
        ("expired", "topic alter expired -c retention.ms=1"),
        ("deleted", "topic delete deleted --yes"),
        (
            "off",
            "topic alter off -c remote.storage.enable=false -c remote.log.delete.on.disable=true",
        ),
    ];
    for (topic, _) in deletions {
        setup.fill(topic, 1, 10);
        setup.ok(&format!("tier offload {topic} --drop-local"));
    }
    setup.script(&["set_mode", "no-deletion"]);
    for (topic, command) in deletions {
        setup.ok(command);
        let message = until_failure(&setup.node, topic, "delete");
        let objects = message.matches(&format!("millstream/{topic}/")).count();
        assert_eq!(objects, 1, "{message}");
        assert!(message.contains("<?xml?> <Error>AccessDenied"), "{message}");
    }
    setup.script(&["set_mode", "faithful"]);
    until_healthy(&setup);
    until("the objects are gone", || {
        setup.script(&["segments"]) == json!([])
    });
}

#[test]
fn the_lag_is_the_sum_of_all_partitions() {
    let setup = Setup::start("faithful", &[FAST]);
    setup.fill("t", 3, 0);
    setup.ok("topic alter t -c segment.bytes=1000000");
    setup.script(&["set_mode", "down"]);
    setup.script(&["fill", "t", "2", "3500"]);
    let lag = || setup.node.metric("millstream_tier_lag_bytes");
    until("six segments wait", || {
        (5_500_000..=6_000_000).contains(&lag())
    });
    let rows = status(&setup.node, "t");
    let waiting = rows.iter().filter_map(|row| row["bytes_waiting"].as_u64());
    assert_eq!(waiting.sum::<u64>(), lag());
    until_failure(&setup.node, "t", "upload");
    setup.script(&["set_mode", "faithful"]);
    until("nothing waits", || lag() == 0);
    until_healthy(&setup);
}

#[test]
fn clients_get_cold_offsets_or_an_error_that_keeps_their_position() {
    let mut setup = Setup::start("faithful", &[]);
    cold_topic(&setup, "t");
    // The last record of each fill is its newest, and a longer fill ends later.
    let mut largest = Vec::new();
    for records in ["0", "10", "100", "200"] {
        setup.script(&["fill", "t", "1", records]);
        largest.push(setup.script(&["offset_of_largest_timestamp", "t"]));
    }
    let mut errors = Vec::new();
    for mode in ["format-9", "format-1"] {
        setup.script(&["set_mode", mode]);
        setup.node.kill_and_restart();
        errors.push(setup.script(&["fetch_error", "t"]));
    }
    // OFFSET_NOT_AVAILABLE and KAFKA_STORAGE_ERROR. After 1, a consumer would skip to the end.
    assert_eq!(
        json!([largest, errors]),
        json!([[99, 99, 99, 609], [78, 56]])
    );
}

#[test]
fn a_slow_topic_does_not_delay_the_uploads_of_others() {
    let setup = Setup::start("faithful", &[FAST, NO_TIMEOUT]);
    cold_topic(&setup, "slow-deletion");
    for topic in ["slow-upload", "other"] {
        setup.fill(topic, 1, 0);
        setup.ok(&format!("topic alter {topic} -c segment.bytes=100000"));
    }
    setup.script(&["set_mode", "slow-topics"]);
    let until_held = |topic: &str| {
        until(topic, || {
            setup
                .bucket
                .server
                .seen()
                .iter()
                .any(|line| line["held"] == topic)
        });
    };
    setup.ok("topic delete slow-deletion --yes");
    until_held("slow-deletion");
    setup.script(&["fill", "slow-upload", "1", "150"]);
    until_held("slow-upload");
    setup.script(&["fill", "other", "1", "2000"]);
    until("the other topic is uploaded", || {
        status(&setup.node, "other")[0]["bytes_cold"].as_u64() > Some(1_900_000)
    });
}
