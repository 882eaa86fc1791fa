//! A release leaves a data folder and a bucket in the folder `upgrade`, and every later release must
//! continue their work. The script `upgrade.py` makes and checks their content.

mod archives;
mod buckets;
mod check;
mod checks_on_produce;
mod earlier_views;
mod kills;
mod level_of_connectors;
mod offsets_table;
mod refusals;
mod rich;
mod rolling;

use millstream_e2e::{Node, binary, run_program, run_script};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/upgrade");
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
    run_step_of("upgrade.py", node, step, more);
}

fn run_step_of(script: &str, node: &Node, step: &str, more: &[&str]) {
    let binary = binary();
    let paths = [binary.to_str().unwrap(), node.folder().to_str().unwrap()];
    let addresses = [node.kafka.as_str(), node.http.as_str()];
    let args = [&[step][..], &paths, &addresses, more].concat();
    let _ = run_script(script, &args, &[]);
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
