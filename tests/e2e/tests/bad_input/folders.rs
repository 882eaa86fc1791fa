//! Data folders of another version or node, damaged, or in use. Also occupied ports and a full
//! disk.

use crate::bad_input::harness::{TIMEOUT, assert_contains, assert_refused, post, rows};
use crate::cluster::recovery::probe;
use millstream_e2e::{Bystander, Node, binary, eventually, run_script};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};

/// Runs a second `millstream serve`, which must fail with this exit code and message before it
/// listens.
#[track_caller]
fn assert_serve_fails(data: &Path, kafka: &str, http: &str, code: i32, words: &[&str]) {
    let mut command = Command::new(binary());
    command.arg("serve").arg("--data-dir").arg(data).args([
        "--node-id",
        "1",
        "--kafka",
        kafka,
        "--http",
        http,
    ]);
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{error}");
    assert!(
        output.stdout.is_empty(),
        "the node must not report that it is listening"
    );
    assert_contains(&error, words);
}

const ANY: &str = "127.0.0.1:0";

#[test]
fn a_folder_or_port_in_use_is_reported_and_its_owner_keeps_running() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    let folder = tempfile::tempdir().unwrap();
    let data = node.data();
    let name = data.to_str().unwrap();
    assert_serve_fails(
        &data,
        ANY,
        ANY,
        1,
        &[
            name,
            "in use by another process",
            "stop that process, or choose another folder",
        ],
    );
    bystander.wait_for_progress();
    let taken = ["another process uses the port", "choose another port"];
    assert_serve_fails(
        folder.path(),
        &node.kafka,
        ANY,
        1,
        &[&taken[..], &["can't listen on", &node.kafka]].concat(),
    );
    assert_serve_fails(folder.path(), ANY, &node.http, 1, &[&node.http, "HTTP"]);
    assert_eq!(
        std::fs::read_dir(folder.path()).unwrap().count(),
        0,
        "nothing is written before ports are bound"
    );
    let file = folder.path().join("file");
    std::fs::write(&file, "").unwrap();
    assert_serve_fails(
        &file,
        ANY,
        ANY,
        1,
        &[file.to_str().unwrap(), "Not a directory"],
    );
    bystander.assert_unaffected(&node);
}

