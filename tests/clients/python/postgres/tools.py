"""SQLAlchemy's reflection, and queries of the forms that Grafana and Metabase send."""
from datetime import datetime, timezone

import sqlalchemy
from client import Client, same

db = Client()
db.run('CREATE TABLE "web-hits" (page text, ms float8, at timestamptz, tags text[])')
db.run('CREATE VIEW slow AS SELECT page, ms::numeric(9, 2) AS ms FROM "web-hits" WHERE ms > 100')
NAMES = ["page", "ms", "at", "tags", "_partition", "_offset", "_timestamp", "_key", "_headers"]
AT = datetime(2026, 1, 1, 0, 0, 30, tzinfo=timezone.utc)

engine, metadata = sqlalchemy.create_engine("postgresql+psycopg://"), sqlalchemy.MetaData()
metadata.reflect(engine, views=True)
same(sorted(metadata.tables), ["slow", "web-hits"])
hits, slow = metadata.tables["web-hits"], metadata.tables["slow"]
same(hits.columns.keys(), NAMES)
same([str(column.type) for column in hits.columns], ["TEXT", "DOUBLE PRECISION", "TIMESTAMP", "ARRAY", "INTEGER", "BIGINT", "TIMESTAMP", "TEXT", "JSONB"])
same((str(slow.c.ms.type), hits.c.page.nullable, hits.c["_offset"].nullable), ("NUMERIC(9, 2)", True, False))
inspector = sqlalchemy.inspect(engine)
same((inspector.get_schema_names(), inspector.has_table("nope")), (["information_schema", "public", "system"], False))
assert inspector.get_view_definition("slow").endswith("WHERE ms > 100")
with engine.begin() as connection:
    connection.execute(hits.insert(), [{"page": "/a", "ms": 50, "at": AT, "tags": ["x"]}, {"page": "/b", "ms": 150.5, "at": AT, "tags": []}])
    same(connection.execute(sqlalchemy.select(slow).where(slow.c.page.in_(["/a", "/b"])).limit(5)).all(), [("/b", 150.5)])

# Grafana: health check, version, the pickers of tables and columns, and the expansion of $__timeGroup and $__timeFilter.
PATH = "string_to_array(current_setting('search_path'),',')"
IN_PATH = f"""quote_ident(table_schema) IN (SELECT CASE WHEN trim(s[i]) = '"$user"' THEN user ELSE trim(s[i]) END
    FROM generate_series(array_lower({PATH},1), array_upper({PATH},1)) as i, {PATH} s)"""
db.run("-- ping")
db.lists("SELECT current_setting('server_version_num')::int/100 as version", [1500])
db.lists("SELECT extversion FROM pg_extension WHERE extname = 'timescaledb'", [])
db.lists(f"""SELECT CASE WHEN {IN_PATH} THEN quote_ident(table_name) ELSE quote_ident(table_schema) || '.' || quote_ident(table_name) END AS "table"
    FROM information_schema.tables WHERE quote_ident(table_schema) NOT IN ('information_schema', 'pg_catalog')
    ORDER BY CASE WHEN {IN_PATH} THEN 0 ELSE 1 END, 1 LIMIT 3""", ['"web-hits"', "slow", "system.connectors"])
for table, columns in [('"web-hits"', NAMES), ("system.views", ["name", "query", "sql"])]:
    parts = f"parse_ident('{table}')"
    db.lists(f"""SELECT quote_ident(column_name) AS "column", data_type AS "type" FROM information_schema.columns
        WHERE CASE WHEN array_length({parts},1) = 2 THEN quote_ident(table_schema) = ({parts})[1] AND quote_ident(table_name) = ({parts})[2]
        ELSE quote_ident(table_name) = '{table}' AND {IN_PATH} END""", columns)
