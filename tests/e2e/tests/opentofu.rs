//! EventBridge's API with OpenTofu and the AWS provider. `tour.rs` runs the guide.

use millstream_e2e::Node;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Variable with the folder into which conda-forge's packages are installed.
pub const VARIABLE: &str = "MILLSTREAM_TEST_OPENTOFU";

/// Writes the command `tofu` into a folder. It takes the installed provider instead of a download.
pub fn write_command(folder: &Path) -> PathBuf {
    let installed = PathBuf::from(std::env::var_os(VARIABLE).unwrap());
    let mirror = folder.join("providers");
    fs::create_dir(&mirror).unwrap();
    // The package files the provider under Terraform's registry, and OpenTofu asks for its own.
    // It does not follow links to folders, so only the files are linked.
    let linked = Command::new("cp")
        .arg("-Rs")
        .arg(installed.join("plugins/registry.terraform.io"))
        .arg(mirror.join("registry.opentofu.org"))
        .status();
    assert!(linked.unwrap().success());
    let script = format!(
        "#!/bin/sh\nTF_CLI_ARGS_init='-plugin-dir={}' exec '{}/bin/tofu' \"$@\"\n",
        mirror.display(),
        installed.display()
    );
    let command = folder.join("tofu");
    fs::write(&command, script).unwrap();
    fs::set_permissions(&command, fs::Permissions::from_mode(0o755)).unwrap();
    command
}

#[test]
#[ignore = "needs OpenTofu; `cargo xtask test --all` runs it"]
fn every_resource_is_created_changed_and_destroyed() {
    let node = Node::start(&["sasl.users=root:root-password"]);
    let key = node.ok(&["token", "create", "tofu", "--aws", "-o", "json"]);
    let key: Value = serde_json::from_str(&key).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let configuration = include_str!("../../clients/opentofu/main.tf");
    fs::write(folder.path().join("main.tf"), configuration).unwrap();
    let program = write_command(folder.path());
    let tofu = |line: &str| {
        let output = Command::new("sh")
            .arg(&program)
            .args(line.split(' '))
            .arg("-no-color")
            .current_dir(folder.path())
            .env_clear()
            .env("HOME", folder.path())
            .env("AWS_ENDPOINT_URL", format!("http://{}", node.http))
            .env("AWS_ACCESS_KEY_ID", key["access_key_id"].as_str().unwrap())
            .env("AWS_SECRET_ACCESS_KEY", key["token"].as_str().unwrap())
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "tofu {line}\n{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    };
    let counts = || {
        [
            "bus",
            "rule",
            "schedule",
            "connection",
            "destination",
            "queue",
        ]
        .map(|noun| node.ok(&[noun, "list", "-o", "json"]).lines().count())
    };
    tofu("init");
    for changed in [false, true] {
        tofu(&format!("apply -auto-approve -var changed={changed}"));
        tofu(&format!("plan -detailed-exitcode -var changed={changed}"));
        assert_eq!(counts(), [3, 2, 1, 3, 2, 2]);
    }
    tofu("destroy -auto-approve -var changed=true");
    // The default bus stays.
    assert_eq!(counts(), [1, 0, 0, 0, 0, 0]);
    assert!(!node.log().contains("hush"));
}
