-- Queries that have had wrong answers, or that are near such queries, one per line. A number names
-- an issue of DataFusion. With the word "view", the query also runs as a materialized view, with
-- "stream" as a stream, and with "refused" the node may refuse it.
CREATE TABLE numbers (x bigint NOT NULL)
INSERT INTO numbers VALUES (1), (2), (3)
CREATE TABLE gaps (id bigint, g bigint)
INSERT INTO gaps VALUES (1, 1), (NULL, 2)
CREATE TABLE pairs (k bigint, v bigint)
INSERT INTO pairs VALUES (1, 10), (1, 20), (2, NULL), (NULL, 5), (NULL, NULL), (3, 20)
CREATE TABLE dirty (id bigint, s text, n bigint)
INSERT INTO dirty VALUES (1, '7', 0), (2, 'n/a', 2), (3, '3', 1), (4, NULL, NULL), (5, '12', 4)
CREATE TABLE numerals (id bigint, s text)
INSERT INTO numerals VALUES (1, '1.5e+09'), (2, ' -1.5E-3 '), (3, '+.5e1'), (4, '5.e0'), (5, '0e99'), (6, '1e-300'), (7, '0012e-1'), (8, '1.234567890123456789012345e20'), (9, '5e-5'), (10, '7'), (11, NULL)
SELECT id, s::numeric(30, 4)::text AS n, (ARRAY[s]::numeric(30, 4)[])[1]::text AS m FROM numerals -- view, stream
SELECT '1.5e+09'::numeric, numeric '1e2', '1e3'::numeric(50, 2), ('{1e2,NULL}'::numeric[])[1], 1.5 = '15e-1', 10.05 > '10049e-3', 1.5 < '1e9', 1.5 IN ('15e-1', '2')
CREATE TABLE long_numbers (n numeric(30, 4), a numeric(30, 4)[])
INSERT INTO long_numbers VALUES ('1.234567890123456789012345e20', '{1e2}')
SELECT n::text, a[1]::text FROM long_numbers
SELECT id, unnest(regexp_matches(s, '(\d)(e)?', 'g')) AS part FROM numerals -- view, stream
SELECT unnest(string_to_array(s, 'e')) AS part, id, generate_series(1, id % 4) AS n FROM numerals -- view, stream
SELECT id, unnest(regexp_matches(s, '(\d)(\d)', 'g')) AS a, unnest(regexp_matches(s, 'e', 'g')) AS b FROM numerals -- view, stream
SELECT id, regexp_split_to_table(unnest(string_to_array(s, 'e')), '\.') AS part FROM numerals -- view, stream
SELECT id, unnest(ARRAY[1, 2]) AS n, unnest(regexp_matches(s, '(\d)(\d)', 'g')) AS part FROM numerals -- refused
SELECT * FROM numerals UNION ALL SELECT id, s FROM dirty WHERE n > 0 UNION ALL SELECT -id, s FROM numerals -- view, stream
SELECT id, coalesce(n::numeric(8, 2), '1e2') AS a, coalesce(n::numeric(8, 2), '1.234') AS b, greatest(1.5, '1e2') AS c, CASE WHEN n > 1 THEN 1.5 ELSE '25e-3' END AS d FROM dirty -- view
SELECT id, label FROM dirty JOIN (VALUES (1, 'one'), (2, 'two')) v (k, label) ON k = n -- view, stream
SELECT id, twice, (SELECT n + 1) AS next FROM dirty LEFT JOIN LATERAL (SELECT n * 2 AS twice WHERE n > 1) l ON true WHERE id NOT IN (VALUES (1), (3)) -- view, stream
SELECT id, (SELECT p FROM unnest(string_to_array(s, 'e')) p ORDER BY length(p) DESC, ascii(p) LIMIT 1) AS part FROM numerals WHERE EXISTS (SELECT 1 FROM unnest(string_to_array(s, 'e')) p WHERE length(p) = 3) -- view, stream
CREATE TABLE docs (id bigint, v jsonb)
INSERT INTO docs VALUES (1, '{"ok": true, "n": 1}'), (2, '{"n":1.0,"ok":true}'::jsonb), (3, '{"ok": "true", "n": 10}'), (4, NULL)
INSERT INTO docs VALUES (5, '{"ok": null, "n": 2.5, "l": [1,"a",1.0]}'), (6, '{"n": 1, "n": -12345678901234567890123, "l": []}')

-- JSON values
SELECT id FROM docs WHERE v->'ok' = 'true' -- view, stream
SELECT id, v->'ok' = '"true"', v->'ok' = 'null', v->'ok' IS NULL, v = '{"ok":true,"n":1e0}', v->'n' > '2' FROM docs
SELECT id, v::text, (v->'ok')::text, v->>'l', v->>'n', (v->'n')::text = '1' FROM docs
SELECT id, (v->'n')::int, (v->'n')::numeric, (v->'ok')::boolean FROM docs WHERE id IN (1, 2)
SELECT v->'n' AS n, count(*) AS total FROM docs GROUP BY 1 -- view
SELECT count(DISTINCT v), count(DISTINCT v->'n'), jsonb_agg(id ORDER BY v->'n', id) FROM docs
SELECT DISTINCT ON (v) id FROM docs ORDER BY v, id DESC
SELECT v->'n' FROM docs UNION SELECT '2.50' UNION SELECT to_jsonb(x) FROM numbers ORDER BY 1
SELECT v FROM docs EXCEPT SELECT '{"n": 1, "ok": true}'::jsonb
SELECT a.id AS l, b.id AS r FROM docs a JOIN docs b USING (v) -- view
SELECT coalesce(nullif(v->'ok', 'null'), '"none"') FROM docs ORDER BY 1 DESC
SELECT e, count(*) FROM docs, jsonb_array_elements(v->'l') AS e GROUP BY e ORDER BY e
SELECT id FROM (SELECT id, v, lag(v) OVER (ORDER BY id) AS before FROM docs) t WHERE v = before
SELECT j FROM (VALUES ('[]'::jsonb), (NULL), ('null'), ('"b"'), ('"a"'), ('-1'), ('-1.5'), ('0'), ('0.05'), ('true'), ('[3]'), ('[1, 2]'), ('{"b": 1}'), ('{"aa": 1}')) t (j) ORDER BY j
SELECT id FROM docs WHERE v->'n' = ANY (ARRAY['1'::jsonb, '10']) -- refused
SELECT to_jsonb(array_agg(v->'n' ORDER BY id)), (array_agg(v ORDER BY id))[1] = '{"ok":true,"n":1.0}', jsonb_agg(v->'n' ORDER BY id) FROM docs
SELECT id % 2 AS odd, jsonb_agg(v->'n' ORDER BY id) AS list FROM docs GROUP BY 1 -- view
SELECT to_jsonb(ARRAY[v->'n']), to_jsonb(array_agg(v->'ok') OVER (ORDER BY id)) FROM docs
SELECT x, (SELECT jsonb_agg(v->'n' ORDER BY id) FROM docs WHERE id = x + 4) FROM numbers

