//! Masks of generated addresses. Each part that must stay hidden contains `HUSH`.

use crate::{
    Environment, inline_secrets, mask_spec, referenced_files, resolve_with_files, restore,
};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// `$E` and `$F` stand for references to a variable and to a file.
const SCHEMES: [&str; 9] = [
    "https://",
    " http://",
    "mqtt://",
    "postgres://",
    "REDIS://",
    "jdbc:mysql://",
    "mongodb+srv://",
    "$E://",
    "",
];
const USERS: [&str; 6] = ["app", "", "a.b@c", "$E", "$F", "app-$E"];
const HOSTS: [&str; 7] = [
    "db",
    "a.example:1",
    "[::1]:1",
    "a:1,b:2",
    "$E",
    "$F:1",
    "db:$E",
];
const ENDS: [&str; 4] = ["", "/shop", "/$F", "/shop?user=a@b&x=$E"];

fn product(parts: &[&[&str]]) -> Vec<String> {
    parts.iter().fold(vec![String::new()], |starts, part| {
        let longer = |start| part.iter().map(move |next| format!("{start}{next}"));
        starts.iter().flat_map(longer).collect()
    })
}

fn with_references(text: &str) -> String {
    text.replace("$E", "${env:MILLSTREAM_SECRET_A}")
        .replace("$F", "${file:/run/a@b/password}")
}

/// A name, a field, and texts for that field.
type Family = (&'static str, &'static str, Vec<String>);

fn in_user_info() -> Vec<Family> {
    let odd = Vec::from_iter(" !\"#$%&'()*+,/:;<=>?@[\\]^`{|}é".chars().map(String::from));
    let odd = Vec::from_iter(odd.iter().map(String::as_str));
    let delimiters = ["/", "?", "#", "@", ":", "=", "[", "://"];
    let login =
        |passwords: &[&str]| product(&[&SCHEMES, &USERS, &[":"], passwords, &["@"], &HOSTS, &ENDS]);
    vec![
        ("password", "url", login(&["HUSH"])),
        (
            "password beside a reference",
            "url",
            login(&["HUSH$E", "$FHUSH"]),
        ),
        (
            "odd character",
            "url",
            product(&[
                &SCHEMES,
                &USERS,
                &[":HUSH"],
                &odd,
                &["HUSH@db", "HUSH@$E/a"],
            ]),
        ),
        (
            "two delimiters",
            "url",
            product(&[
                &SCHEMES,
                &["app:HUSH"],
                &delimiters,
                &["HUSH", ""],
                &delimiters,
                &["HUSH@db/a"],
            ]),
        ),
        (
            "password like a query",
            "url",
            product(&[&SCHEMES, &["app:HUSH/a?b=HUSH@db/a"]]),
        ),
        (
            "unclosed reference",
            "url",
            product(&[&SCHEMES, &["app:HUSH${env:HUSH@db"]]),
        ),
    ]
}

fn in_other_places() -> Vec<Family> {
    let web = |ends: &[&str]| product(&[&["https://"], &HOSTS, ends]);
    vec![
        (
            "parameter",
            "url",
            product(&[
                &SCHEMES,
                &HOSTS,
                &["?", "/a?b=$F&"],
                &[
                    "password",
                    "PWD",
                    "pass",
                    "sslpassword",
                    "authMechanismProperties",
                ],
                &["=HUSH", "=HUSH@HUSH", "=$EHUSH"],
            ]),
        ),
        ("path", "url", web(&["/HUSH", "/$E/HUSH", "/HUSH1234/$F"])),
        (
            "bare token",
            "url",
            web(&["?HUSH", "?HUSH=", "?HUSH==", "#HUSH$E"]),
        ),
        (
            "origin in a reference",
            "url",
            product(&[&["$E", "$F"], &["/HUSH", "?key=HUSH", "/a?b=HUSH&c=$E"]]),
        ),
        (
            "several URLs",
            "servers",
            product(&[
                &["", "-x "],
                &["http://a", "redis://u:HUSH@a"],
                &[",", " ", ";"],
                &["redis://u:HUSH@b"],
            ]),
        ),
        (
            "another field",
            "database",
            product(&[&SCHEMES[..8], &["app:HUSH@db", "db/a?password=HUSH"]]),
        ),
        (
            "no scheme in another field",
            "dsn",
            product(&[&USERS, &[":HUSH@tcp(db:1)/a"]]),
        ),
        (
            "connection string",
            "database",
            product(&[
                &["host=$E ", "Server=db;", "sqlserver://db;"],
                &["password", "Pwd", "AccountKey"],
                &["=HUSH", " = 'HUSH HUSH'", "=$EHUSH;a=b"],
            ]),
        ),
        (
            "secret field",
            "authorization",
            product(&[&["", "Basic "], &["$E:HUSH", "HUSH$F", "a=HUSH; b=$E"]]),
        ),
    ]
}

fn fault(field: &str, text: &str) -> Option<String> {
    let spec = json!({"settings": {field: text}});
    let settings = &spec["settings"];
    let masked = mask_spec(&spec, &[]);
    let environment: Environment = Arc::new(|_| Some("HUSH-variable".to_owned()));
    let files = referenced_files(settings).into_iter();
    let files = BTreeMap::from_iter(files.map(|path| (path, "HUSH-file".to_owned())));
    let running = resolve_with_files(settings, &[], &environment, &files);
    let shown = format!(
        "{masked} {} {:?} {:?}",
        inline_secrets(settings, &[]).mask_in(&format!("{text} {text:?}")),
        restore(spec.clone(), None, &[]).err(),
        running.map(|(resolved, secrets)| secrets.mask_in(&resolved.to_string())),
    );
    let is_restored = restore(masked, Some(&spec), &[]).as_ref() == Ok(&spec);
    (shown.contains("HUSH") || !is_restored)
        .then(|| format!("{text}: {shown}, restored: {is_restored}"))
}

#[test]
fn no_address_shows_its_secret_and_each_is_restored() {
    let mut failed = Vec::new();
    for (family, field, texts) in [in_user_info(), in_other_places()].concat() {
        let faults = Vec::from_iter(
            texts
                .iter()
                .filter_map(|text| fault(field, &with_references(text))),
        );
        if let Some(first) = faults.first() {
            failed.push(format!(
                "{family}: {} of {}, such as {first}",
                faults.len(),
                texts.len()
            ));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// Projects refuse masked credentials, so a mask too many would block `apply`.
#[test]
fn texts_whose_secrets_are_all_references_are_shown() {
    let urls = product(&[
        &SCHEMES,
        &USERS,
        &[":$E@", ":$F@"],
        &HOSTS,
        &["", "/a/$F", "?password=$E"],
    ]);
    let others = [
        ("url", "$F"),
        ("url", "https://$E:@db"),
        ("url", "host=db password='$F'"),
        ("authorization", "Token token=\"$E\""),
        ("authorization", "a=$E; b=$F"),
        ("query", "SELECT 'a:b@c' WHERE password_age = 1"),
        ("to", "ada@example.com"),
    ];
    for (field, text) in urls.iter().map(|url| ("url", url.as_str())).chain(others) {
        let spec = json!({"settings": {field: with_references(text)}});
        assert_eq!(mask_spec(&spec, &[]), spec);
        assert_eq!(restore(spec.clone(), None, &[]), Ok(spec));
    }
}
