//! A release leaves a data folder and a bucket in the folder `upgrade`. Its patch releases must
//! continue their work, and a release with other formats must refuse them. The script `upgrade.py`
//! makes and checks their content.

mod buckets;
mod check;
mod checks_on_produce;
mod kills;
mod level_of_connectors;
mod refusals;
mod rich;
mod rolling;

use crate::bad_input::harness::assert_contains;
use millstream_e2e::{Node, binary, run_program, run_script};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/upgrade");
/// Archive of the last release with other formats. All other archives must open.
const REFUSED: &str = "0.3.0.tar.zst";
/// A refusal names the format that it found in [`REFUSED`], and the release that wrote it.
const OLD_FOLDER: [&str; 2] = ["has format 3,", "0.3 wrote format 3"];
const OLD_BUCKET: [&str; 2] = ["has format 4,", "0.3 wrote format 4"];
/// Each refusal also names this release and the way across.
const REFUSAL: [&str; 4] = [
    "Millstream 0.4",
    "millstream link create",
    "millstream export",
    "millstream apply",
];
const SERVE: &str = "serve --kafka 127.0.0.1:0 --http 127.0.0.1:0 --postgres off \
    --set cluster.listener=127.0.0.1:0";
/// Iceberg tables and connectors store absolute paths. So each node has a mount namespace, in which
/// the folder of its test is always at the same place.
const MOUNT: &str = r#"mkdir -p /tmp/millstream-upgrade &&
    mount --bind "$0" /tmp/millstream-upgrade &&
    exec env MILLSTREAM_SECRET_KEY=key-of-the-node "$@""#;
const SETTINGS: [&str; 12] = [
    "tier.url=/tmp/millstream-upgrade/bucket",
    "tier.backup.enable=true",
    "connector.folders=/tmp/millstream-upgrade/files",
    "sasl.users=root:root-password",
    "super.users=User:root;User:ANONYMOUS",
    "log.cleaner.backoff.ms=200",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "share.coordinator.state.topic.num.partitions=2",
    // Nothing expires while an archive gets older.
    "log.retention.ms=-1",
    "log.cleaner.delete.retention.ms=9000000000000",
    "offsets.retention.minutes=2147483647",
];

/// Starts a node after `prepare` has filled the folder of the test.
fn start_node(prepare: impl FnOnce(&Path)) -> Node {
    let runner = |folder: &Path| {
        prepare(folder);
        mounting_runner(folder)
    };
    Node::start_with_runner(runner, &SETTINGS)
}

fn mounting_runner(folder: &Path) -> Vec<String> {
    let folder = folder.to_str().unwrap();
    let words = ["unshare", "--map-root-user", "--mount", "sh", "-c"];
    let words = words.into_iter().chain([MOUNT, folder]);
    words.map(str::to_owned).collect()
}

fn run_step(node: &Node, step: &str, more: &[&str]) {
    let binary = binary();
    let paths = [binary.to_str().unwrap(), node.folder().to_str().unwrap()];
    let addresses = [node.kafka.as_str(), node.http.as_str()];
    let args = [&[step][..], &paths, &addresses, more].concat();
    let _ = run_script("upgrade.py", &args, &[]);
}

fn unpack(archive: &Path, folder: &Path) {
    println!("{}", archive.display());
    let tar = tempfile::NamedTempFile::new().unwrap();
    zstd::stream::copy_decode(File::open(archive).unwrap(), tar.as_file()).unwrap();
    let mut command = Command::new("tar");
    command.arg("-xf").arg(tar.path()).arg("--no-same-owner");
    run_program(command.current_dir(folder), "");
}

fn accept_copy(data: &Path) {
    let mut command = Command::new(binary());
    run_program(command.args(["cluster", "accept-copy"]).arg(data), "");
}

/// Returns the time of the last change and the bytes of everything in a folder.
fn contents(folder: &Path) -> BTreeMap<PathBuf, (SystemTime, Vec<u8>)> {
    let mut found = BTreeMap::new();
    let mut pending = vec![folder.to_owned()];
    while let Some(path) = pending.pop() {
        let bytes = if path.is_dir() {
            pending.extend(
                fs::read_dir(&path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
            Vec::new()
        } else {
            fs::read(&path).unwrap()
        };
        let changed = path.metadata().unwrap().modified().unwrap();
        found.insert(path, (changed, bytes));
    }
    found
}

/// Unpacks the archive [`REFUSED`] without some folders, and checks that `attempts` change nothing.
fn assert_unchanged(without: &[&str], attempts: impl FnOnce(&Path)) {
    let old = tempfile::tempdir().unwrap();
    unpack(&Path::new(ARCHIVES).join(REFUSED), old.path());
    // A command that takes the lock would create this file again.
    fs::remove_file(old.path().join("data/.lock")).unwrap();
    for folder in without {
        fs::remove_dir_all(old.path().join(folder)).unwrap();
    }
    let before = contents(old.path());
    attempts(old.path());
    let after = contents(old.path());
    for path in before.keys().chain(after.keys()) {
        let is_same = before.get(path) == after.get(path);
        assert!(is_same, "{} has changed", path.display());
    }
}

fn assert_refusal(error: &str, old_format: &[&str]) {
    assert_contains(error, old_format);
    assert_contains(error, &REFUSAL);
}

fn assert_refused(folder: &Path, line: &str, old_format: &[&str]) {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).current_dir(folder);
    let output = command.output().unwrap();
    let error = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(1), "{line}: {error}");
    assert_refusal(&error, old_format);
}

