//! The JSON of every BSON type, and the keys of ids.

use super::*;
use millstream_connector_database::source::Value;
use mongodb::bson::oid::ObjectId;
use mongodb::bson::raw::{RawJavaScriptCodeWithScope, cstr};
use mongodb::bson::{Binary, RawBson, RawDocumentBuf, Regex, Timestamp, rawbson, rawdoc};

const OID: &str = "0102030405060708090a0b0c";

fn decimal(text: &str) -> RawBson {
    RawBson::Decimal128(text.parse().unwrap())
}

fn time(millis: i64) -> RawBson {
    mongodb::bson::DateTime::from_millis(millis).into()
}

fn binary(subtype: u8, bytes: &[u8]) -> RawBson {
    RawBson::Binary(Binary {
        subtype: subtype.into(),
        bytes: bytes.to_vec(),
    })
}

fn object_id() -> RawBson {
    ObjectId::parse_str(OID).unwrap().into()
}

fn function(scope: RawDocumentBuf) -> RawBson {
    let code = "f".to_owned();
    RawJavaScriptCodeWithScope { code, scope }.into()
}

fn regex() -> RawBson {
    RawBson::RegularExpression(Regex {
        pattern: cstr!("a\"").into(),
        options: cstr!("i").into(),
    })
}

/// The driver has no constructor for this type.
fn pointer() -> RawBson {
    let bytes = [
        &b"\x1a\0\0\0\x0cp\0\x02\0\0\0c\0"[..],
        &hex::decode(OID).unwrap(),
        &[0],
    ]
    .concat();
    let document = RawDocumentBuf::from_bytes(bytes).unwrap();
    document.get("p").unwrap().unwrap().into()
}

fn texts(document: &RawDocument) -> [Vec<u8>; 3] {
    let row = row(document, |field| field == "hidden");
    [0, 1, 2].map(|column| match row.get(column) {
        Value::Text(text) => text.to_vec(),
        other => panic!("{other:?}"),
    })
}

fn key_of(id: &RawBson) -> String {
    let [text, kind, _] = texts(&rawdoc! { "_id": id.clone() });
    String::from_utf8([kind, text].join(&b' ')).unwrap()
}

