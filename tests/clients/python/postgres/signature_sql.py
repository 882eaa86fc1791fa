"""The statements of signatures.py.

A *signature* is a row of SHOW FUNCTIONS. A *call* is a signature with real types for its pseudo-types, and
with sample values. An *input* is one question to a call: its constant arguments, and the id of the rows
that hold the other arguments. A *form* is one way to write a list of inputs as a statement.
"""
import itertools
import re
from typing import NamedTuple

from signature_samples import SAMPLES, argument_samples, combinations, groups

PSEUDO_TYPES = {"any", "anyelement", "anynonarray", "anycompatible"}
PSEUDO_ARRAYS = {"anyarray", "anycompatiblearray"}
ARRAY_ELEMENTS = ["integer", "numeric", "text"]
ELEMENTS = [*ARRAY_ELEMENTS, "double precision", "boolean", "timestamp with time zone", "interval", "jsonb"]
FIXED_SCALE = "numeric(24,4)"
WITHOUT_PARENTHESES = {
    "current_date", "current_time", "current_timestamp", "localtime", "localtimestamp", "current_user", "session_user",
    "current_role", "current_catalog", "user",
}
WITHOUT_MAX = {"boolean", "bytea", "json", "jsonb", "uuid", "json[]", "record"}
# The positions of arguments that cannot be columns.
CONSTANTS = {"extract": 0, "ntile": 0, "lag": 1, "lead": 1, "nth_value": 1, "string_agg": 1}
# Syntax that gives two values a common type.
COMMON_EXPRESSIONS = {
    "case": "CASE WHEN false THEN {0} ELSE {1} END",
    "coalesce": "coalesce({0}, {1})",
    "in": "({0} IN ({1}, {1}))",
    "array": "ARRAY[{0}, {1}]",
}
COMMON_RELATIONS = {"values": "VALUES ({0}), ({1})", "union": "SELECT {0} UNION SELECT {1}"}
BARRIERS = ["subquery", "coalesce", "case", "union", "max"]


class Signature(NamedTuple):
    name: str
    kind: str
    arguments: tuple
    result: str
    origin: str

    def __str__(self):
        return f"{self.name}({', '.join(self.arguments)})" + f" to {self.result}" * (self.kind == "cast")

    def has_known_types(self):
        names = [name.removeprefix("VARIADIC ").removesuffix("[]") for name in self.arguments]
        if (self.kind, self.result) != ("rows", "record"):
            names.append(self.result.removesuffix("[]"))
        return set(names) <= {*SAMPLES, *PSEUDO_TYPES, *PSEUDO_ARRAYS}

    def instances(self):
        """Returns the signature with real types in place of pseudo-types, and two variadic arguments."""
        arguments = [name.removeprefix("VARIADIC ") for name in self.arguments]
        if self.is_variadic():
            arguments.append(arguments[-1])
        elements = ARRAY_ELEMENTS if PSEUDO_ARRAYS & {*arguments, self.result} else ELEMENTS
        found = []
        for element in elements:
            real = dict.fromkeys(PSEUDO_TYPES, element) | dict.fromkeys(PSEUDO_ARRAYS, f"{element}[]")
            types = [real.get(name, name) for name in arguments]
            if "object" in self.name and arguments[:1] == ["any"]:
                types[0] = "text"
            found.append(self._replace(arguments=tuple(types), result=real.get(self.result, self.result)))
        return list(dict.fromkeys(found))

    def is_variadic(self):
        return any(name.startswith("VARIADIC ") for name in self.arguments)

    def expression(self, arguments):
        """Returns the SQL that applies the signature's name to the SQL of some arguments."""
        name = self.name
        if self.kind == "cast":
            return f"CAST({arguments[0]} AS {self.result})"
        if self.kind == "common":
            return (COMMON_EXPRESSIONS | COMMON_RELATIONS)[name].format(*arguments)
        if self.kind == "operator":
            return f"({' '.join([*arguments[:-1], name, arguments[-1]])})"
        if self.kind == "ordered-set":
            return f"{name}({', '.join(arguments[1:])}) WITHIN GROUP (ORDER BY {arguments[0]})"
        if name in WITHOUT_PARENTHESES and not arguments:
            return name
        if name == "extract":
            field = re.search("[a-z_]+", arguments[0])[0]
            return f"extract({field} FROM {arguments[1]})"
        if name == "position" and len(arguments) == 2:
            return f"position({arguments[1]} IN {arguments[0]})"
        if name == "overlay" and len(arguments) > 2:
            return f"overlay({''.join(map(''.join, zip(['', ' PLACING ', ' FROM ', ' FOR '], arguments)))})"
        return f"{name}({', '.join(arguments) or '*' * (self.kind == 'aggregate')})"

    def type_query(self, argument_lists):
        """Returns a statement with the type of the result for each list of arguments."""
        expressions = [self.expression(arguments) for arguments in argument_lists]
        if self.kind == "rows":
            return f"SELECT * FROM {expressions[0]} AS r LIMIT 0"
        if self.kind == "common" and self.name in COMMON_RELATIONS:
            return f"SELECT pg_typeof(x)::text FROM ({expressions[0]}) AS r (x) LIMIT 1"
        over = " OVER ()" * (self.kind == "window")
        return "SELECT " + ", ".join(f"pg_typeof({expression}{over})::text" for expression in expressions)

    def has_one_type_per_query(self):
        return self.kind == "rows" or (self.kind == "common" and self.name in COMMON_RELATIONS)


