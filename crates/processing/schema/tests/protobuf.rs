//! Protobuf: canonical form, compatibility, values and limits.

use millstream_record::BinaryColumn;
use millstream_schema::{
    Compatibility, Decoder, Encoder, Error, JsonForm, Level, MemorySchemas, Schema, SchemaCache,
    SchemaType, TableSchema, wire,
};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};

const ALL: &str = r#"package shop;
    import "google/protobuf/timestamp.proto"; import "google/protobuf/struct.proto";
    import "google/protobuf/wrappers.proto"; import "confluent/type/decimal.proto";
    option java_package = "a.b";
    message All {
      int64 id = 1; uint64 big = 2; sint32 delta = 3; float ratio = 4; bytes raw = 5;
      optional string nick_name = 6 [(confluent.field_meta) = {params: [{key: "b", value: "1"}, {key: "a", value: "2"}]}];
      repeated int32 sizes = 7; map<int32, Part> parts = 8;
      message Part { string name = 1 [json_name = "n"]; }
      oneof pay { string card = 9; bool cash = 10; }
      State state = 11; google.protobuf.Timestamp at = 12; google.protobuf.Struct more = 13;
      google.protobuf.Int32Value age = 14; confluent.type.Decimal price = 15; All next = 16;
      reserved 20, 30 to max; reserved "old";
    }
    enum State { NEW = 0; PAID = 1; }
    service Shop { rpc Watch(All) returns (stream All); }"#;

static FORM: LazyLock<JsonForm> = LazyLock::new(|| JsonForm::new(proto3(ALL)).unwrap());

fn parse(text: &str) -> Result<Schema, Error> {
    Schema::parse(SchemaType::Protobuf, text, &[], &MemorySchemas::new())
}

fn proto3(text: &str) -> Schema {
    parse(&format!("syntax = 'proto3'; {text}")).unwrap()
}

fn decoded(payload: &[u8]) -> Value {
    serde_json::from_slice(&FORM.decode(payload).unwrap()).unwrap()
}

fn round_trip(value: &Value) -> Value {
    decoded(&FORM.encode(value.to_string().as_bytes()).unwrap())
}

fn full() -> Value {
    json!({"id": i64::MIN, "big": u64::MAX, "delta": -2, "ratio": 0.1, "raw": "/wA=", "nick_name": "",
        "sizes": [0, -1], "parts": {"7": {"name": "a"}}, "card": null, "cash": false, "state": "PAID",
        "at": "1969-12-31T23:59:59.000001002Z", "more": {"a": [1.5, null, {"b": true}]}, "age": 0,
        "price": "-12.50", "next": null})
}

#[test]
fn text_and_descriptor_are_one_schema() {
    let proto2 = r#"message A { required bytes b = 1 [default = "\"\001"]; optional string s = 2 [default = "é\n"];
        map<string, A> m = 3; extensions 9 to max; } extend A { repeated int32 n = 9 [packed = true]; }"#;
    for schema in [proto3(ALL), parse(proto2).unwrap()] {
        let again = parse(&schema.serialized().unwrap()).unwrap();
        assert_eq!(again.canonical(), schema.canonical());
        assert_eq!(again.text(), schema.canonical());
    }
    let fingerprint = |text| proto3(text).fingerprint();
    let plain = fingerprint("package p; message A { A a = 1; }");
    assert_eq!(
        plain,
        fingerprint("package p; /* x */ message A{.p.A a=1;}")
    );
    assert_ne!(plain, fingerprint("package p; message A { A b = 1; }"));
}

