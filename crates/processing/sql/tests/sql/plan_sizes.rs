//! Tests that the size of a plan grows in proportion to its text, for the shapes of `plan_sizes.txt`.

use crate::harness::json;
use crate::upgrade::catalog::Catalog;
use millstream_sql::{Error, Meaning, Request};

const SHAPES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sql/plan_sizes.txt");
const DEFINITIONS: [&str; 3] = [
    "CREATE TABLE t (id bigint, n bigint, m bigint, s text, b boolean, a bigint[], j jsonb, \
     ts timestamptz, d numeric(20, 2), f float8, v interval)",
    "CREATE FUNCTION twice(x bigint) RETURNS bigint LANGUAGE sql RETURN x + x",
    "CREATE FUNCTION strict_choice(x bigint, y bigint) RETURNS bigint LANGUAGE sql STRICT \
     RETURN CASE WHEN x > y THEN x ELSE y END",
];
/// A few levels keep their copies, so the size for each byte of text is highest at one of these depths.
const SHALLOW: [usize; 4] = [2, 3, 5, 8];
const DEEP: usize = 20;
const DEEP_VIEWS: usize = 7;
/// A size that grows with the square of the depth exceeds this factor.
const TOLERANCE: f64 = 2.0;

#[derive(Clone, Copy)]
struct Shape<'a> {
    kind: &'a str,
    first: &'a str,
    step: &'a str,
}

impl Shape<'_> {
    fn level(self, number: usize, below: &str) -> String {
        let step = self.step.replace('#', &number.to_string());
        step.replace('$', below)
    }

    /// Returns the definitions of plain views, and the query.
    fn statements(self, depth: usize) -> (Vec<String>, String) {
        let nested = || (1..=depth).fold(self.first.to_owned(), |sql, at| self.level(at, &sql));
        let named = (0..=depth).map(|at| match at {
            0 => format!("w0 AS ({})", self.first),
            _ => format!("w{at} AS ({})", self.level(at, &format!("w{}", at - 1))),
        });
        let last = format!("SELECT * FROM w{depth}");
        let query = match self.kind {
            "[expression]" => format!("SELECT {0} AS x FROM t WHERE {0} IS NOT NULL", nested()),
            "[with]" => format!("WITH {} {last}", Vec::from_iter(named).join(", ")),
            "[query]" => nested(),
            "[correlated]" => {
                let outer = |at| match at {
                    _ if at == depth => "o".to_owned(),
                    _ => format!("t{}", at + 1),
                };
                let level = |sql: String, at| self.level(at, &sql).replace('@', &outer(at));
                let condition = (1..=depth).fold(self.first.to_owned(), level);
                format!("SELECT id FROM t o WHERE {condition}")
            }
            _ => return (named.map(|it| format!("CREATE VIEW {it}")).collect(), last),
        };
        (Vec::new(), query)
    }

    /// Returns the bytes of the plan for each byte of the text.
    async fn growth(self, catalog: &mut Catalog, target: char, depth: usize) -> Result<f64, Error> {
        let (views, query) = self.statements(depth);
        for view in &views {
            catalog.declare(view).await?;
        }
        let session = &catalog.session;
        let plan = if target == 'q' {
            let mut rows = session
                .query(Request::new(format!("EXPLAIN {query}")))
                .await?;
            let rows = Vec::from_iter(rows.collect_all().await?.iter().flat_map(json));
            // `EXPLAIN` shows an error of the optimizer as its last row.
            if rows.last().unwrap()["plan_type"] != "physical_plan" {
                session.query(Request::new(&query)).await?;
                panic!("{query} has no plan: {rows:?}");
            }
            String::from_iter(rows.iter().map(|row| row["plan"].as_str().unwrap()))
        } else {
            let noun = if target == 'v' {
                "MATERIALIZED VIEW"
            } else {
                "STREAM"
            };
            let request = Request::new(format!("CREATE {noun} result AS {query}"));
            let spec = session.create_stream_spec(&request).await?;
            session.engine.plan_text(&spec).await?
        };
        // The indentation of a tree grows with the square of its depth.
        let bytes = |text: &str| {
            f64::from(
                text.lines()
                    .map(|it| u32::try_from(it.trim().len()).unwrap())
                    .sum::<u32>(),
            )
        };
        Ok(bytes(&plan) / bytes(&(views.concat() + &query)))
    }

    /// Returns what is wrong with the deep form.
    async fn fault(
        self,
        catalog: &mut Catalog,
        target: char,
        refusal: Option<&str>,
    ) -> Option<String> {
        let depth = if self.kind == "[view]" {
            DEEP_VIEWS
        } else {
            DEEP
        };
        let deep = match (self.growth(catalog, target, depth).await, refusal) {
            (Ok(deep), None) => deep,
            (Ok(_), Some(_)) => return Some("it is not refused".to_owned()),
            (Err(error), Some(words)) if error.to_string().contains(words) => {
                return self
                    .growth(catalog, target, 2)
                    .await
                    .err()
                    .map(|it| format!("2 levels: {it}"));
            }
            (Err(error), _) => return Some(error.to_string()),
        };
        let mut highest = 0.0_f64;
        for shallow in SHALLOW.into_iter().filter(|it| it * 2 < depth) {
            match self.growth(catalog, target, shallow).await {
                Ok(growth) => highest = highest.max(growth),
                Err(error) => return Some(format!("{shallow} levels: {error}")),
            }
            if deep <= TOLERANCE * highest {
                return None;
            }
        }
        Some(format!(
            "{deep:.1} bytes for each of the text, and at most {highest:.1} with few levels"
        ))
    }
}

async fn check(target: char) {
    let mut catalog = Catalog::new(Meaning::CURRENT);
    for sql in DEFINITIONS {
        catalog.declare(sql).await.unwrap();
    }
    let shapes = std::fs::read_to_string(SHAPES).unwrap();
    let mut kind = "";
    let mut faults = Vec::new();
    for line in shapes
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'))
    {
        let fields = Vec::from_iter(line.split(" | "));
        let [targets, first, step, ref refusal @ ..] = fields[..] else {
            kind = line;
            continue;
        };
        let shape = Shape { kind, first, step };
        if targets.contains(target)
            && let Some(fault) = shape
                .fault(&mut catalog, target, refusal.first().copied())
                .await
        {
            faults.push(format!("{line}\n  {fault:.300}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_of_a_query_grows_with_its_text() {
    check('q').await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_of_a_view_grows_with_its_text() {
    check('v').await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_of_a_stream_grows_with_its_text() {
    check('s').await;
}