#[test]
fn foreign_data_folder_is_refused_and_unchanged() {
    let mut node = Node::start(&[]);
    let bystander = Bystander::start(&node);
    let mut other = Node::start(&[]);
    other.ok(&["topic", "create", "kept"]);
    assert!(other.stop());
    let data = other.data();
    foreign_meta_properties_are_refused(&data);
    // A metadata log of a future version.
    let log = std::fs::read_dir(data.join("metadata"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let log = log
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .min()
        .unwrap();
    let bytes = std::fs::read(&log).unwrap();
    let mut damaged = bytes.clone();
    damaged[..4].copy_from_slice(b"\xff\xff\xff\xff");
    std::fs::write(&log, &damaged).unwrap();
    assert_serve_fails(
        &data,
        ANY,
        ANY,
        1,
        &["metadata", log.file_name().unwrap().to_str().unwrap()],
    );
    std::fs::write(&log, &bytes).unwrap();
    other.restart();
    assert!(
        other.ok(&["topic", "list"]).contains("kept"),
        "the topic survives the refused starts"
    );
    bystander.assert_unaffected(&node);
    assert!(node.stop());
}

fn foreign_meta_properties_are_refused(data: &Path) {
    let meta = data.join("meta.properties");
    let was = std::fs::read_to_string(&meta).unwrap();
    let with = |line: &str, instead: &str| {
        assert!(was.contains(line), "{was}");
        was.replace(line, instead)
    };
    let cluster = was
        .lines()
        .find(|line| line.starts_with("cluster.id="))
        .unwrap();
    for (content, words) in [
        (
            with("version=1", "version=2"),
            ["has format 2", "reads up to 1", "start the newer version"],
        ),
        (
            with("version=1", "version=0"),
            [
                "its version is 0",
                "expected 1",
                "older Kafka's folder must be upgraded",
            ],
        ),
        (
            with("node.id=1", "node.id=5"),
            [
                "belongs to node 5, not 1",
                "name the right data folder",
                "an empty one",
            ],
        ),
        (
            with(cluster, "cluster.id=zzz"),
            [
                "is damaged",
                "\"zzz\" is not a UUID in Kafka's form",
                "restore the file",
            ],
        ),
        (
            "\u{0}\u{1}".to_owned(),
            ["is damaged", "it has no version", "restore the file"],
        ),
    ] {
        std::fs::write(&meta, &content).unwrap();
        assert_serve_fails(
            data,
            ANY,
            ANY,
            1,
            &[&words[..], &["meta.properties"]].concat(),
        );
        assert_eq!(
            std::fs::read_to_string(&meta).unwrap(),
            content,
            "the file is left as it is"
        );
    }
    std::fs::remove_file(&meta).unwrap();
    assert_serve_fails(
        data,
        ANY,
        ANY,
        1,
        &[
            "meta.properties",
            "the folder has a metadata log",
            "is missing",
        ],
    );
    std::fs::write(&meta, &was).unwrap();
}

/// A small file system in its own namespace. It disappears with the process that holds the
/// namespace.
pub struct SmallDisk {
    holder: Child,
    _stdin: ChildStdin,
    mount: PathBuf,
}

impl SmallDisk {
    /// Mounts the file system at `mount`. In a user namespace, any user can mount a tmpfs.
    pub fn mount(mount: &Path, size: &str) -> Self {
        std::fs::create_dir(mount).unwrap();
        let script = format!(
            "mount -t tmpfs -o size={size} tmpfs \"$0\" && echo mounted && exec cat > /dev/null"
        );
        let mut holder = Command::new("unshare")
            .args(["--user", "--map-root-user", "--mount", "sh", "-c", &script])
            .arg(mount)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare (util-linux) makes the namespace of a small disk");
        let stdin = holder.stdin.take().unwrap();
        let mut message = String::new();
        let mut output = std::io::BufReader::new(holder.stdout.take().unwrap());
        std::io::BufRead::read_line(&mut output, &mut message).unwrap();
        assert_eq!(
            message, "mounted\n",
            "a full disk is tested on a tmpfs, which this machine does not let us mount"
        );
        Self {
            holder,
            _stdin: stdin,
            mount: mount.to_owned(),
        }
    }

    /// Returns the command prefix that runs a program in the namespace.
    pub fn runner(&self) -> Vec<String> {
        let target = self.holder.id().to_string();
        [
            "nsenter",
            "--user",
            "--mount",
            "--preserve-credentials",
            "--target",
            &target,
        ]
        .map(str::to_owned)
        .into()
    }

    /// Returns the path of a file on the small disk, as seen from outside the namespace.
    pub fn path(&self, name: &str) -> PathBuf {
        let inside = self.mount.strip_prefix("/").unwrap();
        Path::new("/proc")
            .join(self.holder.id().to_string())
            .join("root")
            .join(inside)
            .join(name)
    }

    /// Fills the file system completely.
    pub fn fill(&self) {
        let mut file = std::fs::File::create(self.path("filler")).unwrap();
        for size in [1 << 20, 4 << 10, 1] {
            let piece = vec![1; size];
            while std::io::Write::write_all(&mut file, &piece).is_ok() {}
        }
    }

    fn free(&self) {
        std::fs::remove_file(self.path("filler")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

fn append(node: &Node, value: &str) -> (u16, String) {
    let body = json!({"records": [{"value": value}]}).to_string();
    post(
        node,
        "/v1/topics/target/records",
        &[("content-type", "application/json")],
        body,
    )
}

#[test]
fn a_full_disk_refuses_appends_loses_nothing_and_recovers() {
    let mut disk = None;
    let runner = |folder: &Path| {
        let made = SmallDisk::mount(&folder.join("data"), "48m");
        let runner = made.runner();
        disk = Some(made);
        runner
    };
    let mut node = Node::start_with_runner(runner, &[]);
    let disk = disk.unwrap();
    let mut bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "target", "--config", "retention.ms=-1"]);
    assert_eq!(append(&node, "before").0, 200);
    disk.fill();
    appends_are_refused(&node);
    until_ready(&node);
    // Existing records can still be read, since reads need no disk space.
    assert_eq!(node.ok(&["topic", "consume", "target"]), "before\n");
    assert_eq!(
        rows(&node.ok(&[
            "sql",
            "-o",
            "json",
            "-c",
            "SELECT count(*) AS n FROM target"
        ]))[0]["n"],
        1
    );
    disk.free();
    eventually("the log takes appends again", TIMEOUT, || {
        (append(&node, "after").0 == 200).then_some(())
    });
    // librdkafka retries the refused batches, so no record is lost or duplicated.
    bystander.wait_for_progress();
    let seen = bystander.end();
    let kept = bystander.read_back(&node);
    let unique: BTreeSet<u64> = kept.iter().copied().collect();
    assert_eq!(unique.len(), kept.len(), "nothing is there twice");
    assert!(
        kept.is_sorted(),
        "the records are in the order in which they were sent"
    );
    assert!(
        seen.acked.iter().all(|number| unique.contains(number)),
        "nothing acknowledged is lost"
    );
    let values = node.ok(&["topic", "consume", "target"]);
    node.kill_and_restart();
    assert_eq!(
        bystander.read_back(&node),
        kept,
        "and all of it is there after a kill"
    );
    assert_eq!(node.ok(&["topic", "consume", "target"]), values);
    assert_eq!(append(&node, "at last").0, 200);
}

/// A node with a full disk stays in service, because it serves reads and the requests that free space.
fn until_ready(node: &Node) {
    eventually("the node is ready", TIMEOUT, || {
        probe(&node.http, "/readyz")
            .contains(" 200 OK")
            .then_some(())
    });
}

fn appends_are_refused(node: &Node) {
    // The last page of a log may have free space, so the value must be larger than a page.
    let large = "x".repeat(20_000);
    let refusal = eventually("an append is refused", TIMEOUT, || {
        let (status, answer) = append(node, &large);
        (status != 200).then_some((status, answer))
    });
    assert_eq!(refusal.0, 503, "{}", refusal.1);
    assert_contains(
        &refusal.1,
        &[
            "exhausted",
            "target-0",
            ".log: No space left on device",
            "free some space on the disk, and try again",
        ],
    );
    let client = run_script(
        "once.py",
        &[&node.kafka, "target", &large.len().to_string()],
        &[],
    );
    assert_eq!(
        client,
        [json!({"told": "KAFKA_STORAGE_ERROR"})],
        "a real client is told too"
    );
}

#[test]
fn metadata_survives_a_full_disk() {
    let mut disk = None;
    let runner = |folder: &Path| {
        let made = SmallDisk::mount(&folder.join("data"), "32m");
        let runner = made.runner();
        disk = Some(made);
        runner
    };
    let mut node = Node::start_with_runner(runner, &[]);
    let disk = disk.unwrap();
    node.ok(&["topic", "create", "target"]);
    assert_eq!(append(&node, "before").0, 200);
    disk.fill();
    // The last page of the metadata log has space for a few more records.
    let error = eventually("a topic is refused", TIMEOUT, || {
        let name = format!("t{}", std::fs::read_dir(disk.path("")).unwrap().count());
        let output = node.run(&["topic", "create", &format!("{name}-{}", "x".repeat(200))]);
        let _ = node.run(&["topic", "delete", &format!("{name}-{}", "x".repeat(200))]);
        (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
    });
    assert_contains(&error, &["No space left on device"]);
    until_ready(&node);
    assert_eq!(
        node.ok(&["topic", "consume", "target"]),
        "before\n",
        "existing records stay readable"
    );
    disk.free();
    node.kill();
    node.restart();
    node.ok(&["topic", "create", "another"]);
    assert_eq!(append(&node, "after").0, 200);
    assert_eq!(node.ok(&["topic", "consume", "target"]), "before\nafter\n");
    assert_refused(
        &node,
        &["topic", "create", "another"],
        1,
        &["already exists"],
    );
}
