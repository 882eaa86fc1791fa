//! Tests stored specs whose form or version of meaning is not today's.

use super::catalog::Catalog;
use millstream_sql::objects::PlainViewSpec;
use millstream_sql::{Meaning, Request, StreamSpec};
use millstream_task::{Deployment, Fate, Kind, StoredState};
use serde_json::{Value, json};

const VIEW: &str = "CREATE MATERIALIZED VIEW v WITH (lateness = '1 minute') AS
    SELECT date_trunc('hour', _timestamp) AS since, sum(twice(n)) AS n FROM plain GROUP BY 1";

async fn catalog() -> Catalog {
    let mut catalog = Catalog::new(Meaning::CURRENT);
    for sql in [
        "SET TIME ZONE 'Europe/Oslo'",
        "CREATE TABLE t (n bigint)",
        "CREATE VIEW plain AS SELECT n, _timestamp FROM t",
        "CREATE FUNCTION twice(a bigint) RETURNS bigint RETURN a * 2",
    ] {
        catalog.declare(sql).await.unwrap();
    }
    catalog
}

fn with_field(stored: &Deployment, parent: &str, name: &str, value: Value) -> Deployment {
    let mut changed = stored.clone();
    changed.spec.pointer_mut(parent).unwrap()[name] = value;
    changed
}

fn take(spec: &mut Value, parent: &str, name: &str) -> Value {
    let fields = spec.pointer_mut(parent).unwrap().as_object_mut().unwrap();
    fields.remove(name).unwrap()
}

#[tokio::test]
async fn an_added_or_renamed_field_erases_nothing() {
    let catalog = catalog().await;
    let numbered = catalog.deploy(VIEW).await.unwrap();
    let mut of_0_4 = numbered.clone();
    take(&mut of_0_4.spec, "/state", "continues");
    take(&mut of_0_4.spec, "/semantics", "meaning");
    for stored in [numbered, of_0_4] {
        let plan = catalog.start(&stored).await.unwrap().unwrap();
        let state = StoredState {
            fingerprint: plan.fingerprint.clone(),
            definition: plan.definition.clone(),
            ..StoredState::default()
        };
        let is_erased =
            |now: &Deployment| matches!(catalog.kind.fate(now, &plan, &state), Fate::Replaced);

        let added = with_field(&stored, "/semantics", "collation", json!("C"));
        assert!(state.fits(&catalog.start(&added).await.unwrap().unwrap()));
        assert!(!is_erased(&added));

        for parent in ["", "/semantics", "/state", "/state/options", "/view"] {
            let fields = stored.spec.pointer(parent).unwrap().as_object().unwrap();
            for name in fields.keys() {
                let mut renamed = stored.clone();
                let value = take(&mut renamed.spec, parent, name);
                let mut renamed = with_field(&renamed, parent, "renamed", value);
                assert!(!is_erased(&renamed), "{parent}/{name}");
                renamed.history.push((0, renamed.spec.clone()));
                assert!(!is_erased(&renamed), "{parent}/{name} with a history");
            }
        }
        let replaced = with_field(&stored, "/state", "continues", json!(2));
        assert!(is_erased(&replaced));
    }
}

#[tokio::test]
async fn sql_of_a_newer_release_is_refused() {
    let catalog = catalog().await;
    let newer = Meaning(Meaning::CURRENT.0 + 1);
    let is_refused = |what: &str, error: Option<String>| {
        let error = error.unwrap_or_else(|| panic!("{what} is accepted"));
        assert!(error.contains("run the newer release"), "{what}: {error}");
    };
    let stream = "CREATE STREAM s AS SELECT twice(n) AS n FROM t";
    let stream = catalog.deploy(stream).await.unwrap();
    let view = catalog.deploy(VIEW).await.unwrap();
    for (stored, parent, name, value) in [
        (&stream, "/semantics", "meaning", json!(newer)),
        (&stream, "/functions/0/sql", "meaning", json!(newer)),
        (&view, "/semantics", "meaning", json!(newer)),
        (&view, "/functions/0/sql", "meaning", json!(newer)),
        (&view, "/state", "view_meanings", json!({"plain": newer})),
    ] {
        catalog.start(stored).await.unwrap();
        let changed = with_field(stored, parent, name, value);
        let error = catalog.start(&changed).await.err();
        let what = format!("{parent} of {}", stored.key.name);
        is_refused(&what, error.map(|error| error.to_string()));
    }

    let queries = ["SELECT n FROM plain", "SELECT twice(n) FROM t"];
    for sql in queries {
        catalog.session.columns(Request::new(sql)).await.unwrap();
    }
    catalog.saved.views.lock().get_mut("plain").unwrap().1 = newer;
    catalog.saved.functions.lock().get_mut("twice").unwrap()["sql"]["meaning"] = json!(newer);
    for sql in queries {
        let error = catalog.session.columns(Request::new(sql)).await.err();
        is_refused(sql, error.map(|error| error.to_string()));
        let copying = format!("CREATE MATERIALIZED VIEW copying AS {sql}");
        let error = catalog.deploy(&copying).await.err();
        is_refused(&copying, error.map(|error| error.to_string()));
    }
}

#[tokio::test]
async fn sql_without_a_version_has_the_first() {
    let mut stored = catalog().await.deploy(VIEW).await.unwrap().spec;
    for (parent, name) in [("/semantics", "meaning"), ("", "semantics")] {
        take(&mut stored, parent, name);
        let spec = StreamSpec::from_value(&stored).unwrap();
        assert_eq!(spec.semantics.meaning, Meaning(1), "without {name}");
    }
    let plain: PlainViewSpec = serde_json::from_value(json!({"query": "SELECT 1"})).unwrap();
    assert_eq!(plain.meaning, Meaning(1));
}

/// The upgrade declares the key of a captured table while its views run.
#[tokio::test]
async fn a_declaration_changes_no_stored_plan() {
    const TOTAL: &str = "CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM t";
    let mut specs = Vec::new();
    for meaning in [Meaning::FIRST, Meaning::TABLES] {
        for is_declared in [false, true] {
            let mut catalog = Catalog::new(meaning);
            let table = "CREATE TABLE t (id bigint, n bigint)";
            catalog.declare(table).await.unwrap();
            let declare = |is_table: bool| {
                let key = is_table.then(|| ("primary.key".to_owned(), "id".to_owned()));
                let schemas = &catalog.harness.schemas;
                schemas.set_options("t", key.into_iter().collect());
            };
            declare(is_declared);
            let stored = catalog.deploy(TOTAL).await.unwrap();
            let mut plans = Vec::new();
            for is_table in [is_declared, !is_declared] {
                declare(is_table);
                let plan = catalog.start(&stored).await.unwrap().unwrap();
                plans.push((plan.inputs[0].is_table, plan.layout.unwrap().text));
            }
            let case = format!("{meaning:?}, declared: {is_declared}");
            assert_eq!(plans[0], plans[1], "{case}");
            assert_eq!(plans[0].0, is_declared && !meaning.is_first(), "{case}");
            specs.push(StreamSpec::from_value(&stored.spec).unwrap());
        }
    }
    // A project asks for consent only where the rows would change.
    assert_eq!(specs[3].new_tables(&specs[1]), ["t"]);
    assert!(specs[2].new_tables(&specs[0]).is_empty());
}
