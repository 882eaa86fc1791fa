//! Queries over columns whose type travels as text give the database's answer, or an error.

use super::TIMEOUT;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, eventually};

/// Queries for both databases. `n` is a wide decimal, `at` a time, and `mood` an enum.
const COMMON: &[&str] = &[
    "SELECT max(n), min(n) FROM t",
    "SELECT id FROM t ORDER BY n DESC, id",
    "SELECT id FROM t WHERE n > 50 ORDER BY id",
    "SELECT id FROM t WHERE n BETWEEN '9.5' AND 90 ORDER BY id",
    "SELECT id FROM t WHERE n IN (10, 200.0) ORDER BY id",
    "SELECT count(*) FROM t GROUP BY n ORDER BY n",
    "SELECT count(DISTINCT n) FROM t",
    "SELECT count(*) FROM (SELECT DISTINCT n FROM t) d",
    "SELECT a.id FROM t a JOIN t b ON a.n = b.n WHERE b.id = 1 ORDER BY 1",
    "SELECT id FROM t WHERE n = (SELECT max(n) FROM t)",
    "SELECT id FROM t WHERE n IN (SELECT n FROM t WHERE id = 1) ORDER BY id",
    "SELECT id FROM (SELECT id, coalesce(n, n) AS m FROM t) d ORDER BY m, id",
    "SELECT max(m) FROM (SELECT n AS m FROM t UNION ALL SELECT max(n) FROM t) d",
    "SELECT rank() OVER (ORDER BY n) FROM t ORDER BY id",
    "SELECT count(*) FROM t GROUP BY mood HAVING max(n) > 100",
    "SELECT id FROM t WHERE at > '9:30' ORDER BY at, id",
    "SELECT id FROM t WHERE c = 'ab' AND mood = 'sad' ORDER BY id",
    "SELECT greatest(n, n) FROM t ORDER BY id",
    "SELECT max(n) OVER () FROM t",
];
const COMMON_REFUSED: &[&str] = &["SELECT id FROM t ORDER BY mood", "SELECT max(mood) FROM t"];

pub fn postgres() {
    let table = "CREATE TYPE mood AS ENUM ('sad', 'fine');
        CREATE TABLE t (id int PRIMARY KEY, n numeric, at time, c char(5), mood mood, u uuid, i interval,
            ip inet, doc jsonb, ns numeric[], f real DEFAULT 0.1);
        INSERT INTO t (id, u, i, ip, doc, ns) VALUES (5, 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '1 day', '10.0.0.1', '{\"a\": 1}', '{9, 10}');
        UPDATE t SET n = -3, at = '24:00', c = 'abc', mood = 'fine'";
    let answered = [
        "SELECT count(*) FROM t WHERE f = 0.1::real AND f = '0.1' AND f IN (0.1, 0.2)",
        "SELECT count(*) FROM t WHERE f > 0.1",
        "SELECT f, coalesce(f, 0.5), f::float8 FROM t WHERE id = 1",
        "SELECT id FROM t WHERE u = 'A0EEBC999C0B4EF8BB6D6BB9BD380A11'",
        "SELECT length(c), c || '.' FROM t WHERE lower(c) IN ('ab', 'abc') AND c <> 'abc  ' ORDER BY id",
        "SELECT id FROM t WHERE u = ANY (ARRAY['A0EEBC999C0B4EF8BB6D6BB9BD380A11'::uuid])",
        "SELECT id FROM t WHERE n = ANY (ARRAY[10, 200]) OR 9.0 = ANY (ns) ORDER BY id",
        "SELECT id FROM t WHERE n > ALL (SELECT n FROM t WHERE id < 3) ORDER BY id",
        "SELECT id FROM t a WHERE EXISTS (SELECT 1 FROM t b WHERE b.n = a.n AND b.id <> a.id) ORDER BY id",
        "SELECT max(n), count(*) FROM t GROUP BY ROLLUP (c) ORDER BY 2, 1 DESC LIMIT 2",
        "SELECT id FROM t ORDER BY mood::text, id",
        "SELECT max(m) FROM (SELECT n::text AS m FROM t) d",
        "SELECT id FROM t WHERE n::numeric > 50 AND doc IS NULL ORDER BY id",
        "SELECT doc->>'a' FROM t WHERE id = 5",
        "SELECT max(x) FROM (SELECT unnest(ns) AS x FROM t) d",
        "SELECT DISTINCT ON (n) id FROM t ORDER BY n, id",
        "SELECT count(*) FROM (SELECT n FROM t WHERE id = 1 INTERSECT SELECT n FROM t WHERE id = 4) d",
        "SELECT id FROM t WHERE doc = '{\"a\":1}'",
        "SELECT id FROM t ORDER BY ns, id",
        "SELECT id / 2, sum(id) / 2, pg_typeof(id + 1) FROM t GROUP BY id ORDER BY id",
        "SELECT concat(c, '|'), (c LIKE 'ab')::int, octet_length(c), c::text || '|' FROM t ORDER BY id",
    ];
    let refused = [
        "SELECT id FROM t WHERE i = '24 hours'",
        "SELECT id FROM t WHERE ip < '9.0.0.0'",
    ];
    check(Engine::Postgres, table, (&answered, &refused));
}