-- Natural joins
CREATE TABLE sold (item text, shop bigint, n bigint)
INSERT INTO sold VALUES ('Tea', 1, 5), ('tea', 1, 10), ('jam', 2, 7), ('oil', 9, 1)
CREATE TABLE sites (city text, shop bigint)
INSERT INTO sites VALUES ('Oslo', 1), ('Rome', 2), ('Bern', 3)
SELECT city FROM sold NATURAL JOIN sites -- view
SELECT * FROM sold NATURAL JOIN sites WHERE shop = 1 -- view
SELECT * FROM sold NATURAL FULL JOIN sites -- view
SELECT city, x FROM sites NATURAL JOIN numbers
SELECT city, n FROM (SELECT * FROM sold) a NATURAL RIGHT JOIN (SELECT * FROM sites) b
WITH sites AS (SELECT city, n FROM sites NATURAL JOIN sold) SELECT * FROM sites NATURAL JOIN sold
WITH RECURSIVE r AS (SELECT 1::bigint AS shop UNION SELECT shop + 1 FROM r NATURAL JOIN sites) SELECT * FROM r

-- Names of expressions
SELECT shop, count(*) FROM sold GROUP BY shop ORDER BY count, shop
SELECT shop, sum(n) FROM sold GROUP BY shop ORDER BY sum DESC LIMIT 1 -- view
SELECT n::text FROM sold ORDER BY n
SELECT n::text, count(*) FROM sold GROUP BY n ORDER BY n
SELECT max(n) OVER (), max(n::text) OVER () FROM sold
SELECT lower(item), count(*) FROM sold GROUP BY lower -- view
SELECT DISTINCT ON (lower) lower(item), n FROM sold ORDER BY lower, n
SELECT max(n) FROM sold UNION SELECT 3 ORDER BY max
SELECT s.count, max FROM (SELECT count(*), max(n) FROM sold GROUP BY shop) s WHERE count > 1 -- view
WITH a AS (SELECT upper(item), n::text FROM sold), b AS (SELECT * FROM a) SELECT upper, n FROM b -- view, stream
CREATE VIEW top_sale AS SELECT n::text, shop FROM sold GROUP BY n, shop ORDER BY -n * count(*), shop LIMIT 1
SELECT n, shop FROM top_sale
SELECT -n AS n FROM sold GROUP BY n ORDER BY n * count(*) LIMIT 1
SELECT -n AS n FROM sold ORDER BY n * (SELECT 1) LIMIT 1
SELECT -n AS n FROM (SELECT n + 0 AS n FROM sold) s GROUP BY n HAVING n > 5
SELECT DISTINCT ON (shop) shop, n::text AS n FROM sold ORDER BY shop, n + 1
SELECT count(*) OVER x p, count(*) OVER y q FROM sold WINDOW x AS (PARTITION BY n), y AS (PARTITION BY n::text)
SELECT max(ALL n) x, max(n::text) y FROM sold
SELECT max(+n) x, max(n::text) y FROM sold
SELECT max(substr(item, 2, 1)) x, max(substring(item::varchar, 2, 1)) y FROM sold
SELECT *, 1 FROM (SELECT 1) x
WITH x AS (SELECT count(*) FROM sold) SELECT *, count(*) FROM x GROUP BY 1
SELECT -shop AS n FROM sold ORDER BY n + 1, shop LIMIT 1
SELECT -shop AS n FROM sold ORDER BY -n, shop LIMIT 1
CREATE VIEW per_shop AS SELECT shop::bigint, count(*) FROM sold GROUP BY 1
SELECT city, count FROM sites NATURAL JOIN per_shop -- view
SELECT city FROM sites WHERE shop IN (SELECT shop FROM per_shop WHERE count > 1)
SELECT shop FROM sites WHERE shop IN (SELECT shop FROM (SELECT shop::int FROM sold) s)
SELECT u FROM sold a, unnest(ARRAY[a.shop, a.n % 3]) u -- view, stream
SELECT a.*, n, city FROM sold a JOIN sites b ON a.shop = b.shop
SELECT (SELECT count(*) FROM sold), (SELECT count(*) FROM sites)
SELECT n AS a, n::text AS b, max(shop) AS c, max(shop::text) AS d FROM sold GROUP BY 1, b -- view
SELECT n::float8 / 2 = ANY (ARRAY[2.5]), ARRAY[n::float8] || 0.5, array_append(ARRAY[n::float8], 0.5) FROM sold

-- Values as text, and large sums
CREATE TABLE spelled (at timestamptz, f float8, d numeric)
INSERT INTO spelled VALUES ('2026-01-01 10:00:00.5+00', 2, 9e27), ('2026-01-02 11:00+00', 1e20, 9e27), (NULL, NULL, 1e-5::float8)
SELECT at::text AS a, at::timestamp::text AS b, at::time::text AS c, f::text AS d, 'x' || at || f AS e, concat(at, f) AS g FROM spelled -- view, stream
SELECT count(*) AS n FROM spelled WHERE at::text LIKE '2026-01-01 10%' -- view
SELECT at::text, count(*) FROM spelled GROUP BY ROLLUP (at::text)
SELECT (at - TIMESTAMPTZ '2026-01-01')::text, (at - TIMESTAMPTZ '2026-01-01')::text::interval, INTERVAL '14 months -1 day 2 hours'::text FROM spelled
SELECT ARRAY[f, NULL]::text, ARRAY[at]::text, ARRAY['a b', '']::text, ARRAY[ARRAY[true], ARRAY[false]]::text, ARRAY[f] || f || f FROM spelled
SELECT array_to_string(ARRAY[f], ','), array_to_string(ARRAY[at], ','), ARRAY[f]::text[] FROM spelled
SELECT sum(DISTINCT d), sum(d) FILTER (WHERE f = 2) FROM spelled
SELECT f, sum(d) FROM spelled GROUP BY f

