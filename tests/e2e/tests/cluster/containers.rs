//! The Helm chart and the Compose file: real nodes start with their rendered arguments, each in a
//! network namespace and under its host name.

use super::PATIENCE;
use super::hosts::{CLIENTS, Hosts, address};
use crate::tour::markdown;
use millstream_e2e::{binary, eventually, run_program, run_script};
use serde_json::Value;
use std::process::{Child, Command};

const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging");
const PRODUCE: &str = "millstream cluster status --wait && millstream topic create numbers \
    && seq 100 | millstream topic produce numbers";
const COUNT: &str = "millstream topic consume numbers | wc -l";

#[test]
#[ignore = "needs helm"]
fn pods_of_the_chart_form_a_cluster_and_replace_a_volume() {
    let mut pods = Containers::start("helm");
    pods.shell(
        "cut -d: -f2 users | millstream profile login https://millstream:9080 \
         --user admin --ca-file node.crt",
    );
    pods.shell(PRODUCE);
    // The first pod has formed the cluster, and must not form another one.
    pods.running[0].kill().unwrap();
    pods.running[0].wait().unwrap();
    std::fs::remove_dir_all(pods.folder.path().join("0")).unwrap();
    pods.running[0] = pods.spawn(0);
    pods.until_ready();
    pods.shell("millstream cluster status --wait");
    assert_eq!(pods.shell(COUNT).trim(), "100");
}

#[test]
#[ignore = "needs docker-compose"]
fn services_of_the_compose_file_form_a_cluster() {
    let services = Containers::start("compose");
    services.shell(&format!("export MILLSTREAM_HTTP=node2:9080; {PRODUCE}"));
    let count = services.shell("millstream topic consume numbers --brokers node3:9092 | wc -l");
    assert_eq!(count.trim(), "100");
}

struct Containers {
    hosts: Hosts,
    folder: tempfile::TempDir,
    /// Lines of `containers.py`.
    rendered: Vec<Value>,
    running: Vec<Child>,
}

impl Containers {
    fn start(kind: &str) -> Self {
        let tools = std::env::var("MILLSTREAM_TEST_CONTAINER_TOOLS").unwrap();
        let mut all = Self {
            hosts: Hosts::create(),
            folder: tempfile::tempdir().unwrap(),
            rendered: Vec::new(),
            running: Vec::new(),
        };
        let folder = all.folder.path().to_owned();
        let mut names = format!("127.0.0.1 localhost\n{} millstream\n", address(0));
        std::fs::write(folder.join("hosts"), &names).unwrap();
        std::os::unix::fs::symlink(binary(), folder.join("millstream")).unwrap();
        let guide = markdown::read("docs/operating/kubernetes.md");
        all.shell(guide.split("```").nth(1).unwrap().trim_start_matches("sh"));
        let args = [kind, &tools, PACKAGING, folder.to_str().unwrap()];
        all.rendered = run_script("containers.py", &args, &[]);
        assert_eq!(all.rendered.len(), CLIENTS);
        for (host, node) in all.rendered.iter().enumerate() {
            names += &format!("{} {}\n", address(host), node["host"].as_str().unwrap());
        }
        std::fs::write(folder.join("hosts"), names).unwrap();
        all.running = (0..CLIENTS).map(|host| all.spawn(host)).collect();
        all.until_ready();
        all
    }

    /// Returns a command that runs its arguments on a host, with the variables of its container.
    fn command(&self, host: usize) -> Command {
        let script = "mount --bind hosts /etc/hosts && PATH=$PWD:$PATH exec \"$@\"";
        let mut command = self.hosts.command(host, "unshare");
        command.args(["--mount", "sh", "-c", script, "sh"]);
        command.current_dir(self.folder.path());
        command.env("HOME", self.folder.path()).env("no_proxy", "*");
        let env = self
            .rendered
            .get(host)
            .and_then(|one| one["env"].as_object());
        for (name, value) in env.into_iter().flatten() {
            command.env(name, value.as_str().unwrap());
        }
        command
    }

    fn spawn(&self, host: usize) -> Child {
        let mut command = self.command(host);
        command.arg("millstream");
        command.args(words(&self.rendered[host]["args"]));
        command.spawn().unwrap()
    }

    fn until_ready(&self) {
        for (host, node) in self.rendered.iter().enumerate() {
            for probe in node["probes"].as_array().unwrap() {
                eventually(&format!("{probe} passes on host {host}"), PATIENCE, || {
                    let output = self.command(host).args(words(probe)).output().unwrap();
                    output.status.success().then_some(())
                });
            }
        }
    }

    fn shell(&self, script: &str) -> String {
        run_program(self.command(CLIENTS).args(["sh", "-ec", script]), "")
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        for node in &mut self.running {
            // A node may have exited already.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

fn words(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().unwrap().iter().filter_map(Value::as_str)
}