class Statement(NamedTuple):
    sql: str
    # Pairs of a value and the name of its type. The type `None` leaves the choice to the server.
    parameters: tuple = ()
    # The query of the view `result`, which exists only for this statement.
    view: str = ""

    def __str__(self):
        view = f"CREATE VIEW result AS {self.view}; " if self.view else ""
        values = [f"${n} = {literal(*parameter)}" for n, parameter in enumerate(self.parameters, 1)]
        return view + self.sql + (f" /* {', '.join(values)} */" if values else "")


class Call:
    """The table of a call has the columns `id`, `n` (the order within an id), and one for each argument
    that is not constant. An id has one row, or a group of rows for aggregates and window functions."""

    def __init__(self, signature, numeric):
        self.signature = signature
        self.types = [numeric if name == "numeric" else name for name in signature.arguments]
        self.is_grouped = signature.kind in ("aggregate", "ordered-set", "window")
        columns = [argument_samples(signature.name, signature.arguments, at) for at in range(len(self.types))]
        if signature.kind == "cast" and signature.arguments == ("text",):
            columns = [list(dict.fromkeys([*argument_samples("", [signature.result], 0), "x", "", " 1 ", "1.5"]))]
        self.constant_at = 1 if "percentile_" in signature.name else CONSTANTS.get(signature.name, len(columns))
        self.constants = columns.pop(self.constant_at) if self.constant_at < len(columns) else [None]
        self.column_types = [name for at, name in enumerate(self.types) if at != self.constant_at]
        self.columns = list("abcdefghi"[:len(columns)])
        self.rows = groups(columns) if self.is_grouped else [[row] for row in combinations(columns)]

    def inputs(self):
        return list(itertools.product(self.constants, range(len(self.rows))))

    def table_statements(self, table):
        """Returns the statements that create the table. `jsonb` would change the text of `json`."""
        stored = [re.sub(r"^json\b", "text", name) for name in self.column_types]
        definition = ["id integer", "n integer", *map(" ".join, zip(self.columns, stored))]
        values = self.values(range(len(self.rows)), lambda value, _: literal(value, None))
        return [f"CREATE TABLE {table} ({', '.join(definition)})", f"INSERT INTO {table} VALUES {values}"]

    def describe(self, inputs):
        rows = [row for id in dict.fromkeys(id for _, id in inputs) for row in self.rows[id]]
        return ", ".join(f"({', '.join(literal(value, None) for value in row)})" for row in rows)

    def has_result_per_column(self, form):
        """Returns whether the statement has one column for each input. Other statements have the columns
        `id`, `n`, and one for each constant."""
        return form in ("literals", "quoted", "parameters", "untyped parameters") and not self.is_grouped

    def statement(self, form, inputs, table):
        constants = list(dict.fromkeys(constant for constant, _ in inputs))
        ids = list(dict.fromkeys(id for _, id in inputs))
        if form in ("literals", "quoted", "parameters", "untyped parameters"):
            return self.without_table(form, inputs)
        casts = [f"{column}::{name} AS {column}" for column, name in zip(self.columns, self.column_types)]
        source = f"SELECT {', '.join(['id', 'n', *casts])} FROM {table} WHERE id IN ({', '.join(map(str, ids))})"
        query = self.query(behind(form, source, dict(zip(self.columns, self.column_types))), constants, form == "over")
        if form == "view":
            return Statement("SELECT * FROM result", view=query)
        if self.signature.kind == "rows":
            return Statement(query)
        return Statement(behind(form, query, {f"r{n}": self.signature.result for n in range(len(constants))}))

    def without_table(self, form, inputs):
        """The forms `quoted` and `untyped parameters` give the last argument no type."""
        parameters = []

        def spell(value, name):
            if "parameters" not in form:
                return literal(value, name)
            parameters.append((value, "numeric" if name == FIXED_SCALE else name))
            return f"${len(parameters)}" + f"::{name}" * (name == FIXED_SCALE)

        if self.is_grouped:
            values = self.values(dict.fromkeys(id for _, id in inputs), spell)
            source = f"SELECT * FROM (VALUES {values}) AS v ({', '.join(['id', 'n', *self.columns])})"
            return Statement(self.query(source, list(dict.fromkeys(constant for constant, _ in inputs))), parameters)
        types = self.column_types
        if form in ("quoted", "untyped parameters"):
            types = [*types[:-1], None]
        calls = [self.apply(constant, list(map(spell, self.rows[id][0], types))) for constant, id in inputs]
        if self.signature.kind == "rows":
            return Statement(f"SELECT * FROM {calls[0]} AS r", parameters)
        return Statement(f"SELECT {', '.join(calls)}", parameters)

    def values(self, ids, spell):
        rows = [[str(id), str(n), *map(spell, row, self.column_types)] for id in ids for n, row in enumerate(self.rows[id])]
        return ", ".join(f"({', '.join(row)})" for row in rows)

    def apply(self, constant, arguments):
        at = self.constant_at
        if at < len(self.types):
            arguments = [*arguments[:at], literal(constant, self.types[at]), *arguments[at:]]
        return self.signature.expression(arguments)

    def query(self, source, constants, is_window=False):
        calls = [self.apply(constant, self.columns) for constant in constants]
        kind = self.signature.kind
        if kind == "rows":
            return f"SELECT id, n, r.* FROM ({source}) AS s, {calls[0]} AS r"
        if kind == "window" or is_window:
            # `n / 2` gives the ranking functions ties.
            order = "n" if self.types or self.signature.name == "row_number" else "n / 2"
            calls = [f"{call} OVER (PARTITION BY id ORDER BY {order})" for call in calls]
        elif kind == "aggregate" and self.signature.name.endswith(("_agg", "_value")):
            calls = [f"{call[:-1]} ORDER BY n)" for call in calls]
        results = ", ".join(f"{call} AS r{n}" for n, call in enumerate(calls))
        if self.is_grouped and kind != "window" and not is_window:
            return f"SELECT id, 0 AS n, {results} FROM ({source}) AS s GROUP BY id"
        return f"SELECT id, n, {results} FROM ({source}) AS s"


