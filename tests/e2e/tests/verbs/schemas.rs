//! References, modes and imports of the registry, and the schemas of a function's outputs.

use crate::verbs::shell::Shell;

const GUEST: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../guests/conformance/conformance.wasm"
);

pub fn all(shell: &Shell<'_>) {
    let run = |line: &str, last: &[&str]| {
        shell.ok(&[Vec::from_iter(line.split(' ')).as_slice(), last].concat())
    };
    let city = shell.file("city.proto", "message City { optional string name = 1; }");
    let trip = shell.file(
        "trip.proto",
        "import 'city.proto'; message Trip { optional City to = 1; }",
    );
    run("schema register city", &[&city]);
    for verb in ["register", "check"] {
        run(
            &format!("schema {verb} trips-value --reference city.proto=city:1"),
            &[&trip],
        );
    }
    run("schema mode readonly --subject city", &[]);
    assert_eq!(run("schema mode --subject city", &[]), "READONLY\n");
    assert_eq!(run("schema mode", &[]), "READWRITE\n");
    let authority = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let authority = shell.file("authority.pem", &authority.cert.pem());
    let imported = run(
        "schema import --from",
        &[shell.http(), "--from-ca-file", &authority],
    );
    assert!(imported.starts_with("imported"), "{imported}");

    let value = r#"{"to":{"name":"Oslo"}}"#;
    run("topic create trips", &[]);
    shell.ok_with_input(&["topic", "produce", "trips"], value);
    run(
        "function deploy trips --input trips --to same --to cities --decode --same-schema --output-schema",
        &[&format!("cities={city}"), GUEST],
    );
    assert_eq!(shell.lines_of("same", 1), [value]);
    assert!(run("schema show same-value", &[]).contains("message Trip"));
    assert!(run("schema show cities-value", &[]).contains("message City"));
    run("function delete trips --yes", &[]);
    run(
        "rule create oslo --topic trips --from earliest --to-topic oslo --same-schema --pattern",
        &[r#"{"to":{"name":["Oslo"]}}"#],
    );
    assert_eq!(shell.lines_of("oslo", 1), [value]);
    assert!(run("schema show oslo-value", &[]).contains("message Trip"));
    run("rule delete oslo --yes", &[]);
}

/// Takes a topic of plain JSON to a table with columns.
pub fn lake(shell: &Shell<'_>) {
    shell.ok(&["topic", "create", "taps", "--partitions", "1"]);
    assert!(
        shell
            .fails(&["schema", "infer", "taps"])
            .contains("no JSON object")
    );
    shell.ok_with_input(
        &["topic", "produce", "taps"],
        "{\"n\":1}\nnot JSON\n{\"n\":2}\n",
    );
    let inferred = &shell.rows(&["schema", "infer", "taps", "--register", "--sample", "9"])[0];
    assert_eq!([&inferred["records"], &inferred["skipped"]], [2, 1]);
    assert!(
        shell
            .fails(&["lake", "commit", "taps"])
            .contains("lake.enable")
    );
    shell.ok(&["topic", "alter", "taps", "--config", "lake.enable=true"]);
    assert_eq!(
        shell.ok(&["lake", "commit", "taps"]),
        "taps: 2 rows in 1 file\n"
    );
    assert!(shell.fails(&["lake", "rebuild", "taps"]).contains("--yes"));
    shell.ok(&["lake", "rebuild", "taps", "--yes"]);
    shell.ok(&["lake", "rebuild", "taps", "--accept-loss", "--yes"]);
    shell.ok(&["lake", "commit", "taps"]);
    let table = &shell.rows(&["lake", "status", "taps"])[0];
    assert_eq!(
        [&table["rows"], &table["bad_records"], &table["lag"]],
        [2, 1, 0]
    );
    shell.ok(&["topic", "delete", "taps", "--yes"]);
    assert!(shell.fails(&["lake", "purge", "taps"]).contains("--yes"));
    shell.ok(&["lake", "purge", "taps", "--yes"]);
}