#[test]
fn values_round_trip_and_have_the_standard_encoding() {
    assert_eq!(round_trip(&full()), full());
    let encoded = FORM.encode(br#"{"sizes":[3,270],"id":"150","delta":0,"nickName":"a"}"#);
    assert_eq!(
        *encoded.unwrap(),
        *b"\0\x08\x96\x01\x32\x01a\x3a\x03\x03\x8e\x02"
    );
    // Unpacked items, two fields of a oneof, an unknown symbol, a message in two parts, field 17.
    let payload = b"\0\x38\x01\x38\x02\x50\x01\x4a\x00\x58\x07\x82\x01\x02\x08\x01\x82\x01\x02\x10\x02\x88\x01\x01";
    let value = decoded(payload);
    let found = [
        "/sizes",
        "/cash",
        "/card",
        "/state",
        "/next/id",
        "/next/big",
    ]
    .map(|at| value.pointer(at));
    assert_eq!(json!(found), json!([[1, 2], null, "", "7", 1, 2]));
    assert!(
        FORM.check(payload)
            .unwrap_err()
            .to_string()
            .contains("number 17")
    );
    // The entry of the map is the first nested message.
    assert_eq!(decoded(b"\x04\0\x02\x0a\x01a"), json!({"name": "a"}));
}

#[test]
fn a_value_that_does_not_fit_names_its_field() {
    for (json, words) in [
        (r#"{"delta":3000000000}"#, r#""delta": expected sint32"#),
        (r#"{"id":1e17}"#, r#""id": expected int64"#),
        (
            r#"{"next":{"nope":1}}"#,
            r#""next.nope": the schema has no"#,
        ),
        (r#"{"card":"a","cash":true}"#, "same oneof"),
        (r#"{"state":"OLD"}"#, "one of NEW, PAID"),
        (r#"{"price":""}"#, "a decimal"),
    ] {
        let error = FORM.encode(json.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn changes_are_judged_as_in_confluents_registry() {
    let two = "optional int32 a = 1; optional int32 b = 2;";
    let oneof = "oneof o { int32 a = 1; int32 b = 2; }";
    let half = "oneof o { int32 a = 1; } optional int32 b = 2;";
    for (old, new, conflict) in [
        (
            two,
            "optional uint64 renamed = 1; optional string c = 3;",
            "",
        ),
        (two, "optional sint32 a = 1;", "read as `sint32 a`"),
        (two, "repeated int32 a = 1;", "read as `repeated int32 a`"),
        ("optional string s = 1;", "repeated bytes s = 1;", ""),
        (two, "required int32 c = 3;", "required field M.c"),
        ("required int32 c = 3;", two, "required field M.c"),
        (two, half, ""),
        (two, oneof, "moves into the oneof"),
        (half, oneof, "b moves into the oneof"),
        (oneof, half, "lacks the field b"),
        (oneof, two, ""),
        ("message N {}", "", "no message M.N"),
        (
            "optional M m = 1;",
            "message N {} optional N m = 1;",
            "`M.N m`",
        ),
        ("map<int32, M> m = 1;", "map<int64, M> other = 1;", ""),
        (
            "map<int32, M> m = 1;",
            "map<string, M> m = 1;",
            "map<string",
        ),
    ] {
        let [before, after] =
            [old, new].map(|body| parse(&format!("message M {{ {body} }}")).unwrap());
        let found = Compatibility::check(Level::Backward, &after, &[before])
            .conflicts
            .concat();
        assert!(found.contains(conflict), "{old} -> {new}: {found}");
        assert_eq!(found.is_empty(), conflict.is_empty(), "{found}");
    }
}

#[test]
fn rows_and_checks_follow_the_message_of_each_version() {
    let schemas = Arc::new(MemorySchemas::new());
    let register = |subject, text: &str| {
        let text = format!("syntax = 'proto3'; {text}");
        schemas
            .register(subject, SchemaType::Protobuf, &text, &[])
            .unwrap()
    };
    register("t-value", "message Other {} message Row { int32 old = 1; }");
    let latest = register(
        "t-value",
        "message Row { uint64 n = 1; float f = 2; int32 i = 3; }",
    );
    register("u-value", "message U {}");
    let with = |id, payload: &[u8]| [wire::prefix(id).as_slice(), payload].concat();
    let values = [
        with(1, b"\x02\x02\x08\x05"),
        with(1, b"\0"),
        b"\x18\x06".to_vec(),
    ];
    let table = Arc::new(TableSchema::of(&latest, schemas.as_ref()).unwrap());
    let column = BinaryColumn::from_iter(values.iter().map(|value| Some(value.as_slice())));
    let rows = Decoder::new(table, &[0, 1, 2], schemas.clone())
        .decode(&column)
        .unwrap();
    let mut lines = Vec::new();
    Encoder::for_results()
        .lines(&rows.batch, &mut lines)
        .unwrap();
    assert_eq!(
        String::from_utf8(lines).unwrap(),
        "{\"n\":5,\"f\":0.0,\"i\":0}\n{\"n\":0,\"f\":0.0,\"i\":6}\n"
    );
    assert!(rows.bad[0].reason.contains("begins with Other"));

    let cache = SchemaCache::new(schemas.clone());
    let check = |value: &[u8]| cache.check("t-value").value(value);
    assert_eq!(check(&values[0]), Ok(()));
    assert!(matches!(check(&values[2]), Err(Error::NoPrefix { .. })));
    assert!(matches!(
        check(&with(2, b"\0\x08")),
        Err(Error::Mismatch { .. })
    ));
    assert!(matches!(
        check(&with(3, b"\0")),
        Err(Error::ForeignId { .. })
    ));
    assert_eq!(check(&with(4, b"\0")), Err(Error::UnknownId { id: 4 }));
}

#[test]
fn hostile_schemas_and_values_are_refused() {
    let nested = |open: &str| open.repeat(20_000) + &"}".repeat(20_000);
    for (text, words) in [
        (nested("message A {"), "nest"),
        (
            format!("option (a) = {{{}}};", nested("a {")),
            "in an option",
        ),
        (format!("package {};", "a".repeat(2_000)), "in a name"),
        ("import 'default';".to_owned(), "imports itself"),
        (
            "import 'etc/passwd';".to_owned(),
            "not among its references",
        ),
        ("message A {\n optional B b = 1; }".to_owned(), "line 2"),
        (
            "message A { optional group G = 1 {} }".to_owned(),
            "is a group",
        ),
        ("AAAA".to_owned(), "nor a descriptor"),
    ] {
        let error = parse(&text).unwrap_err().to_string();
        assert!(error.contains(words), "{words}: {error:.300}");
    }
    let deep = (0..2_000).fold(Vec::<u8>::new(), |inner, _| {
        let head = [0x82, 1, inner.len() as u8 | 0x80, (inner.len() >> 7) as u8];
        [head.as_slice(), &inner].concat()
    });
    assert!(
        FORM.decode_bare(&deep)
            .unwrap_err()
            .to_string()
            .contains("nests more")
    );
}

proptest! {
    #[test]
    fn a_damaged_value_is_refused_or_round_trips(changes in prop::collection::vec(any::<(usize, u8)>(), 1..3)) {
        let mut bytes = FORM.encode(full().to_string().as_bytes()).unwrap()[1..].to_vec();
        for (at, byte) in changes {
            let at = at % bytes.len();
            bytes[at] = byte;
        }
        if let Ok(json) = FORM.decode(&[&[0][..], &bytes].concat()).map(Vec::from) {
            let value: Value = serde_json::from_slice(&json).unwrap();
            prop_assert_eq!(round_trip(&value), value);
        }
    }
}