def literal(value, type_name):
    """Returns a value as people write it. Without a type, the literal is unknown."""
    if value is not None and (type_name, "." in value) in [("integer", False), ("numeric", True)]:
        if type_name == "numeric" or value.lstrip("-").isdigit():
            return f"({value})" if value.startswith("-") else value
    text = "NULL" if value is None else "'" + value.replace("'", "''") + "'"
    return f"{text}::{type_name}" if type_name else text


def behind(barrier, query, types):
    """Returns a query with the same rows, whose columns have passed through the barrier."""
    def select(template):
        columns = [f"{template.format(column)} AS {column}" for column in types]
        return f"SELECT {', '.join(['id', 'n', *columns])} FROM ({query}) AS b"

    if barrier == "subquery":
        return select("{}")
    if barrier == "coalesce":
        return select("coalesce({}, NULL)")
    if barrier == "case":
        return select("CASE WHEN n >= 0 THEN {} END")
    if barrier == "max" and not WITHOUT_MAX & set(types.values()):
        return select("max({})") + " GROUP BY id, n"
    if barrier == "union":
        union = "UNION ALL" if {"json", "json[]"} & set(types.values()) else "UNION"
        return f"{query} {union} SELECT 0, 0{', NULL' * len(types)} WHERE false"
    return query