-- Bytes, times and intervals in tables
CREATE TABLE kinds (id bigint, b bytea, t time, i interval)
INSERT INTO kinds VALUES (1, '\x00ff', '9:00', '1 day'), (2, '\x00FF'::bytea, '09:00:00'::time, INTERVAL '24 hours'), (3, 'abc', '10:00:00.50', '36:00:00'), (4, NULL, NULL, NULL)
INSERT INTO kinds SELECT 5, decode('616263', 'hex'), '10:00:00.5'::time, TIMESTAMP '2024-01-01 09:00' - TIMESTAMP '2024-01-01'
INSERT INTO kinds SELECT 6, 'a\\\303\251', '1:30 PM', 'P-1DT-2S'
SELECT id, b, b::text AS s, b::text::bytea AS r, length(b) AS n, b || '\x01' AS j, concat(b) AS c, coalesce(b, '\x02'::bytea) AS d FROM kinds -- view
SELECT id, b = '\x00ff', b = 'abc'::bytea, b IN ('\x616263', 'x'), b > bytea '\x61', CASE b WHEN '\x00ff' THEN 1 END FROM kinds ORDER BY b, id
SELECT b, count(*) AS n FROM kinds GROUP BY b -- view
SELECT b FROM kinds UNION SELECT '\x00ff'
SELECT '\x00ff' IN (SELECT b FROM kinds WHERE id = 1), convert_from(convert_to('a\é', 'UTF8'), 'UTF8')
SELECT overlay(b PLACING b FROM 4) FROM kinds WHERE id = 6 -- refused
SELECT id, t::text AS s, t = '9:00', t < '10:00'::time FROM kinds ORDER BY t, id
SELECT min(t)::text, max(t)::text, count(DISTINCT t), count(DISTINCT i) FROM kinds
SELECT id, i::interval AS v, i = '1 day', i BETWEEN '9:00' AND 'P1D' FROM kinds ORDER BY i, id
SELECT id FROM kinds WHERE i > INTERVAL '10 hours'
SELECT a.id AS l, b.id AS r FROM kinds a JOIN kinds b ON a.i = b.i AND a.t = b.t -- view
SELECT count(*) FROM kinds GROUP BY i -- refused
SELECT max(i)::interval FROM kinds -- refused
SELECT concat(true, id > 1, t < '10:00') AS a, concat_ws(',', t < '10:00', id) AS b, 'x' || true AS c FROM kinds -- view, stream
SELECT id FROM kinds ORDER BY i::interval DESC, id
SELECT DISTINCT ON (i::interval) id FROM kinds ORDER BY i::interval, id
SELECT id, rank() OVER (ORDER BY i::interval), count(*) OVER (PARTITION BY i::interval) FROM kinds
SELECT min(i::interval), max(i::interval), array_agg(id ORDER BY i::interval, id) FROM kinds
SELECT id % 4 AS g, min(i::interval) AS low, max(i::interval) FILTER (WHERE id <> 1) AS high FROM kinds GROUP BY 1 -- view
SELECT id FROM kinds WHERE i::interval > ALL (SELECT i::interval FROM kinds WHERE id = 1)
SELECT id FROM kinds WHERE i::interval IN (SELECT i::interval FROM kinds WHERE id = 1)
SELECT greatest(i::interval, INTERVAL '1 day') FROM kinds -- refused
SELECT max(i::interval) OVER () FROM kinds -- refused
SELECT format('%s %L %s', true, id > 1, b) FROM kinds
SELECT array_to_string(ARRAY[id > 1, t < '10:00'], ',', '*') AS a, array_to_string(CASE WHEN id > 1 THEN ARRAY[true] END, ',') AS b FROM kinds -- view, stream
SELECT array_to_string(ARRAY[ARRAY[true], ARRAY[false]], ',')
SELECT array_to_string(ARRAY[b], ',') FROM kinds -- refused
CREATE TABLE printed (s text)
INSERT INTO printed SELECT b FROM kinds
SELECT s FROM printed
CREATE TABLE reals (id bigint, f real, fs real[], d float)
INSERT INTO reals VALUES (1, 0.1, '{0.1}', 0.1), (2, 16777217, NULL, 16777217), (3, NULL, NULL, NULL)
SELECT id, f, f = 0.1::real AS a, f = 0.1 AS b, fs[1] = 0.1::real AS c, f = d AS e FROM reals -- view, stream

