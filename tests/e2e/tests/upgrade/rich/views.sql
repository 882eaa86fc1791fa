-- Continuous queries that use every operator and accumulator of the views' engine. A statement ends
-- with a semicolon at the end of a line.
--
-- tables.sql has their inputs, except for these captured tables:
--   "shop.public.customers" (id bigint PRIMARY KEY, name text, country text)
--   "shop.public.orders" (id bigint PRIMARY KEY, customer bigint, amount numeric(10, 2))
--   "depot.depot.stores" (id bigint PRIMARY KEY, country varchar(20), staff int)
-- The function `upper` is the conformance guest in the mode of that name.

CREATE FUNCTION shout(a text) RETURNS text AS 'upper';
CREATE FUNCTION gross(a numeric) RETURNS numeric RETURN a * 1.25;

-- Aggregates. Most have another state if rows can leave, as those of latest() can.

CREATE MATERIALIZED VIEW sums AS
  SELECT region, count(*) AS n, count(score) AS scored, sum(units) AS units, sum(total) AS total, sum(score) AS score,
    avg(units) AS mean_units, avg(total) AS mean_total, avg(score) AS mean_score, sum(took) AS took,
    min(total) AS low, max(total) AS high, max(day) AS last_day, min(code) AS code, bool_and(paid) AS all_paid, bool_or(paid) AS any_paid,
    first_value(units ORDER BY id) AS first_units, last_value(units ORDER BY id) AS last_units,
    count(DISTINCT product) AS products, sum(DISTINCT units) AS sizes, count(*) FILTER (WHERE paid) AS paid
  FROM sales GROUP BY region;
CREATE MATERIALIZED VIEW statistics AS
  SELECT region, stddev(score) AS deviation, var_pop(score) AS variance, corr(score, units) AS correlation,
    covar_samp(score, units) AS covariance, regr_slope(score, units) AS slope,
    bit_and(units) AS all_bits, bit_or(units) AS any_bits, bit_xor(units) AS odd_bits, approx_distinct(product) AS products,
    approx_percentile_cont(1) WITHIN GROUP (ORDER BY score) AS top,
    median(score) AS middle, percentile_cont(0.25) WITHIN GROUP (ORDER BY score) AS quartile,
    percentile_disc(0.5) WITHIN GROUP (ORDER BY units DESC) AS usual, mode() WITHIN GROUP (ORDER BY units) AS frequent,
    percentile_cont(ARRAY[0.1, 0.9]) WITHIN GROUP (ORDER BY score) AS deciles,
    array_agg(units ORDER BY id DESC) AS history, string_agg(code, '/' ORDER BY id) AS codes, jsonb_agg(id ORDER BY id) AS ids
  FROM sales GROUP BY region;
CREATE MATERIALIZED VIEW categories WITH (format = 'avro', partitions = 2) AS
  SELECT category, count(*) AS n, sum(stock) AS stock, sum(price) AS price, sum(weight) AS weight, avg(weight) AS mean_weight,
    min(price) AS low, max(price) AS high, bool_and(stock > 3) AS stocked, last_value(name ORDER BY id) AS newest,
    count(DISTINCT stock) AS levels, stddev_pop(weight) AS deviation, bit_xor(stock) AS odd_bits, median(weight) AS middle,
    array_agg(DISTINCT stock ORDER BY stock) AS stocks, string_agg(name, '/' ORDER BY id) AS names, jsonb_object_agg(name, stock) AS by_name
  FROM latest(products) GROUP BY category HAVING count(*) > 1;
CREATE MATERIALIZED VIEW overall AS SELECT count(*) AS n, max(amount) AS high, min(amount) AS low FROM latest("shop.public.orders");
CREATE MATERIALIZED VIEW cubed AS
  SELECT region, paid, grouping(region, paid) AS level, sum(units) AS units FROM sales GROUP BY CUBE (region, paid);
CREATE MATERIALIZED VIEW distinct_rows AS
  SELECT DISTINCT region, units FROM sales UNION SELECT category, stock FROM latest(products);
