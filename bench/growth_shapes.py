"""The statements of growth.py. Each is a function of a size.

They read these topics, which growth.py fills:

    t        1,000 rows: id from 1, a = id % 10, b = id % 7, x = ' v' || id
    few      the first 20 of them
    orders   5 JSON records without a schema: {"id", "customer": {"name"}, "items": [{"sku", "qty", "note"}], "tags": {}, "csv"}
    typed    5 rows: id, body text, items text[]
    lines    rows that name an order: id, line

The last three grow with the size: it is the number of the items, tags and lines of an order.
"""

from collections.abc import Callable
from dataclasses import dataclass

ALL = ("query", "view", "stream")
NO_STREAM = ("query", "view")


@dataclass(frozen=True)
class Shape:
    name: str
    size: int
    sql: Callable[[int], str]
    places: tuple[str, ...] = ALL
    # Says why the job itself grows faster than its input. Such a row never fails by its ratio.
    excuse: str = ""


def each(text: str, separator: str, count: int) -> str:
    """Repeats a text, with the numbers from 1 in the place of `#`."""
    return separator.join(text.replace("#", str(number)) for number in range(1, count + 1))


def multiplied(name: str, sql: str, places: tuple[str, ...] = ALL, excuse: str = "") -> Shape:
    return Shape(f"multiplied: {name}", 100, lambda _: sql, places, excuse)


def long(name: str, size: int, sql: str, part: str, separator: str, places: tuple[str, ...] = ALL) -> Shape:
    """Puts the repeated `part` in the place of `@`."""
    return Shape(name, size, lambda count: sql.replace("@", each(part, separator, count)), places)


def nested(name: str, first: str, level: str, places: tuple[str, ...] = ALL) -> Shape:
    """Puts each level in the place of `@` in the next."""

    def sql(depth: int) -> str:
        text = first
        for number in range(depth):
            text = level.replace("#", str(number)).replace("@", text)
        return f"SELECT id, {text} AS v FROM {'t' if places == ALL else 'few'} o"

    return Shape(f"nested: {name}", 2, sql, places)


def steps(name: str, step: str, places: tuple[str, ...] = ALL) -> Shape:
    """Returns WITH queries in which `@` is the one before."""

    def sql(count: int) -> str:
        queries = "".join(f", s{at + 1} AS ({step.replace('@', f's{at}')})" for at in range(count))
        return f"WITH s0 AS (SELECT id, a, x FROM t){queries} SELECT id, a, x FROM s{count}"

    return Shape(f"steps: {name}", 2, sql, places)


def rows_not_in(depth: int) -> str:
    query = "SELECT id, a FROM few WHERE b = 1"
    for _ in range(depth):
        query = f"SELECT id, a FROM few WHERE (id, a) NOT IN ({query})"
    return query