-- Correlated subqueries
SELECT x, (SELECT s FROM dirty WHERE id = x) AS s FROM numbers -- view
SELECT x, (SELECT v FROM pairs WHERE k = x ORDER BY v DESC LIMIT 1) AS v FROM numbers -- view
SELECT k, (SELECT count(*) FROM numbers WHERE x < k OR k IS NULL) AS n FROM pairs -- view
SELECT x, CASE WHEN x > 1 THEN (SELECT v FROM pairs WHERE k = x) END FROM numbers
SELECT x FROM numbers WHERE x > 1 AND (SELECT v FROM pairs WHERE k = x) = 20
SELECT x, (SELECT v FROM docs WHERE id = x), (SELECT d FROM reals WHERE id = x), (SELECT x + 1) FROM numbers
SELECT k, (SELECT x FROM numbers WHERE x = k) IS NULL FROM pairs
SELECT id FROM docs WHERE EXISTS (SELECT 1 FROM jsonb_array_elements(v->'l') e WHERE e = '"a"') -- view
SELECT id FROM docs WHERE EXISTS (SELECT 1 FROM numbers, jsonb_array_elements_text(v->'l') e WHERE e = x::text)
SELECT k, (SELECT count(*) FROM (SELECT DISTINCT e FROM unnest(ARRAY[k, 1, 2]) e) t) FROM pairs GROUP BY k
SELECT x, ARRAY(SELECT v FROM pairs WHERE k = x AND v > 0 ORDER BY v DESC) AS a FROM numbers
SELECT ARRAY(SELECT s FROM dirty ORDER BY n DESC), ARRAY(SELECT x FROM numbers WHERE x > 5)
SELECT id, ARRAY(SELECT jsonb_array_elements_text(v->'l')), to_jsonb(ARRAY(SELECT e FROM jsonb_array_elements(v->'l') e LIMIT 2)) FROM docs
SELECT x, (SELECT jsonb_agg(id) FROM (SELECT id FROM dirty WHERE id > x ORDER BY n DESC LIMIT 3) t) FROM numbers
SELECT x, id FROM numbers LEFT JOIN LATERAL (SELECT id FROM dirty WHERE n > x ORDER BY id LIMIT 2) t ON true -- view
SELECT x, y FROM numbers, LATERAL (VALUES (x), (x * 10)) t (y)
SELECT x, v FROM numbers, LATERAL (SELECT DISTINCT ON (k) v FROM pairs WHERE k >= x ORDER BY k, v) t
SELECT x, v FROM numbers, LATERAL (SELECT DISTINCT v FROM pairs WHERE k >= x) t
SELECT x, p.v FROM numbers LEFT JOIN pairs p ON p.k = x AND p.v = (SELECT max(v) FROM pairs WHERE k = x)
SELECT x, p.v FROM numbers JOIN pairs p ON p.k = x AND NOT EXISTS (SELECT 1 FROM pairs q WHERE q.k = x AND q.v > p.v)
SELECT s FROM dirty ORDER BY (SELECT count(*) FROM pairs WHERE k = id), s
SELECT count(*) FILTER (WHERE k NOT IN (SELECT g FROM gaps)), sum((SELECT n FROM dirty WHERE id = k)) FROM pairs
SELECT (SELECT s FROM dirty WHERE id = k) AS s, count(*) FROM pairs GROUP BY 1
SELECT k FROM pairs GROUP BY k HAVING count(*) > (SELECT n FROM dirty WHERE id = k)
SELECT x FROM numbers WHERE EXISTS (SELECT 1 FROM gaps WHERE EXISTS (SELECT 1 FROM pairs WHERE k = x AND v > g * 10))
SELECT x FROM numbers WHERE (SELECT n FROM dirty WHERE id = x) IN (SELECT k FROM pairs WHERE k <= x ORDER BY k LIMIT 2)
SELECT (SELECT count(*) FROM numbers WHERE x > r) FROM (SELECT random() AS r FROM pairs) t
SELECT id = (SELECT d.id FROM dirty d WHERE d.id = t.id) FROM (SELECT id FROM dirty ORDER BY random() LIMIT 2) t
SELECT x, (SELECT max(v) FROM (SELECT v FROM pairs WHERE k = x) t), (SELECT max(v) AS k FROM pairs WHERE k = x) FROM numbers
SELECT x, k FROM numbers, LATERAL (SELECT v AS k FROM pairs WHERE k = x) t
SELECT x FROM numbers WHERE EXISTS (SELECT 1 FROM pairs p, pairs q WHERE p.k = x AND q.k = x + 1)
SELECT count(*) FILTER (WHERE EXISTS (SELECT 1 FROM gaps WHERE id = x)), count(*) FILTER (WHERE EXISTS (SELECT 1 FROM gaps WHERE g = x)) FROM numbers
SELECT sum((SELECT g FROM gaps WHERE id = x)), sum((SELECT g FROM gaps WHERE g = x)) FROM numbers WHERE x = ANY (SELECT k FROM pairs)
SELECT x, (SELECT sum(n) FROM generate_series(1, x) n) FROM numbers
SELECT x, (SELECT d FROM reals WHERE id = x) AS d FROM numbers -- view
SELECT to_jsonb(ARRAY(SELECT v->'n' FROM docs ORDER BY id)), to_jsonb((SELECT array_agg(v ORDER BY id) FROM docs))
SELECT (SELECT 1 FROM numbers WHERE x > 5) IS NULL, coalesce((SELECT 2 FROM numbers WHERE x > 5), 7), (SELECT 3 FROM numbers LIMIT 0)
SELECT x FROM numbers WHERE EXISTS (SELECT k::text FROM pairs WHERE k > x)
SELECT k FROM pairs WHERE k NOT IN (SELECT n FROM numbers, LATERAL (SELECT count(*) AS n FROM gaps WHERE id = x) t)

