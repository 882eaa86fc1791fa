//! A node as a container engine runs it: as process 1, under any uid, with options in variables.

use crate::bad_input::harness::{TIMEOUT, assert_contains};
use crate::tour::network::Network;
use millstream_e2e::{Node, binary, eventually, join_token, run_program};
use millstream_testing::own_address;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes or replaces the files of a Secret or a ConfigMap as the kubelet does: each is a link into
/// `..data`, which is a link to a folder with a new name.
pub fn mount(folder: &Path, files: &[(&str, &str)]) {
    std::fs::create_dir_all(folder).unwrap();
    let mut builder = tempfile::Builder::new();
    let version = builder.prefix("..2027_").tempdir_in(folder).unwrap().keep();
    for (name, content) in files {
        std::fs::write(version.join(name), content).unwrap();
    }
    symlink(version.file_name().unwrap(), folder.join("..next")).unwrap();
    std::fs::rename(folder.join("..next"), folder.join("..data")).unwrap();
    for (name, _) in files {
        if !folder.join(name).is_symlink() {
            symlink(Path::new("..data").join(name), folder.join(name)).unwrap();
        }
    }
}

/// Returns the command prefix for process 1 of a user without a name, a home or variables.
fn as_process_one() -> Vec<String> {
    let words = "unshare --map-user=54321 --map-group=54321 --pid --fork --kill-child --mount-proc env -u HOME -u USER -u XDG_CONFIG_HOME";
    words.split(' ').map(str::to_owned).collect()
}

fn terminate_child_of(parent: u32) {
    let child = run_program(Command::new("pgrep").args(["-P", &parent.to_string()]), "");
    run_program(Command::new("kill").arg(child.trim()), "");
}

#[test]
fn process_one_of_any_user_serves_and_stops() {
    let mut node = Node::start_with_runner(|_| as_process_one(), &[]);
    assert_contains(&node.ok(&["sql", "-c", "SELECT 6 * 7"]), &["42"]);
    terminate_child_of(node.pid());
    assert!(node.wait_for_success(), "{}", node.log());
    assert!(node.data().join(".kafka_cleanshutdown").exists());
}

#[test]
fn process_one_stops_while_it_waits_for_its_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let network = Network::with_free(&[9080, 9092]);
    let runner = as_process_one();
    let mut command = network.command(&runner[0]);
    command.args(&runner[1..]).arg(binary());
    command.args(["serve", "--set", &join_token(), "--join"]);
    command.arg(own_address().to_string());
    command.env("MILLSTREAM_IN_CONTAINER", "true");
    command.current_dir(folder.path()).stdout(Stdio::null());
    let errors = std::fs::File::create(&log).unwrap();
    let mut node = command.stderr(errors).spawn().unwrap();
    eventually("the node listens", TIMEOUT, || {
        let mut curl = network.command("curl");
        curl.args(["-sf", "--noproxy", "*", "127.0.0.1:9080/healthz"]);
        curl.output().unwrap().status.success().then_some(())
    });
    terminate_child_of(node.id());
    let status = eventually("the node stops", TIMEOUT, || node.try_wait().unwrap());
    assert!(status.success(), "{status}");
    assert_contains(
        &std::fs::read_to_string(log).unwrap(),
        &["before the node has started", "millstream serve --insecure"],
    );
}

#[test]
fn commands_beside_a_node_need_only_variables() {
    let secret = tempfile::tempdir().unwrap();
    mount(
        secret.path(),
        &[("users", "# a: b\nroot:old\nroot:a:b\nann:c\n")],
    );
    let users = secret.path().join("users");
    let node = Node::start(&[&format!("sasl.users.file={}", users.display())]);
    let command = |line: &str| {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).env_clear();
        command.env("MILLSTREAM_HTTP", &node.http);
        command.env("MILLSTREAM_HTTP_LISTENER", &node.http);
        command.env(
            "MILLSTREAM_LISTENERS",
            format!("PLAINTEXT://{}", node.kafka),
        );
        command.env("MILLSTREAM_DATA_DIR", node.data());
        command
    };
    let refused = command("cluster status").output().unwrap();
    assert_contains(
        &String::from_utf8_lossy(&refused.stderr),
        &["needs a login"],
    );
    let mut status = command("cluster status");
    let table = run_program(status.env("MILLSTREAM_LOGIN_FILE", users), "");
    assert_contains(&table, &[&node.kafka]);
    let table = run_program(&mut command("doctor"), "");
    assert_contains(&table, &["the node of this data folder runs"]);
}
