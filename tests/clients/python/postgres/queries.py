"""Generates tables and queries from seeds. Each query has one right answer in PostgreSQL: it has no
floats, divisions or collations, and a limit or an order-dependent window sorts by all columns."""
import random
import re

INT, TEXT, BOOL, JSON, INSTANT, WALL, DATE = "bigint", "text", "boolean", "jsonb", "timestamptz", "timestamp", "date"
ZONES = ["UTC", "America/New_York", "Europe/Oslo", "Asia/Kolkata"]
DOCUMENTS = [
    '{"ok": true, "n": 1, "s": "a"}', '{"s":"a","n":1.0,"ok":true}', '{"ok": "true", "n": 10, "s": "1"}',
    '{"ok": false, "n": 2.5, "s": null, "o": {"n": 1, "s": "b"}}', '{"n": -2, "o": {"s": "b", "n": 1}, "l": [1, 2]}',
    '{"ok": null, "n": 9, "l": [2], "s": "b"}', '{"l": [1, "a", null], "o": {}}', "{}",
]
JSON_VALUES = ["true", "false", "null", "1", "1.00", "2.5", "1e1", '"a"', '"1"', '"true"', "[1,2]", "{}", '{"s":"b","n":1}']
# Around the changes of the clocks in New York and Oslo.
TIMES = ["2024-03-10 00:30", "2024-03-10 02:30", "2024-03-09 23:45", "2024-03-31 01:30", "2024-10-27 00:30",
         "2024-11-03 01:30", "2024-11-03 05:30", "2024-11-03 06:15", "2024-12-31 23:00"]
VALUES = {
    INT: ["0", "1", "2", "3", "-1", "5"], BOOL: ["true", "false"],
    TEXT: ["'a'", "'b'", "''", "'1'", "'7'", "'12'", "'n/a'"],
    JSON: [f"'{document}'" for document in DOCUMENTS],
    INSTANT: [f"'{time}:00+00'" for time in TIMES], WALL: [f"'{time}'" for time in TIMES],
    DATE: [f"'{time[:10]}'" for time in TIMES],
}
NARROW = [("id", INT), ("x", INT), ("s", TEXT)]
# Name: number of rows, partitions, columns. The column `id` is unique and not null.
TABLES = {
    "a": (7, 1, NARROW + [("y", INT), ("b", BOOL)]), "b": (6, 2, NARROW + [("y", INT)]), "keyed": (4, 1, NARROW),
    "docs": (9, 1, [("id", INT), ("x", INT), ("v", JSON)]), "nothing": (0, 1, NARROW),
    "times": (8, 1, [("id", INT), ("at", INSTANT), ("wall", WALL), ("day", DATE)]),
    "rooms": (3, 2, NARROW), "stays": (14, 1, NARROW + [("y", INT)]), "guests": (9, 3, NARROW + [("y", INT)]),
}
# Tables with a primary key, which have an index.
KEYED = ["keyed", "rooms", "stays", "guests"]
COMPARISONS = ["=", "=", "<>", "<", "<=", ">", ">=", "IS DISTINCT FROM", "IS NOT DISTINCT FROM"]


def tables(seed):
    """Yields each table's name, definition, partitions and rows."""
    rng = random.Random(seed)
    for name, (count, partitions, columns) in TABLES.items():
        key = "PRIMARY KEY" if name in KEYED else "NOT NULL"
        definition = ", ".join([f"id bigint {key}"] + [f"{column} {kind}" for column, kind in columns[1:]])
        cells = lambda: ["NULL" if rng.random() < 0.2 else rng.choice(VALUES[kind]) for _, kind in columns[1:]]
        rows = [f"({', '.join([str(n)] + cells())})" for n in rng.sample(range(count), count)]
        yield name, definition, partitions, rows


def by_peers(window):
    """Returns a similar window function that has one result for equal rows."""
    for by_position, instead in [(r"^(row_number|ntile)\(\d*", "rank("), (r"^(lag|lead)", "first_value"), (r" ROWS BETWEEN [^)]*", "")]:
        window = re.sub(by_position, instead, window)
    return window