-- NULL and empty groups in subqueries
SELECT v FROM (SELECT x AS v FROM numbers UNION ALL SELECT 1.5) a WHERE EXISTS (SELECT 1 FROM gaps WHERE EXISTS (SELECT 1 FROM numbers WHERE x = a.v)) -- refused
SELECT x FROM numbers WHERE 3 NOT IN (SELECT id FROM gaps) -- 25340, view
SELECT x FROM numbers WHERE NOT (3 IN (SELECT id FROM gaps)) OR x = 1 -- 8241
SELECT x FROM numbers WHERE 3 NOT IN (SELECT id FROM gaps WHERE g = x) -- 25347
SELECT k FROM pairs WHERE k NOT IN (SELECT id FROM gaps WHERE g < pairs.k) -- 25336
SELECT x FROM numbers WHERE x <> 1 AND x NOT IN (SELECT id FROM gaps) -- 23410, view
SELECT x FROM numbers WHERE (x NOT IN (SELECT id FROM gaps)) = true -- 10583
SELECT x FROM numbers WHERE nullif(x, 2) NOT IN (SELECT x + 2 FROM numbers)
SELECT k FROM pairs WHERE k NOT IN (SELECT id FROM gaps WHERE false)
SELECT k FROM pairs WHERE k = 2 AND k NOT IN (SELECT id FROM gaps)
SELECT k FROM pairs WHERE k NOT IN (SELECT g FROM gaps) -- view
SELECT k, k IN (SELECT id FROM gaps), k > ALL (SELECT g FROM gaps), k = ANY (SELECT id FROM gaps WHERE g = k) FROM pairs
SELECT x FROM numbers WHERE EXISTS (SELECT count(*) FROM gaps WHERE id = x) -- 24960
SELECT x FROM numbers WHERE 0 IN (SELECT count(*) FROM gaps WHERE id = x) -- 24960
SELECT x FROM numbers WHERE EXISTS (SELECT 1 FROM gaps WHERE id = x GROUP BY ROLLUP (id)) -- 25519, refused
SELECT x, (SELECT regr_count(id, g) FROM gaps WHERE id = x) FROM numbers -- 22317
SELECT x, (SELECT CASE WHEN max(g) > 0 THEN 'a' ELSE 'b' END FROM gaps WHERE id = x) AS y FROM numbers -- 15032, view
SELECT x, (SELECT count(*) FROM gaps WHERE id = x GROUP BY id) FROM numbers
SELECT x, (SELECT max(n) FROM (SELECT count(*) AS n FROM gaps WHERE id = x) t) FROM numbers
SELECT x, (SELECT count(*) + x FROM gaps WHERE id = x) FROM numbers
SELECT x, (SELECT count(*) FROM pairs WHERE k = x AND x > 1) FROM numbers
SELECT k, (SELECT count(*) FROM gaps WHERE id IS NOT DISTINCT FROM k) FROM pairs
SELECT x, (SELECT count(*) FROM pairs WHERE k % 2 = x) FROM numbers
SELECT x, n FROM numbers, LATERAL (SELECT count(*) AS n FROM gaps WHERE id = x) t
SELECT x, n FROM numbers LEFT JOIN LATERAL (SELECT count(*) AS n FROM gaps WHERE id = x) t ON n > 0
SELECT x FROM numbers WHERE x * 20 IN (SELECT v FROM pairs WHERE k = x ORDER BY v LIMIT 1)
SELECT x FROM numbers WHERE EXISTS (SELECT 1 FROM pairs WHERE k >= x GROUP BY v HAVING count(*) > 1)
SELECT x FROM numbers WHERE EXISTS (SELECT 1 FROM (SELECT * FROM pairs WHERE k = x ORDER BY v LIMIT 1) t WHERE v = 20)
SELECT x FROM numbers WHERE (SELECT x FROM numbers WHERE x > 5) IS NULL
SELECT (SELECT x FROM numbers WHERE x > 5) IS NULL, coalesce((SELECT x FROM numbers WHERE x > 5), 7)
SELECT count(*), k FROM pairs WHERE false GROUP BY ROLLUP (k)
SELECT count(*) FROM pairs HAVING 1 = 0
SELECT * FROM (SELECT 1 AS c, count(*) FROM pairs) t WHERE c = 2
SELECT k FROM pairs WHERE k > ALL (SELECT k FROM pairs WHERE k < 3)
SELECT k FROM pairs WHERE k::text IN (SELECT id::text FROM gaps WHERE id = k) OR k NOT IN ((SELECT max(id) FROM gaps))
SELECT n FROM (SELECT count(*) AS n FROM pairs) t WHERE (SELECT max(x) FROM numbers) > 5
SELECT k, count(*) FROM pairs GROUP BY ROLLUP (k) HAVING k IS NULL
SELECT * FROM (SELECT k, count(*) FROM pairs GROUP BY CUBE (k)) t WHERE coalesce(k, 0) < 2
SELECT count(*) FILTER (WHERE v > 100), count(DISTINCT k) FROM pairs WHERE k > 100
SELECT count(v), count(DISTINCT k) FROM pairs WHERE k > 100
SELECT x FROM numbers WHERE EXISTS (SELECT 1 FROM pairs p WHERE p.k % 2 = x AND p.v > (SELECT count(*) FROM gaps WHERE g % 2 = p.k))
SELECT x, (SELECT count(*) FROM pairs p WHERE p.k % 2 = x AND p.v > (SELECT count(*) FROM gaps WHERE g % 2 = p.k)) FROM numbers

-- Columns that are mistaken for others, or for another type
SELECT b.v - a.v AS d, a.k FROM pairs a LEFT JOIN pairs b ON a.k = b.k WHERE (b.k <= 1) IS NOT TRUE
SELECT c FROM (SELECT s AS c FROM dirty UNION SELECT x::text FROM numbers) t WHERE EXISTS (SELECT 1 FROM dirty WHERE s = c)
SELECT c FROM (SELECT x::int AS c FROM numbers UNION ALL SELECT 1.5) t WHERE EXISTS (SELECT 1 FROM pairs WHERE k = c)
SELECT c FROM (SELECT CASE WHEN x > 1 THEN x::int ELSE 1.5 END AS c FROM numbers) t WHERE EXISTS (SELECT 1 FROM pairs WHERE k = c) -- view
SELECT c, k FROM (SELECT x::int AS c FROM numbers UNION ALL SELECT 1.5) t, LATERAL (SELECT k FROM pairs WHERE k = c) l
SELECT k::text AS a, k AS b, min(v) AS c FROM pairs GROUP BY k::text, k -- view
SELECT k, k::text, count(DISTINCT v), max(v) FROM pairs GROUP BY 1, 2
SELECT k::text, k, min(v) FROM pairs GROUP BY ROLLUP (k::text, k)
SELECT DISTINCT ON (k, k::text) k, v FROM pairs ORDER BY k, k::text, v

