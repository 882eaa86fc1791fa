-- Nexmark-like queries over the topics that Nexmark.java fills, in Flink's dialect. Sections start with "--- name"; Run.java runs the section
-- `tables`, then one query whose result goes into `sink`. ${FROM} and ${TO} are the connector options of the sources and the sink.

--- tables of all queries
CREATE TABLE bid (
  auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, url STRING, `dateTime` BIGINT, extra STRING,
  ts AS TO_TIMESTAMP_LTZ(`dateTime`, 3), WATERMARK FOR ts AS ts - INTERVAL '4' SECOND
) WITH (${FROM}, 'topic' = 'bid', 'properties.client.id.prefix' = 'bid');
CREATE TABLE auction (
  id BIGINT, itemName STRING, description STRING, initialBid BIGINT, reserve BIGINT, expires BIGINT, seller BIGINT, category BIGINT,
  `dateTime` BIGINT, extra STRING,
  ts AS TO_TIMESTAMP_LTZ(`dateTime`, 3), WATERMARK FOR ts AS ts - INTERVAL '4' SECOND
) WITH (${FROM}, 'topic' = 'auction', 'properties.client.id.prefix' = 'auction');
CREATE TABLE person (
  id BIGINT, name STRING, emailAddress STRING, creditCard STRING, city STRING, state STRING, `dateTime` BIGINT, extra STRING,
  ts AS TO_TIMESTAMP_LTZ(`dateTime`, 3), WATERMARK FOR ts AS ts - INTERVAL '4' SECOND
) WITH (${FROM}, 'topic' = 'person', 'properties.client.id.prefix' = 'person');
CREATE TABLE side (id BIGINT, label STRING) WITH (${FROM}, 'topic' = 'side', 'properties.client.id.prefix' = 'side');

--- q0 pass through
CREATE TABLE sink WITH (${TO}) AS SELECT auction, bidder, price, `dateTime`, extra FROM bid;

--- q1 currency conversion
CREATE TABLE sink WITH (${TO}) AS SELECT auction, bidder, 0.908 * price AS price, `dateTime`, extra FROM bid;

--- q2 filter
CREATE TABLE sink WITH (${TO}) AS SELECT auction, price FROM bid WHERE MOD(auction, 123) = 0;

--- q3 sellers in three states
CREATE TABLE sink WITH (${TO}) AS
  SELECT p.name, p.city, p.state, a.id FROM auction a JOIN person p ON a.seller = p.id WHERE a.category = 10 AND p.state IN ('or', 'id', 'ca');

--- q5 the auctions with the most bids in the last 10 seconds, every 2 seconds
CREATE TEMPORARY VIEW counted AS
  SELECT auction, COUNT(*) AS num, window_start, window_end
  FROM TABLE(HOP(TABLE bid, DESCRIPTOR(ts), INTERVAL '2' SECOND, INTERVAL '10' SECOND))
  GROUP BY auction, window_start, window_end;
CREATE TABLE sink WITH (${TO}) AS
  SELECT c.auction, c.num
  FROM counted AS c
  JOIN (SELECT MAX(num) AS most, window_start, window_end FROM counted GROUP BY window_start, window_end) AS m
  ON c.window_start = m.window_start AND c.window_end = m.window_end AND c.num = m.most;