ITEMS = "jsonb_array_elements(_value->'items')"
ID = "_value->>'id' AS id"
SKU = "item->>'sku' AS sku"
SHAPES = [
    multiplied("elements", f"SELECT {ID}, {SKU} FROM orders, {ITEMS} item"),
    multiplied("elements in the list", f"SELECT {ID}, {ITEMS} AS item FROM orders"),
    multiplied("an object", f"SELECT _value->'customer' AS who, {SKU} FROM orders LEFT JOIN LATERAL {ITEMS} item ON true"),
    multiplied("a call", f"SELECT jsonb_array_length(_value->'items') AS n, {SKU} FROM orders, {ITEMS} item WHERE item->>'qty' <> '0'"),
    multiplied("a subquery", f"SELECT v->>'id' AS id, {SKU} FROM (SELECT _value AS v, item FROM orders, {ITEMS} item) AS s"),
    multiplied("jsonb_each", f"SELECT {ID}, tag.key AS name FROM orders, jsonb_each(_value->'tags') tag"),
    multiplied("a split text", f"SELECT {ID}, part FROM orders, regexp_split_to_table(_value->>'csv', ',') part"),
    multiplied("an array", "SELECT id, cardinality(items) AS n, length(body) AS bytes, item FROM typed, unnest(items) item"),
    multiplied("groups", f"SELECT {ID}, sum((item->>'qty')::int) AS n FROM orders, {ITEMS} item GROUP BY 1", NO_STREAM),
    multiplied("ordinality", f"SELECT {ID}, {SKU}, n FROM orders, {ITEMS} WITH ORDINALITY AS i(item, n)"),
    multiplied("LATERAL", f"SELECT {ID}, sku FROM orders, LATERAL (SELECT {SKU} FROM {ITEMS} item) AS i"),
    multiplied("a sum in a subquery", f"SELECT {ID}, (SELECT sum((item->>'qty')::int) FROM {ITEMS} item) AS n FROM orders"),
    multiplied("a join", "SELECT o._value->'customer' AS who, jsonb_array_length(o._value->'items') AS n, line"
               " FROM orders o JOIN lines l ON l.id = (o._value->'id')::bigint", NO_STREAM),
    steps("coalesce", "SELECT id, a, coalesce(nullif(trim(x), ''), 'none') AS x FROM @"),
    steps("a column twice", "SELECT id, (a + a) % 1000 AS a, x FROM @"),
    steps("a query twice", "SELECT l.id, r.a, l.x FROM @ l JOIN @ r ON l.id = r.id", NO_STREAM),
    Shape("nested: row NOT IN", 1, rows_not_in, NO_STREAM),
    long("chain: OR", 200, "SELECT id FROM t WHERE @", "id = #", " OR "),
    long("chain: OR of pairs", 200, "SELECT id FROM few WHERE @", "(id = # AND a = 1)", " OR "),
    long("chain: OR of patterns", 200, "SELECT id FROM few WHERE @", "x LIKE '%v#'", " OR "),
    long("chain: AND", 200, "SELECT id FROM t WHERE @", "id <> -#", " AND "),
    long("chain: AND of ranges", 200, "SELECT id FROM few WHERE @", "(id < #00 OR a > #)", " AND "),
    long("chain: AND above a join", 200, "SELECT l.id FROM few l JOIN few r ON l.id = r.id WHERE @", "(l.id < #00 OR l.a > #)", " AND ", NO_STREAM),
    long("chain: OR as a value", 200, "SELECT id, @ AS v FROM few", "id > #", " OR "),
    long("chain: +", 200, "SELECT id, @ AS v FROM few", "a * #", " + "),
    long("chain: + of numerics", 200, "SELECT id, @ AS v FROM few", "a * 0.#", " + "),
    long("chain: || of texts", 200, "SELECT id, length(@) AS v FROM few", "x || '#'", " || "),
    long("chain: || of arrays", 200, "SELECT id, cardinality(@) AS v FROM few", "ARRAY[a, #]", " || "),
    long("chain: CASE", 200, "SELECT id, CASE @ END AS v FROM few", "WHEN id = # THEN 'v#'", " "),
    long("chain: IN", 1000, "SELECT id FROM t WHERE id IN (@)", "#", ", "),
    long("chain: IN of rows", 200, "SELECT id FROM few WHERE (id, a) IN (@)", "(#, 1)", ", "),
    long("chain: UNION ALL", 50, "@", "SELECT # AS n, 'v#' AS v", " UNION ALL ", ("query",)),
    long("chain: UNION ALL of a topic", 20, "@", "SELECT id, # AS n FROM few", " UNION ALL ", NO_STREAM),
    long("chain: VALUES", 500, "SELECT id, v FROM few JOIN (VALUES @) AS l(n, v) ON n = id", "(#, 'v#')", ", ", NO_STREAM),
    long("wide: columns", 100, "SELECT @ FROM few", "a + # AS c#", ", "),
    long("wide: aggregates", 100, "SELECT b, @ FROM few GROUP BY b", "sum(a + #) AS c#", ", ", NO_STREAM),
    long("wide: aggregates and a window", 100, "SELECT DISTINCT rank() OVER (ORDER BY b) AS r, @ FROM few GROUP BY b",
         "sum(a + #) AS c#", ", ", ("query",)),
    long("wide: aggregates, sorted by one", 100, "SELECT b, @ FROM few GROUP BY b ORDER BY count(*)", "sum(a + #) AS c#", ", ", ("query",)),
    long("wide: aggregates in a UNION", 100, "SELECT b, @ FROM few GROUP BY b UNION ALL SELECT 0, @ FROM few", "sum(a + #) AS c#", ", ", NO_STREAM),
    long("wide: windows", 100, "SELECT id, @ FROM few", "sum(a + #) OVER (ORDER BY id) AS c#", ", ", NO_STREAM),
    nested("arithmetic", "a", "(@ * 3 + #) % 1000"),
    nested("calls", "x", "lower(upper(@))"),
    nested("casts", "a", "(@)::text::bigint"),
    nested("coalesce", "x", "coalesce(@, 'v#')"),
    nested("nullif", "x", "nullif(@, 'v#')"),
    nested("greatest", "x::char(9)", "greatest(@, 'v#')"),
    nested("CASE", "a", "CASE WHEN @ > # THEN a ELSE b END"),
    nested("CASE of a value", "a", "CASE @ WHEN # THEN a WHEN 99 THEN 0 ELSE b END"),
    nested("BETWEEN", "a > 1", "((@)::int BETWEEN b AND 1)"),
    nested("IN", "a > 1", "((@)::int IN (a, b, #))"),
    nested("IS DISTINCT FROM", "a > 1", "((@) IS DISTINCT FROM (b > #))"),
    nested("AND and OR", "a > 1", "((@ AND 100 / id > #) OR b = #)"),
    nested("rows", "a > 1", "((@, a) = (true, #))"),
    nested("ANY", "a > 1", "((@)::int = ANY (ARRAY[a, b]))"),
    nested("arrays", "a", "(ARRAY[@, b])[1]"),
    nested("JSON", "to_jsonb(a)", "(jsonb_build_object('k', @)->'k')"),
    nested("times", "to_timestamp(id)", "date_trunc('hour', @ + interval '# days')"),
    nested("subqueries", "1", "(SELECT max(id) FROM few WHERE id > @)", NO_STREAM),
    nested("EXISTS", "true", "EXISTS (SELECT 1 FROM few WHERE id > # AND @)", NO_STREAM),
]