CREATE MATERIALIZED VIEW cheapest AS
  SELECT DISTINCT ON (category) category, name, price FROM latest(products) ORDER BY category, price, id;
CREATE MATERIALIZED VIEW on_disk WITH (state_bytes = 32768) AS
  SELECT n % 7 AS bucket, count(*) AS groups, sum(units) AS units
  FROM (SELECT a.id AS n, b.product, sum(b.units) AS units FROM sales a JOIN sales b ON b.region = a.region GROUP BY 1, 2) AS spread GROUP BY 1;

-- Joins.

CREATE MATERIALIZED VIEW revenue AS
  SELECT c.country, count(*) AS n, sum(o.amount) AS amount
  FROM latest("shop.public.orders") o JOIN latest("shop.public.customers") c ON c.id = o.customer GROUP BY c.country;
CREATE MATERIALIZED VIEW left_join AS
  SELECT s.id, s.units, p.name FROM sales s LEFT JOIN latest(products) p ON p.id = s.product AND p.stock >= s.units;
CREATE MATERIALIZED VIEW right_join AS
  SELECT c.name, o.amount FROM latest("shop.public.orders") o RIGHT JOIN latest("shop.public.customers") c ON c.id = o.customer;
CREATE MATERIALIZED VIEW full_join AS
  SELECT c.name, s.id, s.staff FROM latest("shop.public.customers") c FULL JOIN latest("depot.depot.stores") s ON s.country = c.country;
CREATE MATERIALIZED VIEW semi_joins AS
  SELECT id, name FROM latest("shop.public.customers") c
  WHERE EXISTS (SELECT 1 FROM latest("shop.public.orders") o WHERE o.customer = c.id)
    AND NOT EXISTS (SELECT 1 FROM latest("depot.depot.stores") s WHERE s.country = c.country AND s.staff > 6);
CREATE MATERIALIZED VIEW marked AS
  SELECT id FROM latest(products)
  WHERE (stock < 3 OR id IN (SELECT product FROM sales WHERE units > 6)) AND id NOT IN (SELECT customer FROM latest("shop.public.orders") WHERE amount > 80);
CREATE MATERIALIZED VIEW subqueries AS
  SELECT id, price - (SELECT min(price) FROM latest(products)) AS above, (SELECT count(*) FROM sales s WHERE s.product = p.id) AS sold
  FROM latest(products) p;
CREATE MATERIALIZED VIEW set_operations AS
  (SELECT 'both' AS side, product AS id FROM sales INTERSECT SELECT 'both', id FROM latest(products))
  UNION ALL (SELECT 'sold', product FROM sales EXCEPT SELECT 'sold', id FROM latest(products))
  UNION ALL VALUES ('constant', 0);
CREATE MATERIALIZED VIEW as_of_corrected AS
  SELECT b.id, r.rate FROM buys b ASOF JOIN rates r MATCH_CONDITION (b.t <= r.t) ON b.who = r.who;

-- Rankings and window functions.

CREATE MATERIALIZED VIEW top_sales AS
  SELECT region, id, place FROM (SELECT *, row_number() OVER (PARTITION BY region ORDER BY total DESC, id) AS place FROM sales) AS ranked WHERE place <= 3;
CREATE MATERIALIZED VIEW top_stock AS
  SELECT category, id, place FROM (SELECT *, rank() OVER (PARTITION BY category ORDER BY stock DESC) AS place FROM latest(products)) AS ranked WHERE place <= 2;
CREATE MATERIALIZED VIEW limited AS SELECT id, amount FROM latest("shop.public.orders") ORDER BY amount DESC, id LIMIT 4;
CREATE MATERIALIZED VIEW running AS
  SELECT id, rank() OVER w AS place, dense_rank() OVER w AS level, sum(price) OVER w AS total, max(name) OVER w AS name,
    first_value(stock) OVER w AS first_stock, last_value(stock) OVER w AS last_stock
  FROM latest(products) WINDOW w AS (PARTITION BY category ORDER BY stock);
