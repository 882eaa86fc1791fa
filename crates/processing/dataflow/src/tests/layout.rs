//! Layouts differ for other entries, and only for those.

use super::behavior::database;
use super::harness::options;

async fn layout(line: &str) -> String {
    let (words, sql) = line.split_once(';').unwrap_or(("", line));
    let view = database().view(sql, options(words)).await.expect(line);
    view.program.layout().text
}

/// Each group has a statement with a gap, and the texts that fill it.
const DIFFERENT: &[(&str, &[&str])] = &[
    (
        "SELECT k, _ FROM a GROUP BY k",
        &[
            "min(n), max(n)",
            "max(n), min(n)",
            "count(n)",
            "count(DISTINCT n)",
            "count(*)",
            "count(k)",
            "sum(n)",
            "sum(n + 1)",
            "sum(n - 1)",
            "sum(n * k)",
            "sum(n + k)",
            "sum(DISTINCT n)",
            "sum(n::float8)",
            "avg(n::float8)",
            "count(n) FILTER (WHERE n > 1)",
            "count(n) FILTER (WHERE n > 2)",
            "var_pop(n::float8)",
            "var_samp(n::float8)",
            "array_agg(n ORDER BY n)",
            "array_agg(n ORDER BY n DESC)",
            "first_value(n ORDER BY _offset)",
            "last_value(n ORDER BY _offset)",
            "percentile_disc(0.5) WITHIN GROUP (ORDER BY n)",
            "percentile_disc(0.9) WITHIN GROUP (ORDER BY n)",
        ],
    ),
    ("SELECT k, n, count(*) FROM a GROUP BY _", &["k, n", "n, k"]),
    (
        "SELECT count(*) FROM _",
        &[
            "a",
            "b",
            "latest(a)",
            "a WHERE n > 1",
            "a JOIN (VALUES (1), (2)) v(k) ON a.k = v.k",
            "a JOIN (VALUES (1), (3)) v(k) ON a.k = v.k",
            "a WHERE n >= 1",
            "a WHERE n IS NULL",
            "a WHERE n IS NOT NULL",
            "a WHERE n IN (1, 3, 5, 7)",
            "a WHERE n NOT IN (1, 3, 5, 7)",
            "a WHERE k IN (SELECT k FROM b)",
            "a WHERE NOT EXISTS (SELECT 1 FROM b WHERE b.k = a.k)",
            "(SELECT k FROM a UNION ALL SELECT k FROM b)",
            "(SELECT k FROM a UNION SELECT k FROM b)",
            "a WHERE _timestamp > now() - INTERVAL '1 hour'",
            "a WHERE _timestamp > now() - INTERVAL '2 hours'",
        ],
    ),
    (
        "SELECT a.k, a.n, b.k AS j, b.n AS m FROM a _",
        &[
            "JOIN b ON a.k = b.k",
            "LEFT JOIN b ON a.k = b.k",
            "RIGHT JOIN b ON a.k = b.k",
            "FULL JOIN b ON a.k = b.k",
            "JOIN b ON a.k = b.n",
            "JOIN b ON a.k = b.k AND a.n < b.n",
            "JOIN b ON a.k = b.k AND a.n > b.n",
            "JOIN b ON a.k IS NOT DISTINCT FROM b.k",
        ],
    ),
    (
        "SELECT k, n, _ FROM latest(a)",
        &[
            "rank() OVER (ORDER BY n)",
            "dense_rank() OVER (ORDER BY n)",
            "rank() OVER (ORDER BY n DESC)",
            "rank() OVER (PARTITION BY k ORDER BY n)",
            "lag(k) OVER (ORDER BY n)",
            "lead(k) OVER (ORDER BY n)",
            "lag(k, 2) OVER (ORDER BY n)",
            "lag(k, 2, 0) OVER (ORDER BY n)",
            "lag(k, 2, 9) OVER (ORDER BY n)",
            "max(k) FILTER (WHERE k > 1) OVER (ORDER BY n ROWS 2 PRECEDING)",
            "min(k) OVER (ORDER BY n)",
            "max(k) OVER (ORDER BY n)",
            "min(k) OVER (ORDER BY n ROWS 1 PRECEDING)",
            "max(k) OVER (ORDER BY n ROWS 1 PRECEDING)",
            "max(k) OVER (ORDER BY n ROWS 2 PRECEDING)",
        ],
    ),
    (
        "SELECT k, n FROM a ORDER BY _",
        &[
            "n LIMIT 3",
            "n LIMIT 4",
            "k LIMIT 3",
            "n DESC LIMIT 3",
            "n NULLS FIRST LIMIT 3",
        ],
    ),
    (
        "lateness=0; SELECT window_end, count(*) FROM _ GROUP BY 1",
        &[
            "tumble(a, _timestamp, INTERVAL '1 hour')",
            "tumble(a, _timestamp, INTERVAL '2 hours')",
            "hop(a, _timestamp, INTERVAL '5 minutes', INTERVAL '1 hour')",
            "hop(a, _timestamp, INTERVAL '10 minutes', INTERVAL '1 hour')",
            "session(a, _timestamp, INTERVAL '1 hour', k)",
            "session(a, _timestamp, INTERVAL '2 hours', k)",
        ],
    ),
];

#[tokio::test]
async fn other_entries_have_another_layout() {
    for (template, fillings) in DIFFERENT {
        let mut seen = std::collections::BTreeMap::new();
        for filling in *fillings {
            let sql = template.replacen(" _", &format!(" {filling}"), 1);
            let text = layout(&sql).await;
            let other = seen.insert(text.clone(), filling);
            assert_eq!(other, None, "{sql}\n{text}");
        }
    }
}

#[tokio::test]
async fn subqueries_and_names_keep_the_layout() {
    let sum = "SELECT k, sum(n + 1) FROM a WHERE n > 0 AND k > 0 GROUP BY k";
    let join = "SELECT a.n, b.n AS m FROM a LEFT JOIN latest(b) b ON a.k = b.k";
    for (plain, other) in [
        (
            sum,
            "SELECT k AS j, sum(n + 1) AS s FROM a x WHERE k > 0 AND n > 0 GROUP BY 1",
        ),
        (
            sum,
            "SELECT k, sum(n + 1) FROM (SELECT * FROM a) WHERE n > 0 AND k > 0 GROUP BY k",
        ),
        (
            sum,
            "WITH c AS (SELECT n + 1 AS m, k FROM a WHERE n > 0) SELECT k, sum(m) FROM c WHERE k > 0 GROUP BY k",
        ),
        (sum, &format!("SELECT * FROM ({sum}) AS whole")),
        (
            join,
            "SELECT x.n, y.n AS m FROM (SELECT k, n FROM a) x LEFT JOIN latest(b) y ON x.k = y.k",
        ),
        (join, &format!("SELECT n AS first, m FROM ({join})")),
    ] {
        assert_eq!(layout(other).await, layout(plain).await, "{other}");
    }
}
