-- Statements that no other file of the corpus has. The views of each pair need different states.

CREATE TABLE t (k text, a bigint, b bigint, at timestamptz);

CREATE MATERIALIZED VIEW added AS SELECT k, sum(a + b) FROM t GROUP BY k;
CREATE MATERIALIZED VIEW multiplied AS SELECT k, sum(a * b) FROM t GROUP BY k;

CREATE MATERIALIZED VIEW hop_5 AS SELECT window_start, count(*) FROM hop(t, at, INTERVAL '5 minutes', INTERVAL '30 minutes') GROUP BY 1;
CREATE MATERIALIZED VIEW hop_10 AS SELECT window_start, count(*) FROM hop(t, at, INTERVAL '10 minutes', INTERVAL '30 minutes') GROUP BY 1;

CREATE MATERIALIZED VIEW lag_0 AS SELECT k, lag(a, 1, 0) OVER (PARTITION BY k ORDER BY at) FROM t;
CREATE MATERIALIZED VIEW lag_9 AS SELECT k, lag(a, 1, 9) OVER (PARTITION BY k ORDER BY at) FROM t;

CREATE MATERIALIZED VIEW frame AS SELECT k, sum(a) OVER (ORDER BY at ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING) FROM t;
CREATE MATERIALIZED VIEW frame_filtered AS SELECT k, sum(a) FILTER (WHERE a > 0) OVER (ORDER BY at ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING) FROM t;

CREATE MATERIALIZED VIEW among_1 AS SELECT t.a FROM t JOIN (VALUES ('a'), ('b')) AS v(k) ON v.k = t.k;
CREATE MATERIALIZED VIEW among_2 AS SELECT t.a FROM t JOIN (VALUES ('c'), ('d')) AS v(k) ON v.k = t.k;

CREATE MATERIALIZED VIEW low_first AS SELECT k, min(a) AS x, max(a) AS y FROM t GROUP BY k;
CREATE MATERIALIZED VIEW high_first AS SELECT k, max(a) AS x, min(a) AS y FROM t GROUP BY k;

CREATE MATERIALIZED VIEW utc_days AS SELECT date_trunc('day', at) AS since, count(*) FROM t GROUP BY 1;
SET TIME ZONE 'Europe/Oslo';
CREATE MATERIALIZED VIEW local_days AS SELECT date_trunc('day', at) AS since, count(*) FROM t GROUP BY 1;
