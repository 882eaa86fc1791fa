-- One query per line, for the parts of SQL that the random queries lack.

-- Windows
SELECT id, sum(n) FILTER (WHERE n > 2) OVER (PARTITION BY k ORDER BY id ROWS 2 PRECEDING) AS x FROM a
SELECT id, last_value(s) IGNORE NULLS OVER (PARTITION BY k ORDER BY id) AS x FROM a
SELECT id, nth_value(n, 2) OVER (w ORDER BY id) AS x, nth_value(n, 2) OVER (w ORDER BY id DESC) AS y FROM a WINDOW w AS (PARTITION BY k)
SELECT id, lag(n) OVER (PARTITION BY k ORDER BY id) AS x, lag(n, 2) OVER (PARTITION BY k ORDER BY id DESC) AS y FROM a
SELECT id, first_value(n) OVER (PARTITION BY k ORDER BY id) AS x, first_value(n) OVER (PARTITION BY k ORDER BY id DESC) AS y FROM a
SELECT id, array_agg(n) OVER (PARTITION BY k ORDER BY id) AS x, array_agg(n) OVER (PARTITION BY k ORDER BY id DESC) AS y FROM a
SELECT id, sum(n) OVER (PARTITION BY k ORDER BY id) AS x, sum(n) OVER (PARTITION BY k ORDER BY id DESC) AS y FROM a
SELECT id, count(DISTINCT s) OVER (PARTITION BY k) AS x FROM a
SELECT k, rank() OVER (ORDER BY sum(id)) AS x, sum(id) * 100 / sum(sum(id)) OVER () AS y FROM a GROUP BY k
SELECT k, max(r) FROM (SELECT k, row_number() OVER (ORDER BY id) AS r FROM a) GROUP BY k
SELECT count(DISTINCT r) FROM (SELECT row_number() OVER () AS r FROM a)
SELECT id FROM a QUALIFY row_number() OVER (PARTITION BY k ORDER BY id) <= 2
SELECT count(c) OVER (PARTITION BY c ORDER BY c DESC) AS x FROM (SELECT 1 AS c FROM a JOIN b USING (k))
SELECT id, count(*) OVER (PARTITION BY k) AS x FROM a WHERE k = 1
SELECT a.id, rank() OVER (PARTITION BY a.k, b.k, a.s ORDER BY a.id) AS x FROM a JOIN b ON a.k = b.k
SELECT id, sum(n) OVER (PARTITION BY k, s ORDER BY id) AS x, sum(n) OVER (PARTITION BY k ORDER BY s, id) AS y FROM a_large
SELECT id, row_number() OVER (ORDER BY s, id) AS x, lag(id) OVER (PARTITION BY s ORDER BY id) AS y FROM a_large

-- Groups
SELECT k, s, grouping(k, s) AS g, count(*) FROM a GROUP BY CUBE (k, s)
SELECT k, count(*) FROM a WHERE n > 100 GROUP BY ROLLUP (k)
SELECT count(*), sum(n) FROM a WHERE n > 100
SELECT min(id), max(id) FROM a
SELECT min(_offset), max(_offset) FROM a
SELECT DISTINCT ON (k) k, id, s FROM a ORDER BY k, id DESC
SELECT k, max(id) FROM a GROUP BY k ORDER BY 2 DESC LIMIT 3
SELECT k, first_value(s ORDER BY id) IGNORE NULLS AS x, array_agg(n ORDER BY id) AS y, array_agg(n ORDER BY id DESC) AS z FROM a GROUP BY k
SELECT ARRAY[k, n] AS g, count(*) FROM a GROUP BY 1
SELECT f * n AS g, count(*) FROM a GROUP BY 1