class Generator:
    """A scope is a list of columns with their types. A relation is a text with such a list."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.aliases = 0
        self.theme = self.pick(["a", "b"], ["a", "b", "keyed", "nothing", "a", "b"], ["docs", "docs", "a"], ["times", "times", "b"])
        self.zone = self.pick(*ZONES) if "times" in self.theme else "UTC"

    def pick(self, *choices):
        choice = self.rng.choice(choices)
        return choice() if callable(choice) else choice

    def chance(self, share):
        return self.rng.random() < share

    def alias(self):
        self.aliases += 1
        return f"t{self.aliases}"

    def kind(self, scope):
        kinds = [kind for _, kind in scope]
        return self.pick(*kinds, *[JSON] * 2 * (JSON in kinds), INT)

    def literal(self, kind):
        if self.chance(0.04):
            return f"NULL::{kind}"
        value = f"'{self.pick(*JSON_VALUES)}'" if kind == JSON else self.pick(*VALUES[kind])
        return f"({value})" if kind in (INT, BOOL) else f"{value}::{kind}"

    def column(self, scope, kind):
        names = [name for name, other in scope if other == kind]
        return self.pick(*names) if names else self.literal(kind)

    def value(self, scope, kind, depth=1):
        if depth <= 0 or self.chance(0.35):
            return self.column(scope, kind)
        of = lambda kind: self.value(scope, kind, depth - 1)
        kinds = {kind for _, kind in scope}
        time = lambda: of(self.pick(INSTANT, WALL))
        step = lambda: f"{self.pick('+', '-')} INTERVAL '{self.pick('1 day', '24 hours', '1 month', '90 minutes')}'"
        unit = lambda: self.pick("hour", "day", "week", "month")
        member = lambda: self.pick("'ok'", "'n'", "'n'", "'s'", "'o'", "'l'")
        forms = [lambda: self.pick(
            lambda: f"coalesce({of(kind)}, {self.literal(kind)})", lambda: f"nullif({of(kind)}, {self.literal(kind)})",
            lambda: f"CASE WHEN {self.condition(scope, 0)} THEN {of(kind)} ELSE {of(kind)} END",
            lambda: f"CASE {of(other := self.kind(scope))} WHEN {self.literal(other)} THEN {of(kind)} END")]
        forms += {
            INT: [lambda: f"({of(INT)} {self.pick('+', '-', '*')} {self.pick(lambda: of(INT), lambda: self.literal(INT))})",
                  lambda: self.pick(f"abs({of(INT)})", f"(- {of(INT)})", f"({of(INT)} % 2)", f"greatest({of(INT)}, {of(INT)})")]
            + [lambda: f"CASE WHEN {(s := self.column(scope, TEXT))} ~ '^[0-9]+$' THEN {s}::bigint END"] * (TEXT in kinds)
            + [lambda: f"CASE WHEN jsonb_typeof({(n := self.column(scope, JSON))}->'n') = 'number' THEN ({n}->'n')::bigint END"] * (JSON in kinds)
            + [lambda: f"extract({self.pick('hour', 'day', 'dow', 'year', 'epoch')} FROM {time()})::bigint"] * 2 * (INSTANT in kinds),
            TEXT: [lambda: f"({of(TEXT)} || {of(TEXT)})", lambda: f"{of(INT)}::text"]
            + [lambda: f"({of(JSON)}->>{self.pick(repr('s'), repr('ok'))})", lambda: f"jsonb_typeof({of(JSON)})"] * (JSON in kinds),
            BOOL: [lambda: f"({self.condition(scope, depth - 1)})"],
            JSON: [lambda: f"({of(JSON)}->{member()})"] * 4
            + [lambda: f"({of(JSON)}#>'{self.pick('{o,n}', '{l,0}', '{l,-1}')}')", lambda: f"to_jsonb({of(INT)})"],
            INSTANT: [lambda: f"({of(INSTANT)} {step()})", lambda: f"date_trunc('{unit()}', {of(INSTANT)})",
                      lambda: f"{of(self.pick(WALL, DATE))}::timestamptz", lambda: f"({of(WALL)} AT TIME ZONE '{self.pick(*ZONES)}')"],
            WALL: [lambda: f"({of(self.pick(WALL, DATE))} {step()})", lambda: f"date_trunc('{unit()}', {of(WALL)})",
                   lambda: f"{of(self.pick(INSTANT, DATE))}::timestamp", lambda: f"({of(INSTANT)} AT TIME ZONE '{self.pick(*ZONES)}')"],
            DATE: [lambda: f"{time()}::date", lambda: f"{time()}::date", lambda: f"({of(DATE)} + 1)"],
        }[kind]
        return self.pick(*forms)

    def comparable(self, kind):
        return self.pick(INSTANT, WALL, DATE) if kind in (INSTANT, WALL, DATE) and self.chance(0.3) else kind

    def condition(self, scope, depth=1):
        if depth > 0 and self.chance(0.4):
            left, right = self.condition(scope, depth - 1), self.condition(scope, depth - 1)
            return self.pick(f"({left} AND {right})", f"({left} OR {right})", f"NOT ({left})", f"({left}) IS NOT TRUE")
        kind = self.kind(scope)
        left = self.value(scope, kind, depth)
        # PostgreSQL gives a literal without a cast the type of the other side.
        constant = lambda: self.literal(kind).removesuffix(f"::{kind}") if self.chance(0.6) else self.literal(self.comparable(kind))
        no = self.pick("", "NOT ")
        return self.pick(
            *[lambda: f"{left} {self.pick(*COMPARISONS)} {constant()}"] * 3,
            *[lambda: f"{left} {self.pick(*COMPARISONS)} {self.value(scope, self.comparable(kind), depth)}"] * 2,
            f"{left} IS {no}NULL", lambda: f"{left} {no}BETWEEN {constant()} AND {constant()}",
            lambda: f"{left} {no}IN ({', '.join(self.literal(kind) for _ in range(self.pick(1, 2, 5)))})")

    def link(self, left, right, operators=("=",)):
        """Returns a comparison of two scopes."""
        shared = [kind for _, kind in left if kind in [other for _, other in right]]
        kind = self.pick(*shared) if shared else INT
        depth = int(kind == JSON or self.chance(0.2))
        return f"{self.value(left, kind, depth)} {self.pick(*operators)} {self.value(right, self.comparable(kind), depth)}"

    def subquery(self, outer, output, operators=("=", "=", "=", "<", "<>"), correlated=0.5, rest=""):
        source, scope = self.source(0) if self.chance(0.2) else self.derived(*self.query(0)) if self.chance(0.1) else self.table()
        conditions = [self.link(scope, outer, operators)] * self.chance(correlated) + [self.condition(scope, 0)] * self.chance(0.4)
        conditions += [self.test(scope + outer * self.chance(0.5))] if self.chance(0.1) else []
        return f"(SELECT {output(scope)} FROM {source}{' WHERE ' * bool(conditions)}{' AND '.join(conditions)}{rest})"

    def dependent(self, outer, kind):
        """Returns a query with the column c0 that uses the outer query below other operators."""
        part = lambda output, rest="": self.subquery(outer, lambda scope: f"{output(scope)} AS c0", correlated=0.9, rest=rest)[1:-1]
        plain = lambda rest="": part(lambda scope: self.value(scope + outer * self.chance(0.3), kind), rest)

        def joined():
            (left, first), (right, second) = self.pick(self.table, lambda: self.derived(plain(), [kind])), self.derived(plain(), [kind])
            return (f"SELECT {self.column(first + second, kind)} AS c0 FROM {left} {self.pick('', 'LEFT ', 'RIGHT ')}JOIN {right} "
                    f"ON {self.link(first + outer, second, ('=', '=', '<'))}")

        return self.pick(
            plain, joined, lambda: self.limited(plain(), [kind]), lambda: plain().replace("SELECT", "SELECT DISTINCT", 1),
            lambda: f"{plain()} {self.pick('UNION', 'UNION ALL', 'INTERSECT', 'EXCEPT')} {plain()}",
            lambda: plain(" GROUP BY 1 HAVING count(*) < 2"),
            *[lambda: part(self.aggregate, self.pick("", " HAVING count(*) <> 1")),
              lambda: part(lambda scope: f"rank() OVER (ORDER BY {self.column(scope, INT)})::bigint")] * (kind == INT))

    def first(self, outer, kind):
        """Returns a scalar subquery without an aggregate."""
        source, scope = self.table()
        return self.pick(
            lambda: f"(SELECT {self.value(scope, kind)} FROM {source} WHERE {scope[0][0]} = {self.value(outer, INT)})",
            lambda: f"(SELECT c0 FROM ({self.dependent(outer, kind)}) {self.alias()} ORDER BY c0{self.direction()} LIMIT 1)")

    def array(self, outer):
        return f"array_to_string(ARRAY({self.limited(f'SELECT c0 FROM ({self.dependent(outer, INT)}) {self.alias()}', [INT])}), ',', '-')"

    def scalar(self, outer):
        total = lambda scope: self.pick("{}", "{}", "coalesce({}, 7)", "{} + 1", "CASE WHEN {} > 1 THEN 1 ELSE 0 END").format(self.aggregate(scope))
        return self.first(outer, INT) if self.chance(0.3) else self.subquery(outer, total, correlated=0.7)

    def test(self, scope):
        """Returns a condition with a subquery."""
        kind = self.kind(scope)
        left = self.literal(kind) if self.chance(0.2) else self.value(scope, kind)
        rows = lambda: (f"({self.dependent(scope, kind)})" if self.chance(0.3)
                        else self.subquery(scope, lambda inner: self.value(inner, self.comparable(kind))))
        test = self.pick(
            lambda: f"{left} IN {rows()}", lambda: f"{left} NOT IN {rows()}", lambda: f"{left} NOT IN {rows()}",
            lambda: f"{left} {self.pick('=', '<>', '<', '>=')} {self.pick('ANY', 'ALL')} {rows()}",
            lambda: f"{self.pick('', 'NOT ')}EXISTS {self.subquery(scope, lambda _: '1', correlated=0.9)}",
            lambda: f"{self.pick('', 'NOT ')}EXISTS {rows()}",
            lambda: f"{self.value(scope, INT, 0)} {self.pick(*COMPARISONS)} {self.scalar(scope)}")
        return self.pick(test, test, test, test, f"NOT ({test})", f"({test}) IS NULL", lambda: f"({test} OR {self.condition(scope, 0)})",
                         lambda: f"{test} AND {self.condition(scope, 0)}")

    def aggregate(self, scope):
        number, anything = self.value(scope, INT), self.value(scope, self.kind(scope))
        call = self.pick("count(*)", f"count({anything})", f"count(DISTINCT {anything})", f"sum({number})", f"min({number})", f"max({number})")
        call += f" FILTER (WHERE {self.condition(scope, 0)})" * self.chance(0.15)
        return call + "::bigint" * call.startswith("sum")

    def direction(self):
        return self.pick("", "", " DESC") + self.pick("", "", "", " NULLS FIRST", " NULLS LAST")

    def window(self, scope):
        keys = [self.value(scope, self.kind(scope))] if self.chance(0.7) else []
        partition = f"PARTITION BY {self.column(scope, self.kind(scope))} " * self.chance(0.5)
        over = lambda keys, frame="": f"OVER ({partition}{'ORDER BY ' * bool(keys)}{', '.join(key + self.direction() for key in keys)}{frame})"
        total = [name for name, _ in self.rng.sample(scope, len(scope))]
        keys = [key for key in keys if any(name in key for name in total)]
        bounds = self.pick("1 PRECEDING AND CURRENT ROW", "CURRENT ROW AND 2 FOLLOWING", "2 PRECEDING AND 1 PRECEDING",
                           "UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING", "1 FOLLOWING AND UNBOUNDED FOLLOWING")
        kind, number = self.kind(scope), self.column(scope, INT)
        fold = self.pick("count(*)", f"count({number})", f"sum({number})", f"min({number})", f"max({number})")
        return self.pick(
            lambda: (f"{self.pick('rank()', 'dense_rank()', fold)} {over(keys)}::bigint", INT),
            lambda: (f"{self.pick('row_number()', 'ntile(3)')} {over(total)}::bigint", INT),
            lambda: (f"{fold} {over(total, ' ROWS BETWEEN ' + bounds)}::bigint", INT),
            lambda: (f"{fold} {over([number], self.pick(' RANGE', ' GROUPS') + ' BETWEEN ' + bounds)}::bigint", INT),
            lambda: (f"{self.pick('lag', 'lead', 'first_value', 'last_value')}({self.column(scope, kind)}) {over(total)}", kind))

    def table(self):
        name, alias = self.pick(*self.theme), self.alias()
        return f"{name} {alias}", [(f"{alias}.{column}", kind) for column, kind in TABLES[name][2]]

    def guarded(self):
        """Returns rows whose expression fails without their filter."""
        name = self.pick("a", "b", "keyed")
        value, guard = self.pick(("s::bigint", "s ~ '^[0-9]+$'"), ("s::int", "s IN ('1', '7', '12')"), ("7 % x", "x <> 0"),
                                 ("s::bigint + 1", "s <> '' AND s < 'a'"))
        return f"SELECT id AS c0, {value} AS c1 FROM {name} WHERE {guard}", [INT, INT]

    def derived(self, query, kinds):
        alias = self.alias()
        return f"({query}) {alias}", [(f"{alias}.c{n}", kind) for n, kind in enumerate(kinds)]

    def picked(self):
        """Returns rows that are chosen in an order that the result does not show."""
        source, scope = self.table()
        key = self.column(scope, self.kind(scope))
        order = f"ORDER BY {key}{self.direction()}, {scope[0][0]}{self.direction()}"
        kind = self.kind(scope)
        columns = f"{self.column(scope, INT)} AS c0, {self.value(scope, kind)} AS c1"
        return self.pick(
            f"SELECT {columns} FROM {source} {order} {self.pick('LIMIT 3', 'OFFSET 2', 'LIMIT 3 OFFSET 1')}",
            f"SELECT DISTINCT ON ({key}) {columns} FROM {source} {order}",
            f"SELECT c0, c1 FROM (SELECT {columns}, row_number() OVER (PARTITION BY {self.column(scope, INT)} {order}) AS n "
            f"FROM {source}) {self.alias()} WHERE n {self.pick('= 1', '<= 2', '> 1')}"), [INT, kind]

    def natural(self):
        (left, first), (right, second) = self.table(), self.table()
        return f"{left} NATURAL {self.pick('', '', 'LEFT ', 'RIGHT ', 'FULL ')}JOIN {right}", first + second

    def source(self, depth):
        single = lambda: self.pick(self.table, self.table, lambda: self.derived(*self.query(depth - 1)) if depth > 0 else self.table(),
                                   lambda: self.derived(*self.pick(self.guarded, self.picked)) if self.chance(0.6) else self.table())
        if depth > 0 and self.chance(0.35):
            return self.derived(*self.query(depth - 1))
        text, scope = self.natural() if self.chance(0.06) else single()
        for _ in range(self.pick(0, 0, 0, 0, 0, 1, 1, 1, 2) if depth > 0 else self.pick(0, 0, 0, 1)):
            right, columns = single()
            kind = self.pick("JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN")
            on = self.link(scope, columns, ("=",) if kind == "FULL JOIN" else ("=", "=", "=", "<", "IS NOT DISTINCT FROM"))
            if kind in ("JOIN", "LEFT JOIN") and self.chance(0.2):
                output = self.kind(scope)
                right, columns = self.derived(self.dependent(scope, output), [output])
                right, on = f"LATERAL {right}", "true"
            scope = scope + columns
            text += f" {kind} {right} ON {on}" + f" AND {self.condition(scope, 0)}" * self.chance(0.3)
        return text, scope

    def select(self, depth, kinds=None):
        source, scope = self.source(depth)
        where = self.pick("", "", lambda: f" WHERE {self.condition(scope)}", lambda: f" WHERE {self.condition(scope)}",
                          lambda: f" WHERE {self.test(scope)}")
        shape = "plain" if kinds else self.pick("plain", "plain", "plain", "groups", "groups", "window", "scalar")
        items = [(self.value(scope, kind), kind) for kind in kinds or [self.kind(scope) for _ in range(self.pick(1, 2, 2, 3))]]
        rest = ""
        if shape == "groups":
            items = [item for item in dict(items[:self.pick(0, 1, 1, 2)]).items() if any(name in item[0] for name, _ in scope)]
            keys = ", ".join(text for text, _ in items)
            rest = f" GROUP BY {self.pick(keys, keys, keys, keys, f'ROLLUP ({keys})')}" * bool(items)
            test = lambda: self.pick("> 1", "<= 1", lambda: f"NOT IN {self.subquery([], lambda inner: self.column(inner, INT), correlated=0)}")
            rest += f" HAVING {self.aggregate(scope)} {test()}" * self.chance(0.2)
            items += [(self.aggregate(scope), INT) for _ in range(self.pick(1, 1, 2))]
            if self.chance(0.1):
                number = self.column(scope, INT)
                items[-1:] = self.pick([(f"min({number})", INT), (f"max({number})", INT)], lambda: [(f"max({self.scalar(scope)})", INT)])
        elif shape == "window":
            windows = [self.window(scope) for _ in range(self.pick(1, 1, 2))]
            # A subquery can have equal rows. Two windows that tell them apart could pair their results in any way.
            if any(".c" in name for name, _ in scope) and by_peers(windows[0][0]) != windows[0][0]:
                windows[1:] = [(by_peers(text), kind) for text, kind in windows[1:]]
            items += windows
        elif shape == "scalar":
            items.append(self.pick(lambda: (self.scalar(scope), INT), lambda: (self.scalar(scope), INT), lambda: (f"({self.test(scope)})", BOOL),
                                   lambda: (self.first(scope, kind := self.kind(scope)), kind), lambda: (self.array(scope), TEXT)))
        columns = ", ".join(f"{text} AS c{n}" for n, (text, _) in enumerate(items))
        return f"SELECT {'DISTINCT ' * self.chance(0.2)}{columns} FROM {source}{where}{rest}", [kind for _, kind in items]

    def query(self, depth, ordered=0.25):
        text, kinds = self.select(depth)
        if self.chance(0.18):
            operator = self.pick("UNION", "UNION ALL", "UNION ALL", "INTERSECT", "EXCEPT")
            text = self.pick(lambda: f"{text} {operator} {self.select(0, kinds)[0]}",
                             lambda: f"({self.limited(text, kinds)}) {operator} ({self.limited(self.select(0, kinds)[0], kinds)})",
                             lambda: f"WITH s AS ({self.limited(text, kinds)}) SELECT {self.pick('', 'DISTINCT ')}* FROM "
                                     f"({' UNION ALL '.join(['SELECT * FROM s'] * 3)}) {self.alias()}")
        self.is_ordered = self.chance(ordered)
        return (self.limited(text, kinds) if self.is_ordered else text), kinds

    def limited(self, text, kinds):
        keys = ", ".join(f"c{n}{self.direction()}" for n in self.rng.sample(range(len(kinds)), len(kinds)))
        limit = self.pick("", " LIMIT 1", " LIMIT 3", " LIMIT 3", " LIMIT 5", " LIMIT 2 OFFSET 1", " OFFSET 2")
        return f"{text} ORDER BY {keys}{limit}"


class ByKey(Generator):
    """Joins tables on their primary keys. The result often has only columns of one table, so that the
    optimizer can move its sort or window below the join."""

    def __init__(self, seed):
        super().__init__(seed)
        self.theme, self.zone = KEYED, "UTC"

    def on_key(self, *scopes):
        keyed, other = self.rng.sample(scopes, 2)
        return f"{self.key(keyed)} = {self.pick(*[name for name, _ in other if name.endswith('.x')], self.column(other, INT))}"

    def key(self, scope):
        return self.pick(*[name for name, _ in scope if name.endswith(".id")])

    def query(self, depth, ordered):
        text, kinds = self.joined()
        keys = ", ".join(f"c{n}{self.direction()}" for n in range(len(kinds)))
        self.is_ordered = self.chance(0.8)
        return (self.pick(f"{text} ORDER BY {keys}", self.limited(text, kinds)) if self.is_ordered else text), kinds

    def joined(self):
        source, scope = self.table()
        outer = scope
        for _ in range(self.pick(0, 1, 1, 1, 1, 1, 2)):
            right, columns = self.table()
            join = self.pick("JOIN", "LEFT JOIN", "RIGHT JOIN", "RIGHT JOIN", "FULL JOIN")
            source += f" {join} {right} ON {self.on_key(scope, columns)}"
            source += f" AND {self.condition(scope + columns, 0)}" * self.chance(0.2)
            outer, scope = columns if join == "RIGHT JOIN" else outer, scope + columns
        inner, columns = self.table()
        exists = f"{self.pick('', 'NOT ')}EXISTS (SELECT 1 FROM {inner} WHERE {self.on_key(scope, columns)})"
        tests = [exists, f"({exists} OR {self.condition(scope, 0)})", self.condition(scope, 0),
                 f"{self.key(scope)} {self.pick('= 2', '> 1', '< 6', 'IN (0, 3, 5)')}",
                 f"{self.column(scope, INT)} {self.pick('', 'NOT ')}IN (SELECT {self.key(columns)} FROM {inner})"]
        where = f" WHERE {self.pick(*tests)}" * self.chance(0.3)
        shown = self.pick(outer, outer, outer, scope)
        items = [(self.column(shown, kind), kind) for kind in [self.kind(shown) for _ in range(self.pick(1, 2, 3))]]
        if self.chance(0.4):
            items.append(self.window(shown))
        columns = ", ".join(f"{text} AS c{n}" for n, (text, _) in enumerate(items))
        return f"SELECT {columns} FROM {source}{where}", [kind for _, kind in items]


class FewRows(Generator):
    """Reads each table by some keys. Many such queries are planned with one pass and without physical rules."""

    def table(self):
        name, alias = self.pick(*KEYED), self.alias()
        rows = self.pick("WHERE id = 2", "WHERE id IN (0, 1, 3, 5, 6)", "WHERE id IN (1, 2, 3)", "WHERE id > 0 ORDER BY id LIMIT 5 OFFSET 1")
        return f"(SELECT * FROM {name} {rows}) {alias}", [(f"{alias}.{column}", kind) for column, kind in TABLES[name][2]]


class FewRowsByKey(FewRows, ByKey):
    pass


def with_few_rows(seed):
    return FewRows(seed) if seed % 2 else FewRowsByKey(seed)


def query(seed, generator_class=Generator):
    """Returns a query, its time zone, and whether the order of its rows is defined."""
    generator = generator_class(seed)
    text, _ = generator.query(generator.pick(0, 1, 1, 1, 2), ordered=0.5)
    return text, generator.zone, generator.is_ordered
