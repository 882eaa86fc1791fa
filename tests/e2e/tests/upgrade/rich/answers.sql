-- PostgreSQL's queries for the results of views.sql, where the view's own query is not one. The
-- tables have all rows that were ever written.

CREATE FUNCTION shout(a text) RETURNS text RETURN upper(a);
CREATE FUNCTION gross(a numeric) RETURNS numeric RETURN a * 1.25;
CREATE FUNCTION approx_distinct_rows(bigint[]) RETURNS bigint RETURN (SELECT count(DISTINCT one) FROM unnest($1) one);
CREATE AGGREGATE approx_distinct(bigint) (sfunc = array_append, stype = bigint[], finalfunc = approx_distinct_rows);
CREATE FUNCTION median_rows(float8[]) RETURNS float8 RETURN (SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY one) FROM unnest($1) one);
CREATE AGGREGATE median(float8) (sfunc = array_append, stype = float8[], finalfunc = median_rows);
CREATE FUNCTION earlier(anyelement, anyelement) RETURNS anyelement LANGUAGE sql STRICT AS 'SELECT $1';
CREATE AGGREGATE first_of(anyelement) (sfunc = earlier, stype = anyelement);
CREATE FUNCTION later(anyelement, anyelement) RETURNS anyelement LANGUAGE sql STRICT AS 'SELECT $2';
CREATE AGGREGATE last_of(anyelement) (sfunc = later, stype = anyelement);

-- All inputs with an event time end at the same time. Late clicks are from the year before.
CREATE FUNCTION watermark() RETURNS timestamptz RETURN (SELECT max(t) - INTERVAL '10 minutes' FROM clicks);
CREATE TABLE late_clicks (id bigint);
CREATE RULE late AS ON INSERT TO clicks WHERE NEW.t < '2020-01-01Z' DO INSTEAD INSERT INTO late_clicks VALUES (NEW.id);
CREATE VIEW tumbled AS SELECT *, date_bin('10 minutes', t, '2020-01-01Z') AS window_start FROM clicks;
CREATE VIEW closed AS SELECT * FROM tumbled WHERE window_start + '10 minutes' <= watermark();

CREATE VIEW tumbling_final AS SELECT window_start, (ARRAY['even', 'odd'])[product % 2 + 1], count(*) FROM closed GROUP BY 1, 2;
CREATE VIEW retained AS SELECT window_start, max(product) FROM tumbled WHERE window_start + '30 minutes' > watermark() GROUP BY 1;
CREATE VIEW hopping AS
  SELECT since, since + '30 minutes' AS until, sum(product) FROM tumbled, generate_series(window_start - INTERVAL '20 minutes', window_start, '10 minutes') since
  WHERE since + '30 minutes' <= watermark() GROUP BY 1;
CREATE VIEW local_hours AS
  SELECT date_trunc('hour', t AT TIME ZONE 'Asia/Kolkata'), count(*) FROM clicks
  WHERE date_trunc('hour', t, 'Asia/Kolkata') + '1 hour' <= watermark() GROUP BY 1;
CREATE VIEW sessions AS
  SELECT who, lower(span) AS since, upper(span) AS until, (SELECT count(*) FROM clicks c WHERE c.who = s.who AND span @> t)
  FROM (SELECT who, unnest(range_agg(tstzrange(t, t + '6 minutes'))) AS span FROM clicks GROUP BY who) s;
CREATE VIEW sessions_final AS SELECT * FROM sessions WHERE until <= watermark();
CREATE VIEW window_top AS
  SELECT window_start, id FROM (SELECT *, row_number() OVER (PARTITION BY window_start ORDER BY product DESC, id) AS place FROM closed) r WHERE place <= 2;
CREATE VIEW as_of AS SELECT id, t, (SELECT rate FROM rates r WHERE r.who = b.who AND r.t <= b.t ORDER BY r.t DESC LIMIT 1) FROM buys b;
CREATE VIEW as_of_corrected AS SELECT id, (SELECT rate FROM rates r WHERE r.who = b.who AND r.t >= b.t ORDER BY r.t LIMIT 1) FROM buys b;
CREATE VIEW converted AS SELECT * FROM as_of WHERE t < watermark();
CREATE VIEW first_clicks AS
  SELECT * FROM (SELECT DISTINCT ON (who, product) id, t FROM clicks ORDER BY who, product, t) firsts WHERE t < watermark();
CREATE VIEW skipping AS SELECT region, sum(code::int) FROM sales WHERE code <> 'none' GROUP BY region;
CREATE VIEW merged AS SELECT id, who FROM clicks WHERE product = 2 UNION ALL SELECT id, who FROM buys;
CREATE TABLE enriched (id bigint, price numeric);
CREATE RULE lookup AS ON INSERT TO sales DO ALSO INSERT INTO enriched VALUES (NEW.id, (SELECT price FROM products WHERE id = NEW.product));

-- Results that are no view: `OTHERS` in upgrade_rich.py has their queries.
ALTER TABLE visits ADD _timestamp timestamptz;
CREATE VIEW late_count AS SELECT count(*) FROM late_clicks;
CREATE VIEW dead_letters AS SELECT count(*) FROM sales WHERE code = 'none';
CREATE VIEW visit_counts AS SELECT who, row_number() OVER (PARTITION BY who) FROM visits;
CREATE VIEW ended_visits AS
  SELECT who, count(*) FROM visits GROUP BY who HAVING max(_timestamp) + '17500 days' < (SELECT max(_timestamp) FROM visits);
CREATE VIEW ping_counts AS SELECT who, row_number() OVER (PARTITION BY who) FROM pings;
CREATE VIEW first_silences AS SELECT DISTINCT who FROM pings;
CREATE TABLE alerts (type text, key text);
CREATE RULE alert AS ON UPDATE TO products WHERE (OLD.stock = 0) <> (NEW.stock = 0)
  DO ALSO INSERT INTO alerts VALUES (CASE NEW.stock WHEN 0 THEN 'alert.firing' ELSE 'alert.resolved' END, NEW.id);