-- Limits
SELECT count(*) FROM (SELECT * FROM a LIMIT 7)
SELECT count(*) FROM (SELECT * FROM a WHERE n > 0 LIMIT 7 OFFSET 3)
SELECT count(*) FROM (SELECT * FROM a OFFSET 3)
SELECT count(*) FROM (SELECT DISTINCT k FROM a LIMIT 4)
SELECT 1 FROM a JOIN b USING (k) LIMIT 5
SELECT k, count(*) FROM (SELECT * FROM a ORDER BY id LIMIT 9 OFFSET 2) GROUP BY k
SELECT x.id, b.id AS other FROM (SELECT * FROM a ORDER BY id LIMIT 3) x JOIN b USING (k)
(SELECT 1 FROM a LIMIT 3) UNION ALL (SELECT 2 FROM b LIMIT 2) UNION ALL SELECT 3 FROM u
(SELECT id FROM a ORDER BY id LIMIT 3) UNION ALL (SELECT id FROM b ORDER BY id DESC LIMIT 2)
SELECT id FROM a UNION ALL SELECT id FROM b ORDER BY 1 LIMIT 5 OFFSET 38
SELECT count(DISTINCT x.id) FROM (SELECT id FROM a_large WHERE n > 0 LIMIT 3) x, b_large
SELECT count(*) FROM (SELECT n FROM (SELECT unnest(ARRAY[n, k]) AS n FROM a) UNION ALL SELECT n FROM b LIMIT 5)

-- Joins and subqueries
SELECT id FROM a WHERE n NOT IN (SELECT k FROM b)
SELECT id FROM a WHERE n NOT IN (SELECT k FROM b WHERE k > 0)
SELECT id FROM a WHERE n NOT IN (SELECT k FROM b WHERE k > 100)
SELECT id FROM u WHERE n NOT IN (SELECT nullif(k, 2) FROM b WHERE id < 3003)
SELECT id FROM a WHERE n > ALL (SELECT k FROM b WHERE k > 0)
SELECT id FROM a WHERE n < ANY (SELECT k FROM b)
SELECT id FROM a WHERE EXISTS (SELECT 1 FROM b WHERE id = 3001)
SELECT id, (SELECT count(*) FROM b WHERE b.k = a.n) AS x FROM a
SELECT a.id, total FROM a, (SELECT sum(n) AS total FROM b)
SELECT a.id, u.id AS other FROM a FULL JOIN u ON a.n > u.k + 6
SELECT a.id, b.id AS other FROM a JOIN b ON a.k + 1 = b.f
SELECT a.id, b.id AS other FROM a JOIN b ON upper(a.s) = upper(b.s) AND a.n = b.n
SELECT a.id, b.id AS other FROM a JOIN b ON a._offset = b._offset AND a._partition = b._partition
SELECT count(*) FROM a JOIN b USING (k) JOIN t USING (k) LEFT JOIN u ON u.n = t.n
SELECT * FROM (SELECT k, count(*) AS x FROM a GROUP BY k) l FULL JOIN (SELECT k, count(*) AS y FROM u GROUP BY k) r USING (k)
SELECT k, sum(x) FROM (SELECT k, count(*) AS x FROM a GROUP BY k UNION ALL SELECT k, count(*) FROM b GROUP BY k) GROUP BY k
SELECT k, sum(x) FROM (SELECT k, count(*) AS x FROM a GROUP BY k UNION ALL SELECT k, count(*) FROM u GROUP BY k) GROUP BY k
SELECT id, (SELECT max(s) FROM b) AS x, (SELECT n FROM b WHERE id = 0) AS y FROM a ORDER BY 1
SELECT id FROM a WHERE n > (SELECT avg(n) FROM b WHERE k < (SELECT max(k) FROM t)) + (SELECT min(n) FROM u)
SELECT k, sum(n * (SELECT count(*) FROM b)) AS x FROM a GROUP BY k HAVING sum(id) > (SELECT sum(id) / 7 FROM a)
SELECT k, array_agg((SELECT max(n) FROM b)) AS x, min(ARRAY[(SELECT count(*) FROM t)]) AS y FROM a GROUP BY k
SELECT id, (SELECT body FROM j WHERE id = 4001) AS x FROM a

-- Rows that come from no topic
SELECT id FROM a UNION ALL SELECT 1
SELECT id, c FROM a FULL JOIN (SELECT 1 AS c) ON k = c
SELECT id, c FROM a JOIN (VALUES (1), (2)) v(c) ON k = c
SELECT a.id, e.n FROM a LEFT JOIN (SELECT * FROM t WHERE _partition = 99) e USING (k)
SELECT id FROM a UNION ALL VALUES (1), (2)
SELECT k, count(*) FROM (SELECT k FROM a UNION ALL SELECT * FROM generate_series(1, 9)) GROUP BY k
SELECT k, count(*) FROM a GROUP BY k UNION ALL SELECT 99, sum(n)::bigint FROM a
SELECT v, count(id) FROM generate_series(1, 9) g(v) LEFT JOIN a ON k = v GROUP BY v
SELECT v, count(id) FROM a, unnest(ARRAY[1, 2]) v GROUP BY v
SELECT name, count(*) FROM a JOIN system.topics ON name = s GROUP BY name
WITH RECURSIVE r(v) AS (SELECT 4001::bigint UNION ALL SELECT id FROM r JOIN a ON id = v + 9) SELECT * FROM r