#[test]
fn every_type_has_its_json() {
    let stamp = Timestamp {
        time: 1,
        increment: 2,
    };
    for (value, expected) in [
        (rawbson!("a\"\n"), r#""a\"\n""#),
        (RawBson::Symbol("s".into()), r#""s""#),
        (rawbson!(-7), "-7"),
        (rawbson!(i64::MAX), "9223372036854775807"),
        (rawbson!(0.1), "0.1"),
        (rawbson!(1e300), "1e300"),
        (rawbson!(f64::NAN), r#""NaN""#),
        (rawbson!(f64::NEG_INFINITY), r#""-Infinity""#),
        (decimal("12.30"), "12.30"),
        (decimal("1E+6000"), "1E+6000"),
        (decimal("Infinity"), r#""Infinity""#),
        (rawbson!(true), "true"),
        (RawBson::Null, "null"),
        (RawBson::Undefined, "null"),
        (object_id(), r#""0102030405060708090a0b0c""#),
        (time(-1), r#""1969-12-31T23:59:59.999Z""#),
        (time(253_402_300_799_999), r#""9999-12-31T23:59:59.999Z""#),
        (time(253_402_300_800_000), "253402300800000"),
        (time(i64::MIN), "-9223372036854775808"),
        (binary(0, b"abc"), r#""YWJj""#),
        (binary(2, b"abc"), r#""YWJj""#),
        (
            binary(4, &[17; 16]),
            r#""11111111-1111-1111-1111-111111111111""#,
        ),
        (rawbson!([[], {}, { "$a": "," }]), r#"[[],{},{"$a":","}]"#),
        (rawbson!({ "hidden": 1 }), r#"{"hidden":1}"#),
        (stamp.into(), r#"{"$timestamp":{"t":1,"i":2}}"#),
        (
            regex(),
            r#"{"$regularExpression":{"pattern":"a\"","options":"i"}}"#,
        ),
        (RawBson::JavaScriptCode("f".into()), r#"{"$code":"f"}"#),
        (
            function(rawdoc! { "a": 1 }),
            r#"{"$code":"f","$scope":{"a":1}}"#,
        ),
        (
            pointer(),
            r#"{"$dbPointer":{"$ref":"c","$id":{"$oid":"0102030405060708090a0b0c"}}}"#,
        ),
        (RawBson::MinKey, r#"{"$minKey":1}"#),
        (RawBson::MaxKey, r#"{"$maxKey":1}"#),
    ] {
        let [.., json] = texts(&rawdoc! { "_id": 1, "v": value, "hidden": 1 });
        assert_eq!(
            String::from_utf8(json).unwrap(),
            format!(r#"{{"_id":1,"v":{expected}}}"#)
        );
    }
}

/// A key, and ids that MongoDB takes for the same.
type Class = (&'static str, Vec<RawBson>);

fn numbers() -> Vec<Class> {
    let large = 1_i64 << 53;
    vec![
        (
            "number 1",
            vec![rawbson!(1), rawbson!(1_i64), rawbson!(1.0), decimal("1.00")],
        ),
        (
            "number 0",
            vec![
                rawbson!(0),
                rawbson!(-0.0),
                decimal("-0E+9"),
                decimal("0.00"),
            ],
        ),
        (
            "number -1200",
            vec![rawbson!(-1200), rawbson!(-1200.0), decimal("-1.2E+3")],
        ),
        ("number 0.0625", vec![rawbson!(0.0625), decimal("625.0E-4")]),
        (
            "number 9007199254740992",
            vec![rawbson!(large), rawbson!(large as f64)],
        ),
        ("number 9007199254740993", vec![rawbson!(large + 1)]),
        ("number 99999999999999991611392", vec![rawbson!(1e23)]),
        ("number 100000000000000000000000", vec![decimal("1E+23")]),
        (
            "number 15E-101",
            vec![decimal("1.5E-100"), decimal("150E-102")],
        ),
        ("number 0.1", vec![decimal("0.1")]),
        ("double 0.1", vec![rawbson!(0.1)]),
        (
            "number NaN",
            vec![rawbson!(f64::NAN), rawbson!(-f64::NAN), decimal("NaN")],
        ),
        (
            "number -Infinity",
            vec![rawbson!(f64::NEG_INFINITY), decimal("-Infinity")],
        ),
    ]
}

fn others() -> Vec<Class> {
    let text = |text: &str| vec![rawbson!(text), RawBson::Symbol(text.into())];
    vec![
        ("string 1", text("1")),
        ("string NaN", text("NaN")),
        ("string null", text("null")),
        ("string 0102030405060708090a0b0c", text(OID)),
        ("objectId 0102030405060708090a0b0c", vec![object_id()]),
        ("bool true", vec![rawbson!(true)]),
        ("date 1970-01-01T00:00:00.001Z", vec![time(1)]),
        ("date 9223372036854775807", vec![time(i64::MAX)]),
        (
            "uuid 00000000-0000-0000-0000-000000000000",
            vec![binary(4, &[0; 16])],
        ),
        (
            r#"json {"$binary":{"base64":"AAAAAAAAAAAAAAAAAAAAAA==","subType":"03"}}"#,
            vec![binary(3, &[0; 16])],
        ),
        (
            r#"json {"$binary":{"base64":"AA==","subType":"04"}}"#,
            vec![binary(4, &[0])],
        ),
        ("json null", vec![RawBson::Null]),
        (r#"json {"$undefined":true}"#, vec![RawBson::Undefined]),
        (r#"json {"$minKey":1}"#, vec![RawBson::MinKey]),
        (r#"json {"$$minKey":1}"#, vec![rawbson!({ "$minKey": 1 })]),
        (
            r#"json {"a":1,"b":2}"#,
            vec![rawbson!({ "a": 1, "b": 2.0 })],
        ),
        (r#"json {"b":2,"a":1}"#, vec![rawbson!({ "b": 2, "a": 1 })]),
        (
            r#"json {"$code":"f"}"#,
            vec![RawBson::JavaScriptCode("f".into())],
        ),
        (
            r#"json {"$code":"f","$scope":{}}"#,
            vec![function(rawdoc! {})],
        ),
    ]
}

#[test]
fn ids_share_a_key_exactly_if_they_are_equal() {
    let nested = |id: &RawBson| key_of(&rawbson!({ "a": [id.clone()] }));
    let mut keys = std::collections::HashSet::new();
    for (expected, ids) in [numbers(), others()].concat() {
        for id in &ids {
            assert_eq!(key_of(id), expected, "{id:?}");
            assert_eq!(nested(id), nested(&ids[0]), "{id:?}");
        }
        assert!(keys.insert(key_of(&ids[0])), "{expected}");
        assert!(keys.insert(nested(&ids[0])), "{expected}");
    }
}

#[test]
fn a_string_that_is_not_utf8_makes_its_columns_unfit() {
    for (document, expected) in [
        (rawdoc! { "_id": 1, "v": ["?"] }, [true, true, false]),
        (rawdoc! { "_id": 1, "?": 1 }, [true, true, false]),
        (rawdoc! { "_id": "?" }, [false, true, false]),
        (rawdoc! { "_id": 1, "hidden": "?" }, [true, true, true]),
    ] {
        let bytes = document.as_bytes().iter();
        let bytes = bytes.map(|byte| if *byte == b'?' { 0xe4 } else { *byte });
        let texts = texts(&RawDocumentBuf::from_bytes(bytes.collect()).unwrap());
        let is_valid = texts.map(|text| String::from_utf8(text).is_ok());
        assert_eq!(is_valid, expected, "{document:?}");
    }
}
