"""Runs the statements of signatures.py, and decides whether two answers are equal."""
import json
import re
from decimal import Decimal
from typing import NamedTuple

import psycopg
from psycopg.pq import DiagnosticField, ExecStatus

# Relative differences that leave 15 digits, or 6 digits, equal.
TOLERANCES = {"numeric": Decimal("1e-14"), "float8": Decimal("1e-14"), "float4": Decimal("1e-5")}
LAST_FREE_PLACE = Decimal("1e-18")
ARRAY_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"|[^{},]+|[{}]', re.DOTALL)


class Answer(NamedTuple):
    """The rows of a statement as text, with the types that the protocol announces, or its error."""
    rows: list = ()
    types: list = ()
    state: str = ""
    message: str = ""

    def __str__(self):
        if self.state:
            return f"{self.state} {self.message[:120]}"
        rows = ["|".join("NULL" if value is None else value for value in row) for row in self.rows]
        return f"{'; '.join(rows)[:200]} ({', '.join(dict.fromkeys(self.types))})"

    def is_refusal(self):
        return self.state.startswith(("42", "0A"))


class Server:
    """One connection. Its views have `suffix` in their names, so that several can work at once."""

    def __init__(self, url, suffix):
        self.url = url
        self.view = f"result_{suffix}"
        self.zone = "UTC"
        self.connect()

    def connect(self):
        self.connection = psycopg.connect(self.url, autocommit=True)
        self.connection.execute("SET statement_timeout = 20000")
        self.connection.execute(f"SET TIME ZONE '{self.zone}'")

    def set_zone(self, zone):
        if zone != self.zone:
            self.zone = zone
            self.connection.execute(f"SET TIME ZONE '{zone}'")

    def run(self, statement):
        if not statement.view:
            return self.ask(statement.sql, statement.parameters)
        created = self.ask(f"CREATE VIEW {self.view} AS {statement.view}")
        if created.state:
            return created
        answer = self.ask(statement.sql.replace("result", self.view))
        self.ask(f"DROP VIEW {self.view}")
        return answer

    def ask(self, sql, parameters=()):
        wire = self.connection.pgconn
        if parameters:
            values = [None if value is None else value.encode() for value, _ in parameters]
            result = wire.exec_params(sql.encode(), values, [oid_of(name) for _, name in parameters])
        else:
            result = wire.exec_(sql.encode())
        if result.status == ExecStatus.FATAL_ERROR:
            state = result.error_field(DiagnosticField.SQLSTATE) or b"08006"
            message = result.error_field(DiagnosticField.MESSAGE_PRIMARY) or result.error_message
            if self.connection.closed:
                self.connect()
            return Answer(state=state.decode(), message=message.decode())
        columns = range(result.nfields)
        rows = [[decoded(result.get_value(row, column)) for column in columns] for row in range(result.ntuples)]
        return Answer(rows, [name_of(result.ftype(column)) for column in columns])


def equal_values(found, expected, type_name):
    if found == expected or found is None or expected is None:
        return found == expected
    if type_name.endswith("[]") and type_name[:-2] in [*TOLERANCES, "json"]:
        ours = array_tokens(found)
        theirs = array_tokens(expected)
        return len(ours) == len(theirs) and all(equal_values(*pair, type_name[:-2]) for pair in zip(ours, theirs))
    try:
        if type_name == "json":
            return parsed_json(found) == parsed_json(expected)
        if type_name in TOLERANCES:
            tolerance = abs(Decimal(expected)) * TOLERANCES[type_name]
            if type_name == "numeric":
                tolerance = max(tolerance, LAST_FREE_PLACE)
            return tolerance.is_finite() and abs(Decimal(found) - Decimal(expected)) <= tolerance
    except (ValueError, ArithmeticError):
        pass
    return False


def parsed_json(text):
    """A number is wrapped, because Python's `True` equals 1."""
    def number(digits):
        return ("number", Decimal(digits))

    return json.loads(text, parse_int=number, parse_float=number)


def array_tokens(text):
    tokens = ARRAY_TOKEN.findall(text)
    return [re.sub(r"\\(.)", r"\1", token[1:-1]) if token.startswith('"') else token for token in tokens]


def decoded(value):
    return None if value is None else bytes(value).decode(errors="replace")


def oid_of(name):
    if not name:
        return 0
    entry = psycopg.postgres.types[name.removesuffix("[]")]
    return entry.array_oid if name.endswith("[]") else entry.oid


def name_of(oid):
    entry = psycopg.postgres.types.get(oid)
    return entry.name + "[]" * (oid == entry.array_oid) if entry else str(oid)