CREATE MATERIALIZED VIEW framed AS
  SELECT id, row_number() OVER w AS place, lag(units) OVER w AS previous, lead(units, 2) OVER w AS later, ntile(3) OVER w AS third,
    cume_dist() OVER w AS share, nth_value(units, 2) OVER w AS runner_up,
    sum(units) OVER (PARTITION BY region ORDER BY total, id ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING) AS nearby
  FROM sales WINDOW w AS (PARTITION BY region ORDER BY total, id);

-- Event time.

CREATE MATERIALIZED VIEW tumbling WITH (lateness = '10 minutes') AS
  SELECT date_bin(INTERVAL '10 minutes', t, TIMESTAMPTZ '2020-01-01 00:00:00Z') AS since, who, count(*) AS n, count(DISTINCT product) AS products
  FROM clicks GROUP BY 1, 2;
CREATE MATERIALIZED VIEW tumbling_final WITH (lateness = '10 minutes', emit = 'final') AS
  SELECT window_start, p.category, count(*) AS n
  FROM tumble(clicks, t, INTERVAL '10 minutes') c JOIN (VALUES (0, 'even'), (1, 'odd')) AS p(rest, category) ON p.rest = c.product % 2 GROUP BY 1, 2;
CREATE MATERIALIZED VIEW retained WITH (lateness = '10 minutes', retention = '20 minutes') AS
  SELECT window_start, max(product) AS product FROM tumble(clicks, t, INTERVAL '10 minutes') GROUP BY 1;
CREATE MATERIALIZED VIEW hopping WITH (lateness = '10 minutes', emit = 'final') AS
  SELECT window_start, window_end, sum(product) AS total FROM hop(clicks, t, INTERVAL '10 minutes', INTERVAL '30 minutes') GROUP BY 1, 2;
CREATE MATERIALIZED VIEW local_hours WITH (lateness = '10 minutes', emit = 'final') AS
  SELECT date_trunc('hour', t AT TIME ZONE 'Asia/Kolkata') AS since, count(*) AS n FROM clicks GROUP BY 1;
CREATE MATERIALIZED VIEW sessions WITH (lateness = '10 minutes') AS
  SELECT who, window_start, window_end, count(*) AS n FROM session(clicks, t, INTERVAL '6 minutes', who) GROUP BY 1, 2, 3;
CREATE MATERIALIZED VIEW sessions_final WITH (lateness = '10 minutes', emit = 'final') AS
  SELECT who, window_start, window_end, count(*) AS n FROM session(clicks, t, INTERVAL '6 minutes', who) GROUP BY 1, 2, 3;
CREATE MATERIALIZED VIEW windows_of_windows WITH (lateness = '10 minutes') AS
  SELECT date_trunc('hour', since) AS since, sum(n) AS n FROM tumbling GROUP BY 1;
CREATE MATERIALIZED VIEW window_top WITH (lateness = '10 minutes', emit = 'final') AS
  SELECT window_start, id
  FROM (SELECT *, row_number() OVER (PARTITION BY window_start ORDER BY product DESC, id) AS place FROM tumble(clicks, t, INTERVAL '10 minutes')) AS ranked
  WHERE place <= 2;
CREATE MATERIALIZED VIEW pruned WITH (lateness = '10 minutes') AS
  SELECT id, t, lag(id) OVER w AS previous, sum(product) OVER w AS total FROM clicks WINDOW w AS (PARTITION BY who ORDER BY t);
CREATE MATERIALIZED VIEW interval_join WITH (lateness = '10 minutes', idle_timeout = '1 hour') AS
  SELECT c.id, b.id AS buy FROM clicks c LEFT JOIN buys b ON b.who = c.who AND b.t BETWEEN c.t AND c.t + INTERVAL '8 minutes';
CREATE MATERIALIZED VIEW window_join WITH (lateness = '10 minutes', idle_timeout = '1 hour') AS
  SELECT c.id, b.id AS buy FROM clicks c JOIN buys b ON b.who = c.who AND date_trunc('hour', b.t) = date_trunc('hour', c.t) WHERE c.product < 4;