pub fn mysql() {
    let table = "CREATE TABLE t (id int PRIMARY KEY, n decimal(50, 1), at time, c char(5), mood enum('sad', 'fine'));
        INSERT INTO t VALUES (5, -3, '100:00', 'abc', 'fine')";
    check(Engine::Mysql, table, (&["SELECT max(at) FROM t"], &[]));
}

fn check(engine: Engine, table: &str, (answered, refused): (&[&str], &[&str])) {
    let database = Database::start(engine);
    database.create_database("shop");
    database.sql("shop", &format!(
        "{table}; INSERT INTO t (id, n, at, c, mood) VALUES (1, 10, '9:00', 'ab', 'sad'), (2, 90, '10:00', 'b', 'fine'),
            (3, 200, '9:45', 'ab', 'sad'), (4, 10.0, '23:00', 'c', 'fine')"
    ));
    let (kind, topic) = match engine {
        Engine::Postgres => ("postgres", "shop.public.t"),
        Engine::Mysql => ("mysql", "shop.shop.t"),
    };
    let node = Node::start(&[]);
    let url = database.url("shop");
    let create = format!("connector create shop --type {kind}-cdc --set url={url} --set tables=t");
    node.ok(&Vec::from_iter(create.split(' ')));
    let ours = |query: &str| {
        // Only PostgreSQL needs this cast of a literal.
        let query = query.replace("::uuid", "");
        let table = format!(" latest({topic:?}) ");
        let query = format!("{query} ")
            .replace(" t)", " t )")
            .replace(" t ", &table);
        let output = node.run(&["sql", "-o", "csv", "-c", &query]);
        let rows = String::from_utf8_lossy(&output.stdout).replace(',', "\t");
        let rows = Vec::from_iter(rows.lines().skip(1)).join("\n");
        rows + &String::from_utf8_lossy(if output.status.success() {
            &[]
        } else {
            &output.stderr
        })
    };
    let mut wrong = Vec::new();
    for query in COMMON.iter().chain(answered) {
        let expected = database.sql("shop", query);
        let found = ours(query);
        wrong.extend(
            (found != expected).then(|| format!("{query}: {found:?}, expected {expected:?}")),
        );
    }
    for query in COMMON_REFUSED.iter().chain(refused) {
        let found = ours(query);
        wrong.extend((!found.contains("arrives as text")).then(|| format!("{query}: {found:?}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    // The topic of a view keeps the type.
    let expected = database.sql("shop", "SELECT max(n) FROM t");
    for format in ["json", "avro"] {
        let created = ours(&format!(
            "CREATE MATERIALIZED VIEW in_{format} WITH (format = '{format}') AS SELECT mood, max(n) AS top FROM t GROUP BY mood"
        ));
        let query = format!("SELECT max(top) FROM in_{format}");
        eventually(&format!("{query}: {created}"), TIMEOUT, || {
            (ours(&query) == expected).then_some(())
        });
    }
}
