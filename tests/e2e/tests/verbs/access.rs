//! The commands profile, user, acl, quota and token, against a node with TLS and users.

use crate::verbs::command_line::CommandLine;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Commands with their input and a part of their output. A command after `!` must fail. `@` stands
/// for the folder.
const STEPS: &[(&str, &str, &str)] = &[
    ("!profile login URL --user root", "secret", "--ca-file"),
    (
        "!profile login URL --user root --ca-file @/node.pem",
        "wrong",
        "password is wrong",
    ),
    (
        "profile login URL --user root --ca-file @/node.pem",
        "secret",
        "as root",
    ),
    (
        "user create ann --role read-only",
        "first password",
        "ann: created, role read-only",
    ),
    (
        "!user create ann --role admin",
        "first password",
        "already exists",
    ),
    (
        "user alter ann --password --role none",
        "second password",
        "role none",
    ),
    (
        "user create CN=app --no-password --role write",
        "",
        "role write",
    ),
    (
        "user list -o csv",
        "",
        "CN=app,write,false,false\nann,,true,false\nroot,admin,true,true",
    ),
    (
        "acl create ann --operation create,write --topic a- --prefixed",
        "",
        "prefixed",
    ),
    (
        "acl create ann --operation all --deny --host 10.0.0.1 --cluster --group g --transactional-id t",
        "",
        "deny",
    ),
    (
        "acl delete ann --operation all --deny --host 10.0.0.1 --cluster --group g --transactional-id t",
        "",
        "kafka-cluster",
    ),
    (
        "acl delete ann --operation write --topic a- --prefixed",
        "",
        "write",
    ),
    (
        "acl list -o csv",
        "",
        "host\nUser:ann,allow,create,topic,prefixed,a-,*\n",
    ),
    (
        "quota set producer_byte_rate 1000 --user ann --client-id *",
        "",
        "set",
    ),
    (
        "quota set connection_creation_rate 5 --ip 10.0.0.1",
        "",
        "set",
    ),
    ("quota list", "", r#""client-id":null"#),
    (
        "quota delete producer_byte_rate --user ann --client-id *",
        "",
        "deleted",
    ),
    (
        "quota delete connection_creation_rate --ip 10.0.0.1",
        "",
        "deleted",
    ),
    (
        "token create sdk --user ann --aws",
        "",
        "AWS_ACCESS_KEY_ID=MSAK",
    ),
    ("token delete sdk --user ann", "", "deleted"),
    ("acl create ann --team shop", "", "shop."),
    ("acl delete ann --team shop", "", "shop."),
    ("token create ci --user ann --days 1", "", "mst_"),
    (
        "profile login URL --name ann --user ann --ca-file @/node.pem",
        "second password",
        "as ann",
    ),
    (
        "!user password",
        "guessed\nthird password",
        "old password is wrong",
    ),
    (
        "user password",
        "second password\nthird password",
        "changed",
    ),
    ("!topic list", "", "log in again"),
    (
        "profile login URL --name ann --user ann --ca-file @/node.pem",
        "third password",
        "as ann",
    ),
    ("topic create a-1 --replicas 1", "", "created"),
    ("!topic create b-1", "", "lacks the permission create"),
    // The new password has ended the first token with this name.
    ("token create ci", "", "mst_"),
    ("token list -o csv", "", "ci,ann,"),
    ("token delete ci", "", "deleted"),
    ("profile logout", "", "ann: deleted"),
    (
        "profile login URL --name app --certificate @/node.pem --ca-file @/node.pem",
        "",
        "as CN=app",
    ),
    ("topic create b-1", "", "created"),
    ("profile use default", "", "in use"),
    ("profile list -o csv", "", "root,true"),
    (
        "acl create ann --operation read --deny --topic d",
        "",
        "deny",
    ),
    ("acl create * --operation read --topic w", "", "allow"),
    ("user delete ann", "", "deleted"),
    ("!user delete *", "", "does not exist"),
    ("acl create bob --operation read --topic b", "", "allow"),
    ("user create bob --role none", "bob's password", "created"),
    ("user create ann --role none", "new password", "created"),
    (
        "acl list -o csv",
        "",
        "User:ann,deny,read,topic,literal,d,*",
    ),
    ("acl list -o csv", "", "User:*,allow,read,topic,literal,w,*"),
    (
        "acl list -o csv",
        "",
        "User:bob,allow,read,topic,literal,b,*",
    ),
    (
        "profile login URL --name ann --user ann --ca-file @/node.pem",
        "new password",
        "as ann",
    ),
    (
        "!topic create a-2 --replicas 1",
        "",
        "lacks the permission create",
    ),
];

pub fn users(line: &CommandLine, folder: &Path) {
    let key = rcgen::KeyPair::generate().unwrap();
    let pem = folder.join("node.pem");
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "app");
    std::fs::write(
        &pem,
        key.serialize_pem() + &params.self_signed(&key).unwrap().pem(),
    )
    .unwrap();
    let [keys, trust] = ["key", "trust"].map(|store| {
        format!(
            "listener.name.http.ssl.{store}store.location={}",
            pem.display()
        )
    });
    let profiles = folder.join("profiles.toml");
    crate::verbs::with_node(
        line,
        folder,
        &[
            "sasl.users=root:secret",
            "ssl.client.auth=requested",
            &keys,
            &trust,
        ],
        |shell| {
            for (step, input, expected) in STEPS {
                let typed = step
                    .replace("URL", &format!("https://{}", shell.http()))
                    .replace('@', folder.to_str().unwrap());
                let args: Vec<&str> = typed.trim_start_matches('!').split(' ').collect();
                let output = line.run(
                    &args,
                    input,
                    &[("MILLSTREAM_PROFILES", profiles.to_str().unwrap())],
                );
                let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
                assert!(
                    output.status.success() != step.starts_with('!') && printed.contains(expected),
                    "{step}: {printed}"
                );
            }
        },
    );
    assert_eq!(profiles.metadata().unwrap().permissions().mode() & 0o077, 0);
    assert!(
        !std::fs::read_to_string(profiles)
            .unwrap()
            .contains("secret")
    );
}