--- q7 the highest bids of each 10 seconds
CREATE TABLE sink WITH (${TO}) AS
  SELECT b.auction, b.bidder, b.price, b.`dateTime`
  FROM (SELECT * FROM TABLE(TUMBLE(TABLE bid, DESCRIPTOR(ts), INTERVAL '10' SECOND))) AS b
  JOIN (
    SELECT MAX(price) AS highest, window_start, window_end
    FROM TABLE(TUMBLE(TABLE bid, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY window_start, window_end
  ) AS m
  ON b.window_start = m.window_start AND b.window_end = m.window_end AND b.price = m.highest;

--- q8 persons who opened an auction in the 10 seconds in which they joined
CREATE TABLE sink WITH (${TO}) AS
  SELECT p.id, p.name, p.window_start
  FROM (
    SELECT id, name, window_start, window_end
    FROM TABLE(TUMBLE(TABLE person, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY id, name, window_start, window_end
  ) AS p
  JOIN (
    SELECT seller, window_start, window_end
    FROM TABLE(TUMBLE(TABLE auction, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY seller, window_start, window_end
  ) AS a
  ON p.id = a.seller AND p.window_start = a.window_start AND p.window_end = a.window_end;

--- q11 bids per session
CREATE TABLE sink WITH (${TO}) AS
  SELECT bidder, COUNT(*) AS bids, window_start, window_end
  FROM TABLE(SESSION(TABLE bid PARTITION BY bidder, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY bidder, window_start, window_end;

--- q12 bids per bidder and window
CREATE TABLE sink WITH (${TO}) AS
  SELECT bidder, COUNT(*) AS bids, window_start
  FROM TABLE(TUMBLE(TABLE bid, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY bidder, window_start, window_end;

--- q13 side input, as a regular join like that of the view
CREATE TABLE sink WITH (${TO}) AS
  SELECT b.auction, b.bidder, b.price, b.`dateTime`, s.label FROM bid b JOIN side s ON MOD(b.auction, 10000) = s.id;

--- q15 bids per day. The connector blackhole discards Flink's updates.
CREATE TABLE sink WITH ('connector' = 'blackhole') AS
  SELECT CAST(ts AS DATE) AS `day`,
  count(*) AS bids, count(*) FILTER (WHERE price < 10000) AS low_bids,
  count(*) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bids,
  count(*) FILTER (WHERE price >= 1000000) AS high_bids,
  count(DISTINCT bidder) AS bidders, count(DISTINCT bidder) FILTER (WHERE price < 10000) AS low_bidders,
  count(DISTINCT bidder) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bidders,
  count(DISTINCT bidder) FILTER (WHERE price >= 1000000) AS high_bidders,
  count(DISTINCT auction) AS auctions, count(DISTINCT auction) FILTER (WHERE price < 10000) AS low_auctions,
  count(DISTINCT auction) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_auctions,
  count(DISTINCT auction) FILTER (WHERE price >= 1000000) AS high_auctions
  FROM bid GROUP BY CAST(ts AS DATE);

--- q16 bids per channel and day
CREATE TABLE sink WITH ('connector' = 'blackhole') AS
  SELECT channel, CAST(ts AS DATE) AS `day`, MAX(`dateTime`) / 60000 AS `minute`,
  count(*) AS bids, count(*) FILTER (WHERE price < 10000) AS low_bids,
  count(*) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bids,
  count(*) FILTER (WHERE price >= 1000000) AS high_bids,
  count(DISTINCT bidder) AS bidders, count(DISTINCT bidder) FILTER (WHERE price < 10000) AS low_bidders,
  count(DISTINCT bidder) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bidders,
  count(DISTINCT bidder) FILTER (WHERE price >= 1000000) AS high_bidders,
  count(DISTINCT auction) AS auctions, count(DISTINCT auction) FILTER (WHERE price < 10000) AS low_auctions,
  count(DISTINCT auction) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_auctions,
  count(DISTINCT auction) FILTER (WHERE price >= 1000000) AS high_auctions
  FROM bid GROUP BY channel, CAST(ts AS DATE);

--- q17 prices per auction and day
CREATE TABLE sink WITH ('connector' = 'blackhole') AS
  SELECT auction, CAST(ts AS DATE) AS `day`,
  count(*) AS bids, count(*) FILTER (WHERE price < 10000) AS low_bids,
  count(*) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bids,
  count(*) FILTER (WHERE price >= 1000000) AS high_bids,
  MIN(price) AS lowest, MAX(price) AS highest, AVG(price) AS average, SUM(price) AS total
  FROM bid GROUP BY auction, CAST(ts AS DATE);

--- q4 the average winning price of each category
CREATE TABLE sink WITH ('connector' = 'blackhole') AS
  SELECT category, AVG(price) AS average FROM (
    SELECT MAX(b.price) AS price, a.category FROM auction a, bid b
    WHERE a.id = b.auction AND b.`dateTime` BETWEEN a.`dateTime` AND a.expires GROUP BY a.id, a.category
  ) GROUP BY category;

--- q9 the winning bid of each auction
CREATE TABLE sink WITH ('connector' = 'blackhole') AS
  SELECT id, itemName, `dateTime`, expires, seller, category, extra, auction, bidder, price, bid_time, bid_extra FROM (
    SELECT a.id, a.itemName, a.`dateTime`, a.expires, a.seller, a.category, a.extra,
    b.auction, b.bidder, b.price, b.`dateTime` AS bid_time, b.extra AS bid_extra,
    ROW_NUMBER() OVER (PARTITION BY a.id ORDER BY b.price DESC, b.`dateTime`) AS n
    FROM auction a, bid b WHERE a.id = b.auction AND b.`dateTime` BETWEEN a.`dateTime` AND a.expires
  ) WHERE n <= 1;

--- q18 the last bid of each bidder in each auction
CREATE TABLE sink WITH ('connector' = 'blackhole') AS
  SELECT auction, bidder, price, channel, url, `dateTime`, extra FROM (
    SELECT *, ROW_NUMBER() OVER (PARTITION BY bidder, auction ORDER BY ts DESC) AS n FROM bid
  ) WHERE n <= 1;

--- q20 the bids of one category with their auctions
CREATE TABLE sink WITH (${TO}) AS
  SELECT auction, bidder, price, channel, url, b.`dateTime`, b.extra, itemName, description, initialBid, reserve,
  a.`dateTime` AS auction_time, expires, seller, category, a.extra AS auction_extra
  FROM bid b JOIN auction a ON b.auction = a.id WHERE a.category = 10;