db.gives("""SELECT floor(extract(epoch from at)/60)*60 AS "time", avg(ms) FROM "web-hits"
    WHERE at BETWEEN '2026-01-01T00:00:00Z' AND '2026-01-01T06:00:00.123Z' GROUP BY 1 ORDER BY 1""", [(AT.timestamp() - 30, 100.25)])

# Metabase: session, the sync of tables, privileges and fields, and a question.
db.run("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; SET SESSION TIMEZONE TO 'UTC'")
db.lists("show timezone;", ["UTC"])
db.lists("SELECT nspname, typname FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace WHERE t.oid IN (SELECT DISTINCT enumtypid FROM pg_enum e)", [])
db.gives("""SELECT c.relname AS "name", CASE c.relkind WHEN 'r' THEN 'TABLE' WHEN 'v' THEN 'VIEW' ELSE NULL END AS "type", d.description, NULLIF(stat.n_live_tup, %s)
    FROM "pg_catalog"."pg_class" AS c INNER JOIN "pg_catalog"."pg_namespace" AS n ON c.relnamespace = n.oid
    LEFT JOIN "pg_catalog"."pg_description" AS d ON c.oid = d.objoid AND d.objsubid = 0 AND d.classoid = 'pg_class'::regclass
    LEFT JOIN "pg_stat_user_tables" AS stat ON n.nspname = stat.schemaname AND c.relname = stat.relname
    WHERE n.nspname !~ '^pg_' AND n.nspname IN (%s) ORDER BY "type", "name" """, [("web-hits", "TABLE", None, None), ("slow", "VIEW", None, None)], 0, "public")
QUOTED = """current_user, '"' || t.schemaname || '"."' || t.objectname || '"'"""
db.gives(f"""WITH privileges AS (SELECT NULL AS role, t.objectname AS table, pg_catalog.has_any_column_privilege({QUOTED}, 'select') AS select,
        pg_catalog.has_table_privilege({QUOTED}, 'insert') AS insert
    FROM (SELECT schemaname, tablename AS objectname FROM pg_catalog.pg_tables UNION SELECT schemaname, viewname FROM pg_catalog.pg_views
        UNION SELECT schemaname, matviewname FROM pg_catalog.pg_matviews) t
    WHERE t.schemaname = 'public' AND pg_catalog.has_schema_privilege(current_user, t.schemaname, 'usage'))
    SELECT t.* FROM privileges t ORDER BY 2""", [(None, "slow", True, False), (None, "web-hits", True, True)])
db.gives("""SELECT c.column_name AS "name", FORMAT('%s', c.udt_name) AS "database-type", c.ordinal_position - 1 AS "position", pk.column_name IS NOT NULL AS "pk?",
        COL_DESCRIPTION(CAST(CAST(FORMAT('%I.%I', CAST(c.table_schema AS TEXT), CAST(c.table_name AS TEXT)) AS REGCLASS) AS OID), c.ordinal_position) AS "comment",
        column_default IS NULL AND is_nullable = 'NO' AND is_identity = 'NO' AS "required"
    FROM information_schema.columns AS c LEFT JOIN (SELECT tc.table_name, kc.column_name FROM information_schema.table_constraints AS tc
        INNER JOIN information_schema.key_column_usage AS kc ON tc.constraint_name = kc.constraint_name WHERE tc.constraint_type = 'PRIMARY KEY') AS pk
    ON c.table_name = pk.table_name AND c.column_name = pk.column_name WHERE c.table_name IN ('slow') ORDER BY "position" """,
         [("page", "text", 0, False, None, False), ("ms", "numeric", 1, False, None, False)])
DAY = """DATE_TRUNC('day', "public"."web-hits"."at")"""
db.gives(f"""-- Metabase
    SELECT {DAY} AS "at", COUNT(*) AS "count" FROM "public"."web-hits" WHERE "public"."web-hits"."at" >= %s GROUP BY {DAY} ORDER BY {DAY} ASC""",
         [(AT.replace(second=0), 2)], AT)