#[test]
fn an_old_data_folder_is_refused_and_unchanged() {
    assert_unchanged(&[], |old| {
        assert_refused(old, &format!("{SERVE} --data-dir data"), &OLD_FOLDER);
        assert_refused(old, "cluster accept-copy data", &OLD_FOLDER);
        assert_refused(old, "doctor --data-dir data -o json", &OLD_FOLDER);
        assert_refused(old, "log repair data --yes", &OLD_FOLDER);
    });
}

#[test]
fn an_old_bucket_is_refused_and_unchanged() {
    assert_unchanged(&[], |old| {
        let url = format!("tier.url={}", old.join("bucket").display());
        let mut node = Node::start(&[]);
        let serve = format!("{SERVE} --data-dir empty --set {url}");
        assert_refused(node.folder(), &serve, &OLD_BUCKET);

        // A cluster that exists already keeps serving its clients.
        node.ok(&["topic", "create", "kept"]);
        assert!(node.stop());
        node.restart_with(&url);
        assert_refusal(&node.fails(&["tier", "restore", "--yes"]), &OLD_BUCKET);
        assert_refusal(&node.fails(&["tier", "backup", "--start"]), &OLD_BUCKET);
        assert!(node.stop());
    });
}

#[test]
fn an_old_bucket_without_a_backup_is_refused_and_unchanged() {
    assert_unchanged(&["bucket/millstream=cluster"], |old| {
        let url = format!("tier.url={}", old.join("bucket").display());
        let new = tempfile::tempdir().unwrap();
        let serve = format!("{SERVE} --data-dir empty --set {url}");
        assert_refused(new.path(), &serve, &OLD_BUCKET);
    });
}

/// Checks that the data folder of an archive continues, and that its bucket restores a cluster.
fn assert_continues(archive: &Path) {
    let copy = start_node(|folder| {
        unpack(archive, folder);
        accept_copy(&folder.join("data"));
    });
    run_step(&copy, "verify", &[]);
    drop(copy);
    let empty = start_node(|folder| {
        unpack(archive, folder);
        fs::remove_dir_all(folder.join("data")).unwrap();
    });
    run_step(&empty, "restore", &[]);
}

#[test]
fn the_archives_of_this_minor_release_continue() {
    // Between a change of the formats and the next release, this is the only one.
    let new = tempfile::NamedTempFile::new().unwrap();
    write_archive(new.path());
    assert_continues(new.path());
    for entry in fs::read_dir(ARCHIVES).unwrap() {
        let archive = entry.unwrap().path();
        let is_archive = archive.extension().is_some_and(|it| it == "zst");
        if is_archive && !archive.ends_with(REFUSED) && !archive.ends_with(rich::ARCHIVE) {
            assert_continues(&archive);
        }
    }
}

#[test]
#[ignore = "a step of a release: adds the archive of this version to the repository"]
fn write_the_fixture() {
    let archive = Path::new(ARCHIVES).join(concat!(env!("CARGO_PKG_VERSION"), ".tar.zst"));
    assert!(
        !archive.exists(),
        "{} exists, and must never change; raise the version in Cargo.toml first",
        archive.display()
    );
    write_archive(&archive);
}

fn write_archive(archive: &Path) {
    let source = Node::start(&[]);
    let mut node = start_node(|_| ());
    run_step(&node, "create", &[&source.kafka]);
    assert!(node.stop(), "{}", node.log());
    let names = ["bucket", "data", "files", "project", "expected.json"];
    pack(node.folder(), &names, archive);
}

fn pack(folder: &Path, names: &[&str], archive: &Path) {
    let mut command = Command::new("tar");
    command
        .args(["-cf", "all.tar", "--sparse", "--sort=name"])
        .args(["--owner=0", "--group=0", "--numeric-owner"])
        // Compiled functions are a large cache that fits only one binary and processor.
        .arg("--exclude=*.code")
        .args(names);
    run_program(command.current_dir(folder), "");
    let tar = File::open(folder.join("all.tar")).unwrap();
    fs::write(archive, zstd::encode_all(tar, 19).unwrap()).unwrap();
}
