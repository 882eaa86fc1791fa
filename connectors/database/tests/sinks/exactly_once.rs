//! Appended rows are there once, whatever fails.

use crate::rig::{Rig, assert_has, engine, node};
use millstream_connect::testing::{key, until, until_state};
use millstream_connector_database::testing::Database;
use millstream_runtime::Tasks;
use millstream_task::{ResetTo, State};
use millstream_task_memory::Operation;
use millstream_types::{ErrorKind, Offset};
use serde_json::json;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const COUNTS: &str = "SELECT count(*), count(DISTINCT n) FROM t";

fn numbers(range: Range<u32>) -> Vec<String> {
    range.map(|n| format!(r#"{{"n":{n}}}"#)).collect()
}

/// Forwards a connection. Of three commits, one is lost, and one loses its answer.
async fn forward(mut client: TcpStream, port: u16, commits: &AtomicU32) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    let mut request = vec![0; 1 << 16];
    let mut answer = vec![0; 1 << 16];
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let request = &request[..read?];
                let is_commit = String::from_utf8_lossy(request).contains("SET next_offset");
                let fault = is_commit.then(|| commits.fetch_add(1, Ordering::Relaxed) % 3);
                if request.is_empty() || fault == Some(0) {
                    return Ok(());
                }
                server.write_all(request).await?;
                if fault == Some(1) {
                    return Ok(());
                }
            }
            read = server.read(&mut answer) => match read? {
                0 => return Ok(()),
                length => client.write_all(&answer[..length]).await?,
            },
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_with_an_unknown_outcome_is_applied_once() {
    let rig = Rig::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = rig.server.port();
    let proxy = listener.local_addr().unwrap().port();
    let url = rig
        .server
        .url(&rig.database)
        .replace(&format!(":{port}/"), &format!(":{proxy}/"));
    let commits = Arc::new(AtomicU32::new(0));
    let seen = commits.clone();
    let tasks = Tasks::new();
    tasks.clone().spawn("proxy", async move {
        while let Ok((client, _)) = listener.accept().await {
            let commits = commits.clone();
            tasks.spawn("connection", async move {
                drop(forward(client, port, &commits).await)
            });
        }
    });
    for round in 0..4 {
        rig.append(&numbers(round * 100..(round + 1) * 100)).await;
        if round == 0 {
            rig.deploy(json!({}), json!({"url": format!("{url}?sslmode=disable")}))
                .await;
        }
        rig.settle("t").await;
    }
    assert!(seen.load(Ordering::Relaxed) >= 6);
    assert_eq!(rig.sql(COUNTS), "400|400");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_with_the_same_task_write_each_row_once() {
    let rig = Rig::new();
    rig.append(&numbers(0..1)).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    let mut old = node(&rig.node.schemas);
    old.topics = rig.node.topics.clone();
    let old_host = old.start();
    old_host
        .deploy(key(), rig.spec(json!({}), json!({})))
        .await
        .unwrap();
    until_state(&old_host, State::Running).await;
    for n in 1..10 {
        rig.append(&numbers(n..n + 1)).await;
        rig.settle("t").await;
    }
    assert!(old_host.stop().await && rig.host.stop().await);
    assert_eq!(rig.sql(COUNTS), "10|10");
    let errors = [old_host.errors(&key()), rig.host.errors(&key())].concat();
    assert_has(&format!("{errors:?}"), &["another node has written"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offset_of_the_target_wins_and_a_reset_changes_it() {
    let mut rig = Rig::new();
    rig.append(&numbers(0..2)).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    rig.node
        .topics
        .fail_next(Operation::Commit, 10_000, ErrorKind::Unavailable);
    rig.append(&numbers(2..4)).await;
    until("the rows are written", || rig.sql(COUNTS) == "4|4").await;
    assert!(rig.host.stop().await);
    assert_eq!(rig.node.committed(), Some(2));
    rig.node.topics.clear_faults();
    rig.host = rig.node.start();
    rig.settle("t").await;
    assert_eq!(rig.sql(COUNTS), "4|4");

    // The database goes back to a backup.
    rig.sql("DELETE FROM t WHERE n > 0; UPDATE millstream_offsets SET next_offset = 1");
    rig.append(&numbers(4..5)).await;
    rig.settle("t").await;
    assert_eq!(rig.sql(COUNTS), "5|5");

    rig.host
        .reset(&key(), ResetTo::Offset(Offset(3)))
        .await
        .unwrap();
    rig.settle("t").await;
    assert_eq!(rig.sql(COUNTS), "7|5");
    rig.sql("INSERT INTO millstream_offsets VALUES ('c', 'other-cluster', 0, 't', 1, '', 't')");
    rig.host.delete(&key()).await.unwrap();
    assert_eq!(
        rig.sql("SELECT topic_id FROM millstream_offsets"),
        "other-cluster"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn records_at_the_offsets_of_lost_ones_are_written_once() {
    let rig = Rig::new();
    rig.append(&numbers(0..10)).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    rig.host.pause(&key()).await.unwrap();
    until_state(&rig.host, State::Paused).await;
    rig.node.topics.elect("t", 0, Offset(6));
    rig.append(&numbers(10..20)).await;
    rig.host.resume(&key()).await.unwrap();
    rig.settle("t").await;
    assert_eq!(rig.sql(COUNTS), "20|20");

    // While it runs: without a loss, with a log that grows beyond its position, and a shorter one.
    for (end, new) in [(16, 20..22), (12, 22..32), (15, 32..34)] {
        let expected = format!("{0}|{0}", new.end);
        rig.node.topics.elect("t", 0, Offset(end));
        rig.append(&numbers(new)).await;
        rig.settle("t").await;
        assert_eq!(rig.sql(COUNTS), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn moving_one_partition_keeps_the_offsets_of_the_others() {
    let rig = Rig::new();
    rig.append(&numbers(0..1)).await;
    rig.produce("u", &[("", "no row"), ("", r#"{"n":9}"#)])
        .await;
    rig.deploy(json!({"topics": ["t", "u"]}), json!({"table": "t"}))
        .await;
    assert_has(&rig.failure().await, &["offset 0 of u-0"]);
    until("the first row is committed", || {
        rig.node.committed() == Some(1)
    })
    .await;
    rig.node
        .topics
        .fail_next(Operation::Commit, 10_000, ErrorKind::Unavailable);
    rig.append(&numbers(1..2)).await;
    until("the row is written", || rig.sql(COUNTS) == "2|2").await;
    rig.host.pause(&key()).await.unwrap();
    until_state(&rig.host, State::Paused).await;
    rig.node.topics.clear_faults();
    assert_eq!(rig.node.committed(), Some(1));
    rig.host
        .reset_partition(&key(), ("u", 0), None)
        .await
        .unwrap();
    rig.host.resume(&key()).await.unwrap();
    rig.settle("t").await;
    rig.settle("u").await;
    assert_eq!(rig.sql(COUNTS), "3|3");
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_committed_only_after_their_dead_letters() {
    let mut rig = Rig::new();
    rig.sql("CREATE TABLE t (n int CHECK (n <> 1))");
    rig.append(&numbers(3..4)).await;
    rig.deploy(json!({"on_error": "dead-letter"}), json!({}))
        .await;
    rig.settle("t").await;
    rig.host.pause(&key()).await.unwrap();
    until_state(&rig.host, State::Paused).await;
    rig.append(&numbers(0..3)).await;
    rig.node
        .topics
        .fail_next(Operation::Append, 10_000, ErrorKind::Unavailable);
    rig.host.resume(&key()).await.unwrap();
    until("the dead letter waits", || {
        let error = rig.status().error;
        error.is_some_and(|it| it.message.contains("could not write to"))
    })
    .await;
    assert!(rig.host.stop().await);
    assert_eq!(rig.sql(COUNTS), "1|1");
    rig.node.topics.clear_faults();
    rig.host = rig.node.start();
    rig.settle("t").await;
    assert_eq!(rig.sql(COUNTS), "3|3");
    assert_eq!(rig.dead_letters().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sink_waits_for_a_database_that_is_down() {
    let mut rig = Rig::on(Arc::new(Database::start(engine())));
    Arc::get_mut(&mut rig.server).unwrap().stop();
    rig.append(&numbers(0..100)).await;
    rig.deploy(json!({}), json!({})).await;
    let status = until_state(&rig.host, State::Retrying).await;
    assert_has(&status.error.unwrap().message, &["cannot connect"]);
    let refused = rig.host.delete(&key()).await.unwrap_err().message;
    assert_has(&refused, &["DELETE FROM", "--force"]);
    Arc::get_mut(&mut rig.server).unwrap().restart();
    rig.settle("t").await;
    rig.append(&numbers(100..20_000)).await;
    let server = Arc::get_mut(&mut rig.server).unwrap();
    server.kill();
    server.restart();
    rig.append(&numbers(20_000..20_001)).await;
    rig.settle("t").await;
    assert_eq!(rig.sql(COUNTS), "20001|20001");
}