-- Orders and limits
SELECT k AS a, k AS b FROM pairs UNION ALL SELECT 1, 7 FROM numbers ORDER BY b DESC
SELECT v->'n' AS a, v->'n' AS b FROM docs UNION ALL SELECT NULL, NULL FROM numbers ORDER BY b DESC, a
SELECT a, b, rank() OVER (ORDER BY abs(b) DESC, abs(a)) FROM (SELECT k AS a, k AS b FROM pairs UNION ALL SELECT 1, 2 FROM numbers) t
SELECT array_agg(a ORDER BY abs(b) DESC, abs(a)) FROM (SELECT k AS a, k AS b FROM pairs UNION ALL SELECT 1, 2 FROM numbers) t
WITH s AS (SELECT x FROM numbers ORDER BY x LIMIT 3) SELECT DISTINCT x FROM (SELECT * FROM s UNION ALL SELECT * FROM s UNION ALL SELECT * FROM s) t ORDER BY x LIMIT 3 -- 24927
SELECT k, sum(v) FROM (SELECT * FROM pairs ORDER BY k LIMIT 6) t GROUP BY k ORDER BY k LIMIT 2 -- 23822
SELECT a.k, b.v FROM (SELECT * FROM pairs ORDER BY v LIMIT 6) b JOIN (SELECT k FROM pairs ORDER BY k LIMIT 6) a ON a.k = b.k ORDER BY a.k, b.v -- 25052
SELECT * FROM (SELECT k, count(*) AS n FROM pairs GROUP BY k ORDER BY k DESC LIMIT 3) t ORDER BY n, k OFFSET 1 -- 22489
SELECT k, min(v) FROM pairs GROUP BY k ORDER BY min(v) NULLS FIRST LIMIT 1 -- 22190
SELECT k, max(v) FROM pairs GROUP BY k ORDER BY max(v) DESC LIMIT 1
SELECT k, sum(v) FROM pairs GROUP BY k ORDER BY k DESC OFFSET 1 LIMIT 2 -- 12423
SELECT * FROM (SELECT x FROM numbers ORDER BY x LIMIT 1) a, (SELECT k FROM pairs ORDER BY k LIMIT 2) b LIMIT 10 -- 14204
SELECT DISTINCT k, count(*) OVER (PARTITION BY k, v) FROM pairs LIMIT 30 -- 25350
SELECT DISTINCT t.k FROM (SELECT k FROM pairs GROUP BY k) t JOIN pairs p ON p.k = t.k -- 23626
SELECT DISTINCT t.k FROM numbers LEFT JOIN (SELECT k FROM pairs WHERE k > 2 GROUP BY k) t ON t.k = x
SELECT k, v % 3, count(*) FROM (SELECT * FROM pairs ORDER BY k, v LIMIT 6) t GROUP BY 1, 2 ORDER BY 1, 2 -- 20244
SELECT row_number() OVER (ORDER BY v), v FROM (SELECT v FROM pairs ORDER BY v DESC LIMIT 3 OFFSET 2) t -- 25378
SELECT x, lead(x, 2) OVER (ORDER BY x), count(*) OVER (ORDER BY x ROWS BETWEEN CURRENT ROW AND 2 FOLLOWING) FROM numbers ORDER BY x LIMIT 1 -- 18028
SELECT v FROM (SELECT * FROM pairs ORDER BY k DESC, v OFFSET 2) t WHERE v > 0 GROUP BY v
SELECT k, v, rank() OVER (ORDER BY k, v) FROM (SELECT * FROM pairs ORDER BY k, v DESC OFFSET 1) t -- 25378
SELECT array_agg(v ORDER BY k, v) FROM (SELECT * FROM pairs ORDER BY k, v DESC OFFSET 1) t
SELECT DISTINCT ON (x) x FROM numbers ORDER BY x, x DESC
SELECT k + 1, k IN (1, v), count(*) FROM pairs GROUP BY ROLLUP (k + 1, k IN (1, v))
SELECT k + 1, grouping(k + 1), count(*) FROM pairs GROUP BY ROLLUP (k + 1)
SELECT x, count(*) FROM numbers WHERE x = 1 GROUP BY ROLLUP (x) ORDER BY 2, 1 NULLS LAST LIMIT 1
SELECT x, n FROM (SELECT x, count(*) AS n FROM numbers WHERE x = 1 GROUP BY ROLLUP (x) OFFSET 0) t ORDER BY n, x IS NULL DESC LIMIT 1
SELECT -k FROM (SELECT k FROM pairs ORDER BY k LIMIT 6) t ORDER BY 1 DESC
SELECT k::text FROM (SELECT v AS k FROM pairs ORDER BY v LIMIT 6) t ORDER BY 1
SELECT v > 7 AND v < 15 FROM (SELECT v FROM pairs ORDER BY v LIMIT 6) t ORDER BY 1
SELECT t.c FROM numbers LEFT JOIN (SELECT k, 1 AS c FROM pairs WHERE k <> 2) t ON k = x ORDER BY c DESC
SELECT v FROM numbers LEFT JOIN pairs ON k = x AND v = 20 ORDER BY v DESC
SELECT v FROM (SELECT * FROM pairs WHERE v = 20) p RIGHT JOIN numbers ON k >= x ORDER BY v DESC
SELECT c, rank() OVER (ORDER BY c DESC) FROM (SELECT k, 1 AS c FROM pairs WHERE k <> 2) t FULL JOIN numbers ON k = x ORDER BY 2
SELECT c, count(*) FROM numbers LEFT JOIN (SELECT k, 1 AS c FROM pairs WHERE k <> 2) t ON k = x GROUP BY c ORDER BY c DESC
SELECT * FROM (SELECT DISTINCT ON (k) k, v FROM pairs ORDER BY k, v) t WHERE v = 20
SELECT DISTINCT ON (k) k, v FROM pairs ORDER BY k, v DESC LIMIT 2
SELECT v, sum(k) OVER (ORDER BY v ROWS UNBOUNDED PRECEDING), sum(k) OVER (ORDER BY v DESC) FROM pairs WHERE k < 3 ORDER BY v

-- Simplified expressions
SELECT s ~ '.*', s !~ '.*', s LIKE '%', s ~ '^(7|3)$', s ~* '^N/A$', s ~ 'n_a' FROM dirty -- 24379
SELECT k IN (1) AND k IN (2), k NOT IN (1) OR k NOT IN (2), k IN (1, NULL), k # k, k * 0, k = k FROM pairs -- 24246, 17681
SELECT (k = 1 OR k = 2 OR k = 5 OR k = 6) AND (k = 3 OR k = 4 OR k = 7 OR k = 8), k IN (1, 2, 3, 4) AND k NOT IN (1, NULL, 5, 6) FROM pairs
SELECT k, k::text = '01', k::text IN ('01', '2', '+3', 'x'), k::text < '10', k::int < 9999999999 FROM pairs -- 22142
SELECT k FROM pairs WHERE k > 1 AND k = 1 OR k >= 3 AND k > 3
SELECT k FROM pairs WHERE k = 1 AND 2 > k AND 0 < k AND k < 1
SELECT k FROM pairs WHERE k IN (2, v - 9) AND k IN (1, 3)
SELECT power(k, 0), log(k + 1, 1) FROM pairs -- 24246

