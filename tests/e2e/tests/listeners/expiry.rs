//! The node and `doctor` warn before a certificate expires.

use super::TIMEOUT;
use millstream_e2e::{Node, binary, eventually};
use std::path::Path;
use std::process::Command;

fn issue(file: &Path, days: &str) {
    let output = Command::new("openssl")
        .args("req -x509 -newkey ed25519 -nodes -subj /CN=node -keyout - -days".split(' '))
        .arg(days)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    std::fs::write(file, output.stdout).unwrap();
}

#[test]
fn certificate_is_a_problem_for_its_last_30_days() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.pem");
    issue(&file, "29");
    let listeners = "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0";
    let keystore = format!("ssl.keystore.location={}", file.display());
    let node = Node::start(&[listeners, &keystore, "ssl.reload.interval.ms=100"]);
    let verdict = || {
        let output = Command::new(binary())
            .args(["doctor", "--set", listeners, "--set", &keystore])
            .current_dir(folder.path())
            .output()
            .unwrap();
        let table = String::from_utf8(output.stdout).unwrap();
        let row = table.lines().find(|row| row.starts_with("certificate"));
        row.expect(&table)
            .split_whitespace()
            .nth(1)
            .unwrap()
            .to_owned()
    };
    let series = format!(
        r#"millstream_problems{{severity="warning",kind="certificate_expiry",subject="node 1 {}"}}"#,
        file.display()
    );
    assert_eq!(node.metric(&series), 1);
    assert!(node.status("table").contains("expiry date"));
    assert_eq!(verdict(), "warning");

    issue(&file, "31");
    eventually("the problem ends", TIMEOUT, || {
        (!node.status("table").contains("expiry date")).then_some(())
    });
    assert_eq!(verdict(), "ok");
    // A date after 2049 has another encoding.
    issue(&file, "20000");
    assert_eq!(verdict(), "ok");
}
