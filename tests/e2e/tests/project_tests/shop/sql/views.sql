CREATE MATERIALIZED VIEW hourly WITH (lateness = '1 minute', emit = 'final', follow_clock = true) AS
SELECT date_bin(INTERVAL '1 hour', _timestamp) AS hour, sum(amount) AS amount
FROM orders GROUP BY hour;

CREATE MATERIALIZED VIEW recent AS
SELECT count(*) AS refunds FROM refunds WHERE _timestamp > now() - INTERVAL '30 minutes';