-- JSON and nested values
SELECT id, to_jsonb(s) AS x, jsonb_build_object('n', n) AS y FROM a
SELECT jsonb_build_object('id', id, 'constant', '{"a": 1}'::jsonb, 'inner', to_jsonb(s)) AS x FROM a
SELECT k, jsonb_build_object('all', jsonb_agg(jsonb_build_object('id', id) ORDER BY id)) AS x FROM a GROUP BY k
SELECT k, jsonb_agg(j ORDER BY j) AS x FROM (SELECT DISTINCT k, jsonb_build_object('s', s) AS j FROM a) GROUP BY k
SELECT jsonb_build_object('s', s)->>'s' AS g, count(*) FROM a GROUP BY 1
SELECT id, jsonb_build_object('k', ARRAY[k, n])->'k' AS x, jsonb_build_object('k', k) ? 'k' AS y FROM a
SELECT id, e FROM (SELECT id, '[1,' || k || ']' AS j FROM a) x, json_array_elements(x.j) e
SELECT id, e FROM a LEFT JOIN LATERAL unnest(string_to_array(s, ',')) e ON true
SELECT id, named_struct('k', k, 's', s) AS x, (ARRAY[k, n])[2] AS y, n = ANY(ARRAY[k, 1]) AS z, _headers, _key FROM a
SELECT * FROM j
SELECT k, body->'tags' AS x, body->'tags'->>0 AS y, (body->>'n')::int AS z FROM j
SELECT body->>'s' AS g, sum((body->>'n')::int) FROM j WHERE body ? 'n' GROUP BY 1
SELECT body, count(*) FROM j GROUP BY 1
SELECT id, body::text AS x, coalesce(body, '{}') AS y, ARRAY[body] AS z FROM j
SELECT k, max(body::text) AS x, array_agg(body) FILTER (WHERE id = 4001) AS y FROM j GROUP BY k
SELECT id, lag(body) OVER (PARTITION BY k ORDER BY id) AS x FROM j
SELECT b.id, body, body->'n' AS x FROM j JOIN b USING (k)
SELECT body FROM j UNION ALL SELECT to_jsonb(s) FROM a

-- Expressions
SELECT id, s ILIKE 'A%' AS w, s ~* '[AB]' AS x, s SIMILAR TO '(a|b)' AS y, s NOT LIKE 'a%' AS z FROM a
SELECT id, n IN (1, 2, 3, 4, NULL) AS w, n & 3 AS x, k << 2 AS y, n IS DISTINCT FROM k AS z FROM a
SELECT id, f::int AS w, f::numeric(5, 1) / 3 AS x, round(n / 3.0, 2) AS y, try_cast(s AS int) AS z FROM a
SELECT id, CASE WHEN n <> 0 THEN 100 / n END AS x, coalesce(s, k::text) AS y, greatest(k, n) AS z FROM a
SELECT id, split_part(s || '-' || k, '-', 2) AS x, regexp_replace(s, 'a', 'x') AS y, concat(s, f, n > 0) AS z FROM a
SELECT id, to_char(to_timestamp(ms), 'YYYY HH24:MI') AS x, to_timestamp(ms * 100)::date + 1 AS y, n * INTERVAL '1 day' AS z FROM a
SELECT count(DISTINCT now() + n * INTERVAL '0 days'), count(DISTINCT random()) FROM a
SELECT date_trunc('day', to_timestamp(ms * 100)) AS g, max(extract(hour FROM to_timestamp(ms))) FROM a GROUP BY 1
SELECT id, to_timestamp(ms)::text AS x, to_timestamp(ms)::timestamp AS y, ('2026-01-0' || k + 1)::timestamptz AS z FROM a