-- Guards
SELECT n FROM (SELECT s::int AS n FROM dirty WHERE s ~ '^[0-9]+$') q WHERE n > 5 -- view, stream
SELECT id FROM dirty WHERE n <> 0 AND 8 / n > 2 -- view
SELECT id FROM dirty WHERE n = 0 OR 8 / n > 2
SELECT id, n <> 0 AND 8 / n > 2, CASE WHEN n = 0 THEN 0 ELSE 8 / n END, coalesce(n + 1, 8 / n) FROM dirty
SELECT x, m FROM numbers JOIN (SELECT s::int AS m FROM dirty WHERE s ~ '^[0-9]+$') q ON m = x WHERE x > 1 -- view
SELECT m FROM (SELECT s::int AS m FROM dirty JOIN numbers ON id = x * 2 - 1) q
SELECT m FROM (SELECT s::int AS m FROM dirty WHERE s ~ '^[0-9]+$' GROUP BY 1) q WHERE m > 5 OR m < 4
SELECT sum(s::int) FILTER (WHERE s ~ '^[0-9]+$')::bigint AS a, max(8 / n) FILTER (WHERE n <> 0) AS b FROM dirty -- view
SELECT id, max(s::int) FILTER (WHERE s ~ '^[0-9]+$') OVER (ORDER BY id) FROM dirty
SELECT s::int, s::int + 1 FROM dirty WHERE s ~ '^[0-9]+$' AND s <> '3' ORDER BY 1 LIMIT 1
SELECT id % 2 AS odd, max(s::int) FILTER (WHERE s ~ '^[0-9]+$') AS top FROM dirty GROUP BY 1 -- view
SELECT x, (SELECT max(s::int) FROM dirty WHERE id = x AND s ~ '^[0-9]+$') FROM numbers
WITH c AS MATERIALIZED (SELECT s::int AS n FROM dirty JOIN numbers ON id = x * 2 - 1) SELECT n FROM c WHERE n > 5 -- view
SELECT n FROM (SELECT s::int AS n FROM dirty WHERE id IN (SELECT x * 2 - 1 FROM numbers) OFFSET 0) c WHERE n > 5
SELECT (SELECT min(id * m) FROM (SELECT id, s::bigint AS m FROM dirty WHERE s ~ '^[0-9]+$') q WHERE m < x) FROM numbers

