//! Files that are renamed, copied, compressed, truncated or replaced, while the node runs and while
//! it is stopped.

use crate::harness::{Node, spec};
use flate2::Compression as Level;
use flate2::write::GzEncoder;
use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{key, until, until_state};
use millstream_connector_file::{FileSource, Target};
use millstream_task::{Host, State};
use serde_json::json;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn append(path: &Path, text: &str) {
    OpenOptions::new()
        .append(true)
        .create(true)
        .open(path)
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
}

fn gzip(path: &Path) {
    let mut gzip = GzEncoder::new(
        File::create(format!("{}.gz", path.display())).unwrap(),
        Level::fast(),
    );
    gzip.write_all(&std::fs::read(path).unwrap()).unwrap();
    let modified = std::fs::metadata(path).unwrap().modified().unwrap();
    gzip.finish().unwrap().set_modified(modified).unwrap();
    std::fs::remove_file(path).unwrap();
}

/// Follows a log and waits for the records of its lines.
async fn follow(node: &Node, path: &Path, lines: &[&str]) -> Host {
    let host = node.start();
    let settings = json!({"format": "lines", "follow": true, "poll_interval_ms": 10});
    host.deploy(key(), spec(path, settings, json!({})))
        .await
        .unwrap();
    until(&format!("{lines:?}"), || node.values() == lines).await;
    host
}

/// Reads lines `a` and `b` of a log, stops the node, changes the log and starts the node again.
async fn while_stopped(change: impl FnOnce(&Path)) -> (Node, PathBuf, Host) {
    let node = Node::new();
    let path = node.write("app.log", b"a\nb\n");
    assert!(follow(&node, &path, &["a", "b"]).await.stop().await);
    change(&path);
    let host = node.start();
    (node, path, host)
}

fn notices(host: &Host) -> Vec<String> {
    let tasks = host.deployment_status(&key()).unwrap().tasks;
    tasks
        .into_iter()
        .flat_map(|task| task.notices)
        .map(|notice| notice.message)
        .collect()
}

fn beside(path: &Path, name: &str) -> PathBuf {
    path.with_file_name(name)
}

/// Rotates the log at a path.
type Rotate = Box<dyn Fn(&Path)>;

#[tokio::test]
async fn a_log_that_was_rotated_while_the_node_was_stopped_is_read_to_its_end() {
    let changes: [(&str, Rotate); 5] = [
        (
            "renamed",
            Box::new(|path| std::fs::rename(path, beside(path, "app.log.1")).unwrap()),
        ),
        (
            "dated",
            Box::new(|path| std::fs::rename(path, beside(path, "app-20260131.log")).unwrap()),
        ),
        (
            "compressed",
            Box::new(|path| {
                std::fs::rename(path, beside(path, "app.log.1")).unwrap();
                gzip(&beside(path, "app.log.1"));
            }),
        ),
        (
            "copied",
            Box::new(|path| {
                std::fs::copy(path, beside(path, "app.log.1")).unwrap();
                File::create(path).unwrap();
            }),
        ),
        (
            "twice",
            Box::new(|path| {
                std::fs::rename(path, beside(path, "app.log.2")).unwrap();
                append(path, "between\n");
                std::fs::rename(path, beside(path, "app.log.1")).unwrap();
            }),
        ),
    ];
    for (name, rotate) in changes {
        let (node, _, host) = while_stopped(|path| {
            append(path, "c\nlast");
            rotate(path);
            // A new file can start with the same content as the old one.
            append(
                path,
                if name == "copied" {
                    "new 1\nnew 2\n"
                } else {
                    "a\nb\nnew\n"
                },
            );
        })
        .await;
        let expected: &[&str] = match name {
            "twice" => &["a", "b", "c", "last", "between", "a", "b", "new"],
            "copied" => &["a", "b", "c", "last", "new 1", "new 2"],
            _ => &["a", "b", "c", "last", "a", "b", "new"],
        };
        until(&format!("{name}: {expected:?}"), || {
            node.values() == expected
        })
        .await;
        assert_eq!(notices(&host), [""; 0], "{name}");
        assert!(host.stop().await);
        let host = node.start();
        until("it reads again", || {
            host.deployment_status(&key()).unwrap().state == State::Running
        })
        .await;
        assert_eq!(node.values(), expected, "nothing is doubled");
        assert!(host.stop().await);
    }
}

