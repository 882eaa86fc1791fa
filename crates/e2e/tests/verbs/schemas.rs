//! References, modes and imports of the registry, and the schemas of a function's outputs.

use crate::verbs::shell::Shell;

const GUEST: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../functions/conformance/conformance.wasm"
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
    run("function delete trips", &[]);
}
