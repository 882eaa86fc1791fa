-- The corpus of the golden layouts. A line "-- == FILE…" names files whose statements run in one
-- catalog, and is followed by the inputs that those files create without SQL.
-- The guides and the files of tests/sql belong to the corpus without such a line.

-- == tests/e2e/tests/upgrade/rich/tables.sql tests/e2e/tests/upgrade/rich/views.sql
CREATE TABLE "shop.public.customers" (id bigint PRIMARY KEY, name text, country text);
CREATE TABLE "shop.public.orders" (id bigint PRIMARY KEY, customer bigint, amount numeric(10, 2));
CREATE TABLE "depot.depot.stores" (id bigint PRIMARY KEY, country varchar(20), staff int);

-- == crates/processing/dataflow/src/tests/tpch.txt

-- == bench/nexmark.txt crates/processing/dataflow/src/tests/nexmark.txt

-- == crates/processing/dataflow/src/tests/event_time.txt
CREATE TABLE a (k bigint, n bigint);
CREATE TABLE b (k bigint, n bigint);

-- == docs/guides/databases.md
CREATE TABLE "shop.public.customers" (id bigint PRIMARY KEY, country text);
CREATE TABLE "shop.public.orders" (id bigint PRIMARY KEY, customer_id bigint, amount numeric(10, 2));

-- == docs/guides/scale.md
CREATE TABLE "shop.public.customers" (id bigint PRIMARY KEY, country text);
CREATE TABLE "shop.public.orders" (id bigint PRIMARY KEY, customer_id bigint, amount numeric(10, 2));

-- == docs/guides/mongodb.md
CREATE TABLE "shop.shop.orders" (id text PRIMARY KEY, document jsonb);

-- == docs/guides/dead-letters.md
CREATE TABLE orders (_value jsonb);

-- == docs/guides/streams.md
CREATE TABLE customers (city text);

-- == docs/guides/teams.md
CREATE TABLE shop.large (id bigint);

-- == crates/processing/sql/tests/layouts/more.sql