-- Time zones
CREATE TABLE lists (id bigint, day date, tags text[], counts bigint[], spelled text)
INSERT INTO lists VALUES (1, '2024-03-10', '{a,"b c",NULL}', '{1,2}', '{3,4}'), (2, NULL, '{}', NULL, NULL)
SELECT tags, counts, spelled::bigint[] FROM lists
SELECT id FROM lists WHERE id::text = ANY('{1,3}'::text[]) -- view, stream
SELECT '5'::jsonb -> 0, '"a"'::jsonb ->> -1, '5'::jsonb -> 1, '5'::jsonb #> '{0}', '{"a": 5}'::jsonb -> 'a' -> 0 ->> 0, '[{"b": 1}]'::jsonb -> 0 -> 'b'
SELECT date_trunc('month', day), date_trunc('month', day) AT TIME ZONE 'Asia/Tokyo' AS tokyo FROM lists
SELECT date_trunc('day', later), later AT TIME ZONE 'Asia/Tokyo' FROM (SELECT day + INTERVAL '1 hour' AS later FROM lists) t
SELECT id, d FROM lists, generate_series(day, day + 1, '12 hours') d
SELECT generate_series(DATE '2024-03-09', '2024-03-11', '1 day')
SELECT * FROM generate_series(DATE '2024-03-11' - INTERVAL '2 days', DATE '2024-03-11', INTERVAL '1 day')
SELECT * FROM generate_series(TIMESTAMP '2024-03-09', TIMESTAMPTZ '2024-03-11 12:00+00', INTERVAL '1 day')
SELECT coalesce(day, '9999-12-31') AS a, coalesce(day::timestamptz, '2030-01-01') AS b, coalesce(day > '2024-01-01', 'f') AS c FROM lists -- view
SET TIME ZONE 'America/New_York'
SELECT ARRAY[at]::text AS a, ARRAY[at]::text[] AS b, array_to_string(ARRAY[at], ',') AS c, concat(ARRAY[at]) AS d, ARRAY[ARRAY[at]]::text AS e FROM spelled
SELECT date_trunc('month', day), date_trunc('month', day) AT TIME ZONE 'Asia/Tokyo' AS tokyo FROM lists
SELECT date_trunc('day', later), later AT TIME ZONE 'Asia/Tokyo' FROM (SELECT day + INTERVAL '1 hour' AS later FROM lists) t
SELECT id, d FROM lists, generate_series(day, day + 1, '12 hours') d
SELECT generate_series(DATE '2024-03-09', '2024-03-11', '1 day')
SELECT * FROM generate_series(DATE '2024-03-11' - INTERVAL '2 days', DATE '2024-03-11', INTERVAL '1 day')
SELECT * FROM generate_series(TIMESTAMP '2024-03-09', TIMESTAMPTZ '2024-03-11 12:00+00', INTERVAL '1 day')
SELECT coalesce(day, '9999-12-31') AS a, coalesce(day::timestamptz, '2030-01-01') AS b, coalesce(day > '2024-01-01', 'f') AS c FROM lists -- view
CREATE TABLE times (wall timestamp, at timestamptz)
INSERT INTO times VALUES ('2024-03-10 00:30', '2024-03-10 00:30'), ('2024-11-03 01:30', '2024-11-03 01:30-04'), ('2024-03-10 02:30', NULL)
INSERT INTO times VALUES (TIMESTAMPTZ '2024-07-01 12:00+00', TIMESTAMP '2024-07-01 12:00'), ('2024-07-01 12:00:00+05', DATE '2024-07-01')
INSERT INTO times SELECT at, wall FROM times WHERE wall < '2024-03-10 01:00'
SELECT wall::date AS day, wall, at FROM times -- view, stream
SELECT wall::timestamptz, wall AT TIME ZONE 'UTC', wall = at, to_char(wall, 'DD HH24'), extract(epoch FROM wall)::bigint FROM times
SELECT wall FROM times WHERE wall::timestamptz = '2024-03-10 05:30+00' OR wall > '2024-11-03 06:00+00'::timestamptz -- 25095
SELECT wall FROM times UNION SELECT at FROM times
SELECT wall FROM times WHERE wall IN (SELECT at FROM times)
SELECT at FROM times EXCEPT SELECT wall FROM times
SELECT CASE at WHEN wall THEN 1 END FROM times
SELECT a.at FROM times a JOIN (SELECT wall AS at FROM times) b USING (at)
SELECT * FROM (VALUES (TIMESTAMP '2024-07-01 12:00'), (TIMESTAMPTZ '2024-07-01 12:00+00')) t
SELECT '2024-03-10 00:30+05'::timestamp, '2024-03-10 23:30-05'::date, wall = '2024-03-10 00:30:00+02' FROM times
SELECT count(*) OVER (ORDER BY at RANGE BETWEEN CURRENT ROW AND INTERVAL '1 day' FOLLOWING) FROM (VALUES (TIMESTAMPTZ '2024-03-09 12:00'), (TIMESTAMPTZ '2024-03-10 12:30')) t (at) -- refused
SELECT at, count(*) OVER (ORDER BY at RANGE INTERVAL '24 hours' PRECEDING) FROM times
SELECT lag(at, 1, TIMESTAMP '2024-01-01 00:00') OVER (ORDER BY at), lead(at, 1, '2024-01-02 00:00:00') OVER (ORDER BY at) FROM times
SELECT at FROM times UNION ALL SELECT '2024-01-01 00:00:00'
SELECT date_trunc('month', wall::date), wall::date AT TIME ZONE 'UTC', '2024-03-10 00:30' AT TIME ZONE 'UTC', at::text::timestamp FROM times
SELECT d FROM generate_series(TIMESTAMPTZ '2024-03-09 00:00', TIMESTAMPTZ '2024-03-11 00:00', INTERVAL '1 day') d
SELECT * FROM generate_series(DATE '2024-03-09', DATE '2024-03-11', INTERVAL '12 hours')
SELECT * FROM generate_series(TIMESTAMP '2024-03-09', TIMESTAMP '2024-03-11', '1 day'::interval) AS days (day)
SELECT max(d)::date = current_date FROM generate_series(current_date - 2, current_date, INTERVAL '1 day') d
SET TIME ZONE 'UTC'
SELECT * FROM current_schema()
SELECT "current_schema".*, abs FROM pg_catalog.current_schema(), abs(-1)
SELECT u, u.u AS again, t.n FROM upper('a') u, length('abc') AS t (n)
SELECT * FROM coalesce(NULL, 1), to_jsonb(2), string_to_array('a,b', ',')
SELECT count(*) FROM now(), version(), current_database(), current_date, current_user
CREATE TABLE defaults (id int PRIMARY KEY, s text, n numeric(4, 1), at timestamptz, l int[], j jsonb, b boolean, "default" int)
INSERT INTO defaults VALUES (1, DEFAULT, DEFAULT, DEFAULT, DEFAULT, DEFAULT, default, DEFAULT), (2, 'default', 1, '2024-01-01', ARRAY[1], '{}', true, 4)
INSERT INTO defaults (s, id, n) VALUES ('x', 3, DEFAULT), (DEFAULT, 4, 2)
SELECT * FROM defaults
SELECT id, u FROM defaults, upper(s) u -- view
SELECT id, twice FROM defaults d LEFT JOIN LATERAL abs(d.id * 2) twice ON true
INSERT INTO defaults (id, s) VALUES (4, DEFAULT) ON CONFLICT (id) DO UPDATE SET n = DEFAULT
UPDATE defaults SET s = DEFAULT, n = "default", at = DEFAULT, l = DEFAULT, j = default /* none */, b = DEFAULT WHERE id = 2
SELECT * FROM defaults
CREATE TABLE blank (a int, b text)
INSERT INTO blank DEFAULT VALUES
INSERT INTO blank VALUES (DEFAULT, DEFAULT)
SELECT * FROM blank
CREATE MATERIALIZED VIEW ids AS SELECT id, s FROM defaults
WITH RECURSIVE r (n) AS (SELECT id::bigint FROM ids UNION ALL SELECT n + 1 FROM r WHERE n < 4) SELECT * FROM r
WITH RECURSIVE r (n) AS (SELECT 1::bigint UNION ALL SELECT id::bigint FROM r JOIN ids ON id = n + 1) SELECT * FROM r
WITH RECURSIVE r (n, t) AS (SELECT id, s FROM ids UNION SELECT n + 1, t || 'x' FROM r WHERE n < 4) SELECT * FROM r
WITH RECURSIVE r (n) AS (SELECT id::bigint FROM ids UNION SELECT id::bigint FROM r JOIN defaults ON id = r.n + 1) SELECT count(*) FROM r
SELECT ARRAY[0.9]::int[] AS a, ARRAY[1.5, 2.25, 3]::text[] AS b, ARRAY['1', 2.5]::int[] AS c, ARRAY[]::int[] AS d
SELECT to_jsonb(ROW(0.9::int, ROW(ARRAY[0.9]::int[], 'a')))
SELECT ROW(0.9::int, 'a')::text -- refused
SELECT ARRAY[0.9]::int[1], to_jsonb(ARRAY[[0.9], [1.5]]::int[]), 1 = ANY (ARRAY[0.9]::int[])
SELECT avg(n)::int AS a, (-avg(n))::bigint AS b, coalesce(avg(n), 0)::int AS c, (avg(n) + 2)::int AS d, avg(n::float8)::int AS e FROM (VALUES (2), (3)) t (n) HAVING avg(n)::int = 3
SELECT (avg(n) OVER ())::int AS a, (SELECT avg(m) FROM (VALUES (0), (1)) u (m))::int AS b FROM (VALUES (2), (3)) t (n)
SELECT a::int AS a, f::int AS f FROM (SELECT k, avg(n) AS a FROM (VALUES (1, 2), (1, 3)) t (k, n) GROUP BY k) g JOIN (VALUES (1, 2.5::float8)) u (k, f) USING (k)
SELECT a::int AS a, b::int AS b, c::int AS c FROM (SELECT avg(n) AS a, 1 AS b, avg(n) AS c FROM (VALUES (2), (3)) t (n) UNION SELECT 7, avg(n), 4.5::float8 FROM (VALUES (0), (1)) u (n)) v
SELECT (CASE WHEN count(*) = 0 THEN 0 ELSE avg(n) END)::int AS a, (CASE WHEN true THEN avg(n) ELSE 0.5 END)::int AS b, (CASE WHEN true THEN avg(n) ELSE 0::float8 END)::int AS c, (avg(n) > 2)::int AS d FROM (VALUES (2), (3)) t (n)
SELECT abs(avg(n))::int AS a, nullif(avg(n), 0)::int AS b, greatest(1, avg(n))::int AS c, least(avg(n), 9)::int AS d, round(avg(n), 1)::int AS e, trunc(avg(n), 1)::int AS f, (avg(n)::int + avg(n) + 1)::int AS g FROM (VALUES (2), (3)) t (n)
WITH g AS (SELECT DISTINCT avg(n) AS a FROM (VALUES (2), (3)) t (n)) SELECT a::int AS a, min(a)::int AS b, sum(a)::int AS c, avg(a)::int AS d, (first_value(a) OVER ())::int AS e FROM g GROUP BY g.a
SELECT a::int AS r, count(*) AS n FROM (SELECT DISTINCT ON (k) avg(n) AS a FROM (VALUES (1, 2), (1, 3)) t (k, n) GROUP BY k) g JOIN (VALUES (3)) u (m) ON m = a::int GROUP BY ROLLUP (a::int)