#[tokio::test]
async fn a_truncated_and_regrown_log_is_reread_with_a_notice() {
    let (node, path, host) =
        while_stopped(|path| std::fs::write(path, "long line 1\nlong line 2\n").unwrap()).await;
    until("the new lines are there", || {
        node.values() == ["a", "b", "long line 1", "long line 2"]
    })
    .await;
    let notices = notices(&host);
    let expected = format!(
        "{} was truncated or replaced after line 2 (byte 4) was read",
        path.display()
    );
    assert!(
        notices.len() == 1 && notices[0].starts_with(&expected),
        "{notices:?}"
    );
    assert!(host.stop().await);
}

#[tokio::test]
async fn rotated_files_are_found_in_their_subfolder_only() {
    let (node, _, host) = while_stopped(|path| {
        for folder in ["old", "other"] {
            std::fs::create_dir(beside(path, folder)).unwrap();
        }
        for (line, name) in [("c\n", "old/app.log.2"), ("d\n", "old/app.log.1")] {
            append(path, line);
            std::fs::rename(path, beside(path, name)).unwrap();
        }
        append(&beside(path, "other/app.log.1"), "foreign\n");
        append(path, "e\n");
    })
    .await;
    until("all lines", || node.values() == ["a", "b", "c", "d", "e"]).await;
    assert_eq!(notices(&host), [""; 0]);
    assert!(host.stop().await);
}

