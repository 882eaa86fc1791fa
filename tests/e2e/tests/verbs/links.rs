//! The commands of links. The source is a node that wants a certificate and a password.

use crate::verbs::shell::Shell;
use millstream_e2e::Node;
use serde_json::json;

pub fn all(shell: &Shell<'_>) {
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let pem = key.serialize_pem() + &params.self_signed(&key).unwrap().pem();
    let pem = shell.file("source.pem", &pem);
    let source = Node::start(&[
        "listeners=SASL_SSL://127.0.0.1:0",
        "listener.name.sasl_ssl.ssl.client.auth=required",
        &format!("listener.name.sasl_ssl.ssl.truststore.location={pem}"),
        &format!("listener.name.sasl_ssl.ssl.keystore.location={pem}"),
        "sasl.users=root:secret",
        "super.users=User:root",
    ]);
    let words = |line: &str| Vec::from_iter(line.split(' ').map(str::to_owned));
    let run = |line: &str, input: &str| {
        let words = words(line);
        shell.run_with_input(&Vec::from_iter(words.iter().map(String::as_str)), input)
    };
    let ok = |line: &str| shell.ok(&Vec::from_iter(line.split(' ')));
    for line in [
        "topic create first",
        "topic create second",
        "topic create third",
        "acl create billing --operation read --topic first",
    ] {
        source.ok(&Vec::from_iter(line.split(' ')));
    }
    let create = format!(
        "link create old --url {} --topics * --tls --ca-file {pem} --server-name 127.0.0.1 --certificate {pem} --user root",
        source.kafka
    );
    let refused = run(&create, "guess\n");
    let refusal = String::from_utf8_lossy(&refused.stderr);
    assert!(refusal.contains("password is wrong"), "{refusal}");
    assert!(shell.rows(&["link", "list"]).is_empty());
    let created = run(
        &format!("{create} --exclude-topics second,third --timeout 60"),
        "secret\n",
    );
    assert!(created.status.success(), "{created:?}");
    let summary = String::from_utf8_lossy(&created.stderr);
    assert!(
        summary.contains("follows 1 topic and 0 groups"),
        "{summary}"
    );
    assert_eq!(shell.rows(&["link", "list"])[0]["topics"], 1);
    let create = create
        .replace("--ca-file", "--pinned-file")
        .replace(" --server-name 127.0.0.1", "");
    let password = shell.file("password", "secret");
    ok(&format!(
        "{create} --replace --no-wait --exclude-topics third --groups billing --sasl-mechanism scram-sha-512 --password ${{file:{password}}} --registry http://root:secret@{}",
        source.http
    ));
    assert!(shell.fails(&["link", "delete", "old"]).contains("first"));
    let preview = &shell.rows(&["link", "acls", "old"])[0];
    assert_eq!(preview["users_to_create"], json!(["billing"]), "{preview}");
    assert!(shell.rows(&["acl", "list"]).is_empty());
    let promoted = ok("link promote old first --timeout 60");
    assert!(promoted.starts_with("first: promoted"), "{promoted}");
    ok("link pause old");
    let forced = ok("link promote old --force");
    assert!(forced.starts_with("second: promoted"), "{forced}");
    ok("link resume old");
    let described = ok("link describe old");
    assert_eq!(described.matches("promoted").count(), 2, "{described}");
    assert!(ok("link acls old --apply").contains("User:billing"));
    assert_eq!(shell.rows(&["acl", "list"]).len(), 1);
    ok("link delete old");
}
