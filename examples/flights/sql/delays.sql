CREATE STREAM long_delays AS SELECT carrier, flight, route, dep_delay, time_hour FROM flights WHERE dep_delay > 120;
CREATE MATERIALIZED VIEW late_airlines AS SELECT a.name, count(*) AS long_delays, max(d.dep_delay) AS longest
  FROM long_delays d JOIN latest(airlines) a ON a._key = d.carrier GROUP BY a.name;