#[tokio::test]
async fn an_open_log_that_is_rotated_twice_into_a_subfolder_loses_nothing() {
    let node = Node::new();
    let path = node.write("app.log", b"a\n");
    let host = follow(&node, &path, &["a"]).await;
    std::fs::create_dir(beside(&path, "old")).unwrap();
    std::fs::rename(&path, beside(&path, "old/app.log.2")).unwrap();
    append(&beside(&path, "old/app.log.1"), "b\n");
    append(&path, "c\n");
    until("all lines", || node.values() == ["a", "b", "c"]).await;
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_rotated_file_that_is_gone_is_a_warning_until_it_is_accepted() {
    let (node, path, host) = while_stopped(|path| std::fs::write(path, "c\n").unwrap()).await;
    until("the new file", || node.values().len() == 3).await;
    assert!(host.stop().await);
    let host = node.start();
    let warnings = || {
        host.deployment_status(&key()).unwrap().tasks[0]
            .warnings
            .concat()
    };
    append(&path, "d\n");
    until("the restart", || node.values().len() == 4).await;
    assert!(warnings().contains("were not read"), "{}", warnings());
    let types = ConnectorTypes::default().with_source(FileSource);
    let spec = host.deployment(&key()).unwrap().spec;
    let accept = |position| Ok(types.accept(&spec, position, &[])?);
    host.edit_positions(&key(), accept).await.unwrap();
    append(&path, "e\n");
    until("the next line", || node.values().len() == 5).await;
    assert_eq!(warnings(), "");
    assert!(host.stop().await);
}

#[tokio::test]
async fn an_unsupported_compression_is_reported() {
    let (node, _, host) = while_stopped(|path| {
        std::fs::write(path.with_file_name("app.log.1.xz"), b"\xfd7zXZ").unwrap();
        std::fs::remove_file(path).unwrap();
        append(path, "new\n");
    })
    .await;
    until("the new line is there", || {
        node.values() == ["a", "b", "new"]
    })
    .await;
    assert!(
        notices(&host)[0].contains("app.log.1.xz may have it"),
        "{:?}",
        notices(&host)
    );
    assert!(host.stop().await);
}

#[tokio::test]
async fn copytruncate_and_truncation_are_noticed_while_a_log_is_followed() {
    let node = Node::new();
    let path = node.write("app.log", b"a\nb\nha");
    let host = follow(&node, &path, &["a", "b"]).await;
    // The test writes both lines at once, because a file that has become longer cannot be detected
    // as replaced by its length.
    std::fs::copy(&path, path.with_file_name("app.log.1")).unwrap();
    append(&path.with_file_name("app.log.1"), "lf\nc\n");
    std::fs::write(&path, "new line 1\nnew line 2\n").unwrap();
    let expected = ["a", "b", "half", "c", "new line 1", "new line 2"];
    until(&format!("{expected:?}"), || node.values() == expected).await;
    std::fs::write(&path, "x\n").unwrap();
    until("the truncated file is there", || {
        node.values().last().unwrap() == "x"
    })
    .await;
    assert_eq!((node.values().len(), notices(&host)), (7, vec![]));
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_renamed_log_that_is_still_written_is_read_to_the_end() {
    let node = Node::new();
    let path = node.write("app.log", b"a\n");
    let host = follow(&node, &path, &["a"]).await;
    let mut old = OpenOptions::new().append(true).open(&path).unwrap();
    std::fs::rename(&path, path.with_file_name("app.log.1")).unwrap();
    File::create(&path).unwrap();
    for line in ["b", "c", "d"] {
        writeln!(old, "{line}").unwrap();
        until(line, || node.values().last().unwrap() == line).await;
    }
    append(&path, "e\n");
    until("the new file is there", || {
        node.values() == ["a", "b", "c", "d", "e"]
    })
    .await;
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_file_that_was_replaced_by_one_with_the_same_long_header_is_read_from_its_start() {
    let header: Vec<String> = (0..200).map(|column| format!("column_{column}")).collect();
    let rows = |numbers: std::ops::Range<u32>| {
        let rows = numbers.map(|number| vec![number.to_string(); 200].join(",") + "\n");
        header.join(",") + "\n" + &rows.collect::<String>()
    };
    let node = Node::new();
    let path = node.write("f.csv", rows(0..5).as_bytes());
    let host = node.start();
    host.deploy(key(), spec(&path, json!({"key": "column_0"}), json!({})))
        .await
        .unwrap();
    until_state(&host, State::Finished).await;
    assert!(host.stop().await);
    std::fs::write(&path, rows(5..15)).unwrap();
    let host = node.start();
    until("all rows are there", || node.values().len() >= 15).await;
    until_state(&host, State::Finished).await;
    assert_eq!(
        crate::numbers(&node.values(), "column_0"),
        (0..15).collect::<Vec<_>>()
    );
    assert!(host.stop().await);
    std::fs::remove_file(&path).unwrap();
    let host = node.start();
    until_state(&host, State::Finished).await;
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_connector_that_is_given_another_path_reads_that_file_from_its_start() {
    let node = Node::new();
    let first = node.write("a.csv", b"id\n1\n");
    let second = node.write("b.csv", b"id\n1\n2\n");
    let host = node.start();
    for path in [first, second] {
        host.deploy(key(), spec(&path, json!({}), json!({})))
            .await
            .unwrap();
        until("it is finished", || {
            let status = host.deployment_status(&key()).unwrap();
            let read = status
                .tasks
                .first()
                .and_then(|task| task.position.clone())
                .unwrap_or_default();
            status.state == State::Finished && read["path"] == path.to_str().unwrap()
        })
        .await;
    }
    assert_eq!(node.values(), [r#"{"id":1}"#, r#"{"id":1}"#, r#"{"id":2}"#]);
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_rejected_line_duplicates_no_other_line() {
    let node = Node::new();
    let long = "x".repeat(3_000);
    let path = node.write("f.log", format!("a\n{long}\nb\n").as_bytes());
    node.topics.set_append_bytes_max(2_000);
    let host = node.start();
    host.deploy(
        key(),
        spec(
            &path,
            json!({"format": "lines"}),
            json!({"on_error": "fail"}),
        ),
    )
    .await
    .unwrap();
    until_state(&host, State::Failed).await;
    node.topics.set_append_bytes_max(4_000);
    host.resume(&key()).await.unwrap();
    until_state(&host, State::Finished).await;
    assert_eq!(node.values(), ["a", &long, "b"]);
    assert!(host.stop().await);
}

/// Moves the modification time of a file forward.
fn postdate(path: &Path, seconds: u64) {
    let file = File::open(path).unwrap();
    file.set_modified(file.metadata().unwrap().modified().unwrap() + Duration::from_secs(seconds))
        .unwrap();
}

/// Rotates like `delaycompress`, with a compressor that does not keep the modification time.
fn rotate_and_compress_the_older(path: &Path, next: &str) {
    std::fs::rename(beside(path, "app.log.1"), beside(path, "app.log.2")).unwrap();
    gzip(&beside(path, "app.log.2"));
    postdate(&beside(path, "app.log.2.gz"), 600);
    std::fs::rename(path, beside(path, "app.log.1")).unwrap();
    append(path, next);
}

#[tokio::test]
async fn a_log_that_is_compressed_after_it_was_read_is_not_read_again() {
    let (node, path, host) = while_stopped(|path| {
        std::fs::rename(path, beside(path, "app.log.1")).unwrap();
        append(path, "c\n");
    })
    .await;
    until("the second file is read", || {
        node.values() == ["a", "b", "c"]
    })
    .await;
    assert!(host.stop().await);
    rotate_and_compress_the_older(&path, "d\n");
    let host = node.start();
    until("the third file is read", || {
        node.values().last().unwrap() == "d"
    })
    .await;
    assert_eq!(node.values(), ["a", "b", "c", "d"]);
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_log_that_is_older_than_the_compressed_copy_of_its_predecessor_is_read() {
    let (node, _, host) = while_stopped(|path| {
        append(path, "c\n");
        std::fs::rename(path, beside(path, "app.log.1")).unwrap();
        append(path, "d\n");
        postdate(path, 10);
        rotate_and_compress_the_older(path, "e\n");
    })
    .await;
    until("the last file is read", || {
        node.values().last().unwrap() == "e"
    })
    .await;
    assert_eq!(node.values(), ["a", "b", "c", "d", "e"]);
    assert!(host.stop().await);
}

#[tokio::test]
async fn another_log_with_a_similar_name_is_not_taken_for_a_rotated_file() {
    let (node, _, host) = while_stopped(|path| {
        std::fs::rename(path, beside(path, "app.log.1")).unwrap();
        append(&beside(path, "app-2.log"), "foreign\n");
        append(path, "c\n");
    })
    .await;
    until("the new file", || {
        node.values().last().is_some_and(|last| last == "c")
    })
    .await;
    assert_eq!(node.values(), ["a", "b", "c"]);
    assert!(
        notices(&host)[0].starts_with("app-2.log was not read"),
        "{:?}",
        notices(&host)
    );
    assert!(host.stop().await);
}

#[tokio::test]
async fn duplicate_or_split_rows_of_a_changed_file_get_a_notice() {
    for (changed, expected) in [
        ("A\nb", "it is read from its start"),
        ("a\nbc\n", "it is read as two rows"),
    ] {
        let (node, _) = crate::harness::read("f", b"a\nb", json!({"format": "lines"})).await;
        node.write("f", changed.as_bytes());
        let host = node.start();
        if changed.starts_with('A') {
            until_state(&host, State::Failed).await;
            let accept = |mut position| {
                Target::accept(&mut position);
                Ok(position)
            };
            host.edit_positions(&key(), accept).await.unwrap();
        }
        until(expected, || {
            notices(&host)
                .iter()
                .any(|notice| notice.contains(expected))
        })
        .await;
        assert!(host.stop().await);
    }
}

/// Copies a log to a rotated file with a later modification time, and truncates it to `header`.
fn copy_and_truncate(path: &Path, number: u64, header: &str) {
    let copy = beside(path, &format!("app.log-{number}"));
    std::fs::copy(path, &copy).unwrap();
    postdate(&copy, 60 * number);
    std::fs::write(path, header).unwrap();
}

#[tokio::test]
async fn a_log_that_is_copied_and_truncated_before_its_first_row_was_read_loses_nothing() {
    for (format, header, last) in [
        ("lines", "", "3\n"),
        ("lines", "", ""),
        ("csv", "n\n", "3\n"),
    ] {
        let node = Node::new();
        let path = node.write("app.log", header.as_bytes());
        let host = node.start();
        let settings = json!({"format": format, "follow": true, "poll_interval_ms": 10});
        host.deploy(key(), spec(&path, settings, json!({})))
            .await
            .unwrap();
        until("the position", || {
            host.deployment_status(&key())
                .unwrap()
                .tasks
                .iter()
                .any(|task| task.position.is_some())
        })
        .await;
        assert!(host.stop().await);
        for number in [1, 2] {
            append(&path, &format!("{number}\n"));
            copy_and_truncate(&path, number, header);
        }
        append(&path, last);
        let host = node.start();
        let rows = if last.is_empty() { 2 } else { 3 };
        until("all rows", || node.values().len() >= rows).await;
        let digits: String = node
            .values()
            .concat()
            .chars()
            .filter(char::is_ascii_digit)
            .collect();
        assert_eq!(digits, "123"[..rows], "{format}");
        assert!(host.stop().await);
    }
}

#[tokio::test]
async fn every_dated_target_of_a_link_is_read() {
    let node = Node::new();
    let link = node.folder.path().join("0-current");
    std::os::unix::fs::symlink(node.write("2026-01-01.log", b"a\n"), &link).unwrap();
    assert!(follow(&node, &link, &["a"]).await.stop().await);
    postdate(&node.write("2026-01-02.log", b"b\n"), 60);
    std::fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink(node.write("2026-01-03.log", b"c\n"), &link).unwrap();
    let host = node.start();
    until("the newest target", || {
        node.values().last().is_some_and(|last| last == "c")
    })
    .await;
    assert_eq!(node.values(), ["a", "b", "c"]);
    assert!(host.stop().await);
}

#[tokio::test]
async fn duplicates_from_a_replaced_file_get_a_notice() {
    for (first, lines, warnings) in [("x".repeat(2_000), 2, 0), ("x".to_owned(), 3, 1)] {
        let node = Node::new();
        let path = node.write("app.log", format!("{first}\n").as_bytes());
        let host = follow(&node, &path, &[&first]).await;
        std::fs::rename(
            node.write("next", format!("{first}\nz\n").as_bytes()),
            &path,
        )
        .unwrap();
        until("the new line", || {
            node.values().last().is_some_and(|last| last == "z")
        })
        .await;
        assert_eq!(
            (node.values().len(), notices(&host).len()),
            (lines, warnings)
        );
        assert!(host.stop().await);
    }
}

/// Gives a file another inode and an older modification time, like its copy on another node.
fn replace_with_copy(path: &Path, content: &str) {
    let copy = beside(path, "copy");
    std::fs::write(&copy, content).unwrap();
    let earlier = std::fs::metadata(path).unwrap().modified().unwrap() - Duration::from_secs(60);
    File::open(&copy).unwrap().set_modified(earlier).unwrap();
    std::fs::rename(copy, path).unwrap();
}

#[tokio::test]
async fn each_failover_continues_in_the_copy_of_its_node() {
    // The first file is shorter than the fingerprints, the second is longer.
    for width in [1, 2_000] {
        let node = Node::new();
        let line = |number: usize| format!("{number:width$}");
        let mut lines = vec![line(0)];
        let path = node.write("app.log", format!("{}\n", lines[0]).as_bytes());
        assert!(follow(&node, &path, &[&lines[0]]).await.stop().await);
        for failover in 1..=5 {
            lines.push(line(failover));
            replace_with_copy(&path, &(lines.join("\n") + "\n"));
            let host = node.start();
            until("the new line", || node.values().last() == lines.last()).await;
            assert_eq!((node.values(), notices(&host)), (lines.clone(), vec![]));
            assert!(host.stop().await);
        }
    }
}

#[tokio::test]
async fn a_failover_waits_for_a_copy_that_is_behind() {
    let node = Node::new();
    let first = "x".repeat(2_000);
    let path = node.write("app.log", format!("{first}\nb\n").as_bytes());
    assert!(follow(&node, &path, &[&first, "b"]).await.stop().await);
    replace_with_copy(&path, &format!("{first}\n"));
    let host = node.start();
    let error = until_state(&host, State::Retrying).await.error.unwrap();
    assert!(error.message.contains("has only 2001 bytes on this node"));
    append(&path, "b\nc\n");
    until("the new line", || node.values().last().unwrap() == "c").await;
    assert_eq!(node.values(), [&first, "b", "c"]);
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_failover_waits_for_a_copy_that_is_not_rotated_yet() {
    let node = Node::new();
    let first = "x".repeat(2_000);
    let path = node.write("app.log", format!("{first}\n").as_bytes());
    let host = follow(&node, &path, &[&first]).await;
    std::fs::rename(node.write("next", b"b\n"), &path).unwrap();
    until("the second file", || node.values().len() == 2).await;
    assert!(host.stop().await);
    replace_with_copy(&path, &format!("{first}\n"));
    let host = node.start();
    let error = until_state(&host, State::Retrying).await.error.unwrap();
    assert!(error.message.contains("rotated on this node too"));
    replace_with_copy(&path, "b\nc\n");
    until("the new line", || node.values().last().unwrap() == "c").await;
    assert_eq!(node.values(), [&first, "b", "c"]);
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_position_of_0_1_0_goes_on_with_untyped_records() {
    let (node, _) = crate::harness::read("f.csv", b"zip\n7\n", json!({})).await;
    let host = node.start();
    host.pause(&key()).await.unwrap();
    let older = |now: serde_json::Value| {
        let fields = "offset line discarding path inode born_us modified_us head tail".split(' ');
        Ok(fields.map(|name| (name, now[name].clone())).collect())
    };
    host.edit_positions(&key(), older).await.unwrap();
    append(&node.folder.path().join("f.csv"), "01001\n8\ntrue\n");
    host.resume(&key()).await.unwrap();
    let expected = ["7", "\"01001\"", "8", "true"].map(|it| format!(r#"{{"zip":{it}}}"#));
    until("the new rows", || node.values() == expected).await;
    assert!(host.stop().await);
}
