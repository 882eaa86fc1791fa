//! The *rich* archive of 0.4 has the state of every operator of views, pending timers, and the
//! positions of database connectors. `upgrade_rich.py` makes and checks its content, from the
//! statements in the folder `rich`.
//!
//! The archive never changes. The binary of commit af4c5f8bc wrote it with this command:
//!
//! ```sh
//! MILLSTREAM_BINARY=PATH MILLSTREAM_E2E_CLIENTS=~/.cache/millstream/clients \
//!     cargo test --workspace --test e2e upgrade::rich::write_the_fixture -- --ignored
//! ```

mod databases;

use super::{ARCHIVES, accept_copy, kills, pack, unpack};
use databases::Databases;
use millstream_e2e::{Node, binary, join_token, run_script};
use std::fs;
use std::path::{Path, PathBuf};

pub const ARCHIVE: &str = "0.4.0-rich.tar.zst";
/// File with the setting of the join token. The name of a replication slot depends on it.
const TOKEN: &str = "join-token";
const SETTINGS: [&str; 6] = [
    "tier.backup.enable=true",
    "log.retention.check.interval.ms=1000",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    // Nothing expires while the archive gets older.
    "log.retention.ms=-1",
    "log.cleaner.delete.retention.ms=9000000000000",
];

/// A node with the databases of its connectors.
struct Fixture {
    node: Node,
    databases: Databases,
}

impl Fixture {
    /// Starts a node on the data folder of the archive.
    fn from_folder() -> Self {
        Self::from_archive(accept_copy)
    }

    /// Starts an empty node, restores the bucket of the archive, and resumes the deployments.
    fn from_bucket() -> Self {
        let fixture = Self::from_archive(|data| fs::remove_dir_all(data).unwrap());
        fixture.run_step("restore");
        fixture
    }

    /// Checks the rows of the archive, and then those after new records. It can run only once.
    fn check(&self) {
        self.run_step("check");
    }

    fn from_archive(prepare_data: impl FnOnce(&Path)) -> Self {
        Self::start(|folder| {
            unpack(&archive(), folder);
            prepare_data(&folder.join("data"));
            Databases::restore(&folder.join("databases"))
        })
    }

    /// Starts a node after `prepare` has filled the folder of the test.
    fn start(prepare: impl FnOnce(&Path) -> Databases) -> Self {
        let mut databases = None;
        let runner = |folder: &Path| runner(folder, databases.insert(prepare(folder)));
        Self {
            node: Node::start_with_runner(runner, &SETTINGS),
            databases: databases.unwrap(),
        }
    }

    fn run_step(&self, step: &str) {
        let Self { node, databases } = self;
        let binary = binary();
        let paths = [binary.to_str().unwrap(), node.folder().to_str().unwrap()];
        let [postgres, mysql] = databases.urls();
        let addresses = [node.http.as_str(), &node.postgres, &postgres, &mysql];
        let args = [&[step][..], &paths, &addresses].concat();
        let _ = run_script("upgrade_rich.py", &args, &[]);
    }
}

#[test]
fn the_folder_continues() {
    Fixture::from_folder().check();
}

#[test]
fn the_bucket_continues() {
    Fixture::from_bucket().check();
}

#[test]
fn the_folder_continues_after_kills() {
    let run = |step: &str, folder: &Path, databases: &Databases| {
        kills::run_step(step, folder, &runner(folder, databases), &SETTINGS);
    };
    let mut fixture = Fixture::start(|folder| {
        unpack(&archive(), folder);
        accept_copy(&folder.join("data"));
        let databases = Databases::restore(&folder.join("databases"));
        run("kill", folder, &databases);
        databases
    });
    fixture.check();
    fixture.node.kill();
    run("restart", fixture.node.folder(), &fixture.databases);
}

#[test]
#[ignore = "adds the archive to the repository, with the binary of its release"]
fn write_the_fixture() {
    assert!(!archive().exists(), "{ARCHIVE} must never change");
    let mut fixture = Fixture::start(|folder| {
        fs::write(folder.join(TOKEN), join_token()).unwrap();
        Databases::create(&folder.join("databases"))
    });
    fixture.run_step("create");
    let Fixture { node, databases } = &mut fixture;
    assert!(node.stop(), "{}", node.log());
    databases.save_binlog(&node.folder().join("databases"));
    let names = ["bucket", "data", "databases", "expected.json", TOKEN];
    pack(node.folder(), &names, &archive());
}

/// Returns a program that runs the binary with the variables of the archive in `folder`.
fn runner(folder: &Path, databases: &Databases) -> Vec<String> {
    let token = fs::read_to_string(folder.join(TOKEN)).unwrap();
    let own = [
        "env".to_owned(),
        format!("MILLSTREAM_TIER_URL={}", folder.join("bucket").display()),
        token.replace("cluster.join.token", "MILLSTREAM_CLUSTER_JOIN_TOKEN"),
    ];
    own.into_iter().chain(databases.variables()).collect()
}

fn archive() -> PathBuf {
    Path::new(ARCHIVES).join(ARCHIVE)
}
