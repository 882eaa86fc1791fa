CREATE TABLE sales (channel text, id integer, customer_id bigint, total numeric(10, 2), PRIMARY KEY (channel, id));

-- The page of examples/live-rows shows these two views.
CREATE MATERIALIZED VIEW leaderboard WITH (live = 'public') AS
SELECT c.name AS customer, sum(s.total) AS total
FROM sales s JOIN "shop.public.customers" c ON c.id = s.customer_id
GROUP BY c.name;

CREATE MATERIALIZED VIEW my_orders WITH (key = 'customer, item, id', live = 'customer = sub') AS
SELECT lower(c.name) AS customer, s.channel AS item, s.id, s.total
FROM sales s JOIN "shop.public.customers" c ON c.id = s.customer_id;
