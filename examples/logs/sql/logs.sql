-- One row for each log line. A request nests its lines in resources and scopes.
CREATE STREAM logs AS
SELECT attribute->'value'->>'stringValue' AS service,
       to_timestamp(coalesce(nullif(line->>'timeUnixNano', '0'), line->>'observedTimeUnixNano')::bigint / 1000000000) AS at,
       (line->>'severityNumber')::integer AS severity,
       line->'body'->>'stringValue' AS message
FROM otlp,
     json_array_elements(_value->'resourceLogs') AS resource,
     json_array_elements(resource->'resource'->'attributes') AS attribute,
     json_array_elements(resource->'scopeLogs') AS scope,
     json_array_elements(scope->'logRecords') AS line
WHERE attribute->>'key' = 'service.name';

-- OpenTelemetry's severities ERROR and FATAL begin at 17.
CREATE MATERIALIZED VIEW errors_per_minute AS
SELECT service, date_trunc('minute', at) AS minute, count(*) AS errors
FROM logs WHERE severity >= 17
GROUP BY 1, 2;