CREATE MATERIALIZED VIEW as_of WITH (lateness = '10 minutes', idle_timeout = '1 hour') AS
  SELECT b.id, b.t, r.rate FROM buys b ASOF JOIN rates r MATCH_CONDITION (b.t >= r.t) ON b.who = r.who;

-- The clock.

CREATE MATERIALIZED VIEW valid AS SELECT id FROM latest(coupons) WHERE due > now();
CREATE MATERIALIZED VIEW validity AS SELECT id, CASE WHEN due < now() THEN 'expired' ELSE 'valid' END AS state FROM latest(coupons);
CREATE MATERIALIZED VIEW overdue AS SELECT id FROM latest(coupons) WHERE extract(epoch FROM now() - due) > 0;

-- Other operators, and the life of a view.

CREATE MATERIALIZED VIEW tagged AS SELECT tag, count(*) AS n FROM latest(products), unnest(tags) AS tag GROUP BY tag;
CREATE MATERIALIZED VIEW by_name WITH (key = 'name') AS SELECT name, gross(price) AS price FROM latest(products);
CREATE MATERIALIZED VIEW shouted AS SELECT id, shout(name) AS name FROM latest(products) WHERE shout(category) <> 'TOYS';
CREATE MATERIALIZED VIEW failing AS SELECT id, 100 / stock AS share FROM latest(products);
CREATE MATERIALIZED VIEW skipping WITH (on_error = 'dead-letter') AS SELECT region, sum(code::int) AS total FROM sales GROUP BY region;
CREATE MATERIALIZED VIEW paused AS SELECT category, sum(stock) AS stock FROM latest(products) GROUP BY category;
CREATE MATERIALIZED VIEW renamed AS SELECT region, min(total) AS a, max(total) AS b FROM sales GROUP BY region;
CREATE OR REPLACE MATERIALIZED VIEW renamed AS SELECT region, min(total) AS low, max(total) AS high FROM sales GROUP BY region;
CREATE MATERIALIZED VIEW replaced AS SELECT product, count(*) AS n FROM sales GROUP BY product;
CREATE OR REPLACE MATERIALIZED VIEW replaced AS SELECT product, count(*) AS n, sum(units) AS units FROM sales WHERE paid GROUP BY product;
CREATE MATERIALIZED VIEW over_view AS SELECT n, count(*) AS products FROM replaced GROUP BY n;
CREATE MATERIALIZED VIEW inlined AS SELECT r.region, r.high, s.units FROM renamed r JOIN sums s ON s.region = r.region;
CREATE VIEW plain AS SELECT id, total / units AS each FROM sales WHERE paid;
CREATE MATERIALIZED VIEW over_plain AS SELECT id, each FROM plain WHERE each > 10;
CREATE VIEW plain_report AS SELECT country, amount / n AS mean FROM revenue;

-- Streams.

CREATE STREAM large AS SELECT id, region, gross(total) AS total, shout(region) AS loud FROM sales WHERE units > 3;
CREATE STREAM merged AS SELECT id, who FROM clicks WHERE product = 2 UNION ALL SELECT id, who FROM buys PARTITION BY who;
CREATE STREAM enriched AS SELECT s.id, p.price FROM sales s LEFT JOIN latest(products) p ON p.id = s.product;
CREATE STREAM attributed WITH (lateness = '10 minutes', idle_timeout = '1 hour') AS
  SELECT c.id, b.id AS buy FROM clicks c JOIN buys b ON b.who = c.who AND b.t BETWEEN c.t AND c.t + INTERVAL '8 minutes';
CREATE STREAM converted WITH (lateness = '10 minutes', idle_timeout = '1 hour') AS
  SELECT b.id, b.t, r.rate FROM buys b ASOF JOIN rates r MATCH_CONDITION (b.t >= r.t) ON b.who = r.who;
CREATE STREAM first_clicks WITH (lateness = '10 minutes') AS
  SELECT id, t FROM (SELECT *, row_number() OVER (PARTITION BY who, product ORDER BY t) AS place FROM clicks) AS ranked WHERE place = 1;
