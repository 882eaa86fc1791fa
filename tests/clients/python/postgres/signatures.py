"""Compares each row of SHOW FUNCTIONS with the PostgreSQL at URL. PGHOST and PGPORT name the node.

signatures.py URL                  the types and the values of all signatures
signatures.py URL sample           a fixed share of both
signatures.py URL types            only the types; also `values`
signatures.py URL --only abs,+     only these names; also `cast`, `case`, `in`, `array`, `values` and `union`

Types: each name gets all types, and unknown, in up to two arguments. The node gives PostgreSQL's type or
refuses. It must answer for a listed signature, and only a name with a signature of our own may answer where
PostgreSQL refuses.

Values: each signature gets the values of signature_samples.py in each form of signature_sql.py. The node gives
PostgreSQL's value or SQLSTATE. For a signature of our own, the reference is the node's answer for literals.
"""
import argparse
import collections
import itertools
import math
import os
import re
import sys
import threading
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from signature_answers import Answer, Server, equal_values
from signature_samples import QUOTED, TYPES, argument_samples
from signature_sql import BARRIERS, COMMON_EXPRESSIONS, COMMON_RELATIONS, FIXED_SCALE, Call, Signature, literal

# Each entry has a reason, and either names separated by spaces or a predicate of a `Difference`.
ACCEPTED = [
    ("numeric has at most 20 whole digits", lambda d: d.ours.state == "22003" and d.expects(r"(?<![.\d])\d{21}")),
    ("numeric has no NaN and no infinity", lambda d: d.is_refused_value() and d.expects("NaN|Infinity", "numeric")),
    ("an interval's time part holds 292 years", lambda d: d.is_refused_value() and d.expects(r"(\d{8}|[3-9]\d{6}):")),
    ("there are no dates BC and no infinite dates", lambda d: d.expects(" BC|infinity")),
    ("a table stores JSON's null as NULL", lambda d: "::jsonb AS" in d.sql and "'null'" in d.sql),
    ("a json column is read as jsonb, so the two types mix", lambda d: d.expected.state == "42846" and "::json" in d.sql and not d.ours.state),
    ("IN and nullif take our own signatures of =",
     lambda d: d.expected.state == "42883" and re.search(r"nullif\(| IN \(", d.sql) and not d.is_refused_type()),
    ("PostgreSQL 15's right overflows", lambda d: d.signature.name == "right" and "-2147483648" in d.sql),
    ("grouping needs keys, so aggregates.slt tests it", "grouping"),
    ("a sum of floats overflows to infinity", lambda d: d.is_aggregate() and "1e308" in d.sql and d.expected.state == "22003"),
    ("statistics of NaN and infinities are undefined", lambda d: d.is_aggregate("stddev|var|co[rv]|regr|.*_cont") and re.search("NaN|Infinity", d.sql)),
    ("deviations of exact numbers have 15 digits", lambda d: d.is_aggregate("stddev|var") and d.is_rounded()),
    ("min, max, mode and percentiles return any of equal intervals",
     lambda d: d.is_aggregate("min|max|mode|percentile") and "'30 days'" in d.sql and d.expects("^(30 days|1 mon)$" * ("_cont" not in d.signature.name))),
    ("malformed fractions fail before the missing type of percentiles of arrays",
     lambda d: d.is_aggregate("percentile_disc") and (d.ours.state, d.expected.state) == ("22P02", "42704")),
    ("a sum of more than 292 years of hours has days", lambda d: d.is_aggregate("sum") and d.expects(r"[3-9]\d{6}:")),
    ("an array of arrays is jsonb, and can be ragged", lambda d: d.is_aggregate("array_agg") and "[]" in d.sql),
    ("a common numeric has the largest scale", lambda d: d.is_aggregate("json") and d.is_rounded()),
    ("the numerics of an array have one scale", lambda d: re.search(r"(array_to_string|array_join|CAST)\(\$1.*numeric\[\]", d.sql) and not d.ours.state),
    ("these stand for `value.name` and `ARRAY[]`, whose types no signature states", "get_field make_array"),
    ("PostgreSQL's parser reads two signs as part of a literal", lambda d: "(- (-2147483648))" in d.sql),
    ("a uuid can be an argument of the type text", lambda d: d.expected.state == "42883" and "::uuid" in d.sql and not d.is_refused_type()),
    ("a bigint can be an argument of the type integer", lambda d: d.expected.state == "42883" and "::bigint" in d.sql and not d.is_refused_type()),
    ("age has no overload for xid", lambda d: d.signature.name == "age" and d.expected.state == "42725"),
    ("PostgreSQL 15's make_interval overflows", lambda d: d.signature.name == "make_interval" and "214748364" in d.sql),
    ("a time of day or an interval has no weeks to write", lambda d: d.signature.name == "to_char" and re.search("::(time|interval)[ ,]", d.sql) and "IYYY" in d.sql and d.ours.state == "0A000"),
    ("an array of a record is JSON too", lambda d: d.expected.state == "42846" and "[] AS json" in d.sql and not d.ours.state),
    ("a text, an array or the other JSON type can be an argument of a JSON type",
     lambda d: d.expected.state == "42883" and not d.ours.state and (re.match(r"json|[?]|#-", d.signature.name) or re.search(r"::json \|\||\|\| .*::json\)", d.sql))),
    ("only PostgreSQL's geometric types make ?| of two literals ambiguous", lambda d: d.signature.name == "?|" and d.expected.state == "42725"),
    ("there is no time with a zone", "current_time"),
    ("pg_typeof returns text", "pg_typeof"),
]

LINES_PER_SIGNATURE_MAX = 3
# An input that fails needs a statement of its own, so only some are tried.
FAILURES_PER_STATE_MAX = 3
TYPES_PER_STATEMENT_MAX = 40
# The sample has one in so many signatures and lists of argument types.
SAMPLE_STEP = 15
CONNECTIONS = 2
UNKNOWN = ["quoted", "null"]
# These forms may reach another signature, or one that we lack.
OPTIONAL_FORMS = ["quoted", "untyped parameters", "over"]
# These forms cost an expression for each input and compute as literals do, so they get one input in THIN_STEP.
THIN_FORMS = ["quoted", "parameters", "untyped parameters"]
THIN_STEP = 4


class Difference(NamedTuple):
    signature: Signature
    sql: str
    ours: Answer
    expected: Answer

    def expects(self, pattern, type_name=""):
        """Returns whether a value of the expected answer contains the pattern."""
        cells = [cell for row in self.expected.rows for cell in zip(row, self.expected.types)]
        return any(re.search(pattern, value or "") and name.startswith(type_name) for value, name in cells)

    def is_aggregate(self, names=""):
        return self.signature.kind in ("aggregate", "ordered-set") and re.match(names, self.signature.name)

    def is_rounded(self):
        """Returns whether the answers differ only in the places of their numbers."""
        number = re.compile(r"\d+(?:\.\d+)?")
        ours, expected = (str(sorted(answer.rows, key=lambda row: row[:2])) for answer in (self.ours, self.expected))
        pairs = zip(number.findall(ours), number.findall(expected))
        is_near = all(math.isclose(float(one), float(other), rel_tol=1e-9) for one, other in pairs)
        return is_near and number.sub("", ours) == number.sub("", expected)

    def is_refused_type(self):
        return self.ours.state.startswith(("42", "XX"))

    def is_refused_value(self):
        return self.ours.state.startswith(("22", "0A"))

    def reason_to_accept(self):
        for reason, rule in ACCEPTED:
            if rule(self) if callable(rule) else self.signature.name in rule.split():
                return reason
        return None


class Report:
    def __init__(self):
        self.lock = threading.Lock()
        self.totals = collections.Counter()
        self.accepted = collections.Counter()
        self.differences = collections.Counter()

    def count(self, what, number=1):
        with self.lock:
            self.totals[what] += number

    def add(self, subject, difference):
        with self.lock:
            if reason := difference.reason_to_accept():
                self.accepted[reason] += 1
                return
            self.differences[subject] += 1
            if self.differences[subject] <= LINES_PER_SIGNATURE_MAX:
                line = f"{subject}: {difference.sql[:700]}  OURS {difference.ours}  EXPECTED {difference.expected}"
                print(line.replace("\n", "\\n"), flush=True)

    def is_full(self, subject):
        return self.differences[subject] >= LINES_PER_SIGNATURE_MAX

    def print_totals(self, seconds):
        for reason, count in self.accepted.most_common():
            print(f"accepted {count}: {reason}")
        print(", ".join(f"{count} {what}" for what, count in sorted(self.totals.items())))
        print(f"{self.differences.total()} differences in {len(self.differences)} signatures, {seconds:.0f} s")


class Servers(threading.local):
    """The connections of a thread."""

    def __init__(self, url):
        self.suffix = f"{os.getpid()}_{threading.get_native_id()}"
        self.node = Server("", self.suffix)
        self.postgres = Server(url, self.suffix)

    def set_zone(self, zone):
        self.node.set_zone(zone)
        self.postgres.set_zone(zone)


class TypeCheck:
    """Checks the types of one name. `signatures` are its rows of one kind, or the casts to one type."""

    def __init__(self, run, signatures):
        self.run = run
        self.signatures = signatures
        self.first = signatures[0]
        self.is_syntax = self.first.kind in ("cast", "common")
        self.subject = f"types of cast to {self.first.result}" if self.first.kind == "cast" else f"types of {self.first.name}"
        self.listed = {instance.arguments: instance for row in signatures for instance in row.instances()}
        self.has_ours = any(row.origin == "ours" for row in signatures)

    def __call__(self):
        self.run.servers.set_zone("UTC")
        answers = {types: self.ask(self.run.servers.postgres, types) for types in self.argument_types()}
        answered = [types for types, (_, answer) in answers.items() if not answer.state]
        self.check_listed(answers)
        chosen = [answers[types] + (types,) for types in answered if self.run.includes(self.subject, types)]
        size = 1 if self.first.has_one_type_per_query() else TYPES_PER_STATEMENT_MAX
        for start in range(0, len(chosen), size):
            self.check_answered(chosen[start:start + size])
        fitting = {entry for types in [*answered, *self.listed] for entry in enumerate(types) if entry[1] not in UNKNOWN}
        for types, (arguments, expected) in answers.items():
            # Each refusal costs a statement. Two different types that fit no signature add nothing to one.
            is_near = self.is_syntax or len(set(types)) < 2 or fitting & set(enumerate(types))
            may_answer = self.has_ours and (types in self.listed or not self.is_syntax)
            if expected.is_refusal() and is_near and not may_answer and self.run.includes(self.subject, types):
                self.check_refused(arguments, expected)

    def argument_types(self):
        counts = {len(types) for types in self.listed} | {len(row.arguments) for row in self.signatures}
        found = list(self.listed)
        for count in sorted(counts & {1, 2}):
            found += itertools.product([*TYPES, *UNKNOWN], repeat=count)
        for types in self.listed:
            for at, unknown in itertools.product(range(len(types)), UNKNOWN):
                found.append((*types[:at], unknown, *types[at + 1:]))
        return [types for types in dict.fromkeys(found) if self.first.name != "extract" or types[0] == "text"]

    def spellings(self, types):
        """Yields arguments of these types: first with ordinary values, then with nulls, which few calls fail on."""
        name = self.first.name
        real = ["text" if type_name in UNKNOWN else type_name for type_name in types]
        ordinary = [argument_samples(name, real, at)[0] for at in range(len(types))]
        nulls = ordinary[:1] + [None] if name == "extract" else [None] * len(types)
        for values in [nulls] if name in self.run.volatile else [ordinary, nulls]:
            for quoted in [None, *QUOTED] if "quoted" in types else [None]:
                yield [
                    literal(quoted or usual, None) if type_name == "quoted"
                    else "NULL" if type_name == "null"
                    else literal(value, type_name)
                    for type_name, value, usual in zip(types, values, ordinary)
                ]

    def ask(self, server, types):
        """Returns the first arguments whose values the server does not fail on, and its answer."""
        for arguments in self.spellings(types):
            answer = server.ask(self.first.type_query([arguments]))
            if not answer.state or answer.state.startswith("42"):
                break
        return arguments, answer

    def check_listed(self, answers):
        """Checks the columns `result` and `origin`."""
        for row in self.signatures:
            if row.kind == "common" or not self.run.includes(row):
                continue
            instance = row.instances()[0]
            arguments, answer = answers[instance.arguments]
            if row.origin == "ours":
                arguments, answer = self.ask(self.run.servers.node, instance.arguments)
            if answer.state or (row.kind != "rows" and answer.rows != [[instance.result]]):
                listed = Answer([[instance.result]], [f"listed with the origin {row.origin}"])
                self.add(arguments, *((answer, listed) if row.origin == "ours" else (listed, answer)))

    def check_answered(self, batch):
        found = self.run.servers.node.ask(self.first.type_query([arguments for arguments, _, _ in batch]))
        if found.state and len(batch) > 1:
            self.check_answered(batch[:len(batch) // 2])
            self.check_answered(batch[len(batch) // 2:])
            return
        for at, (arguments, expected, types) in enumerate(batch):
            ours = Answer([[found.rows[0][at]]], ["text"]) if found.rows else found
            may_refuse = ours.state == "0A000" if self.is_syntax else ours.is_refusal()
            if ours == expected:
                self.run.report.count("types equal")
            elif may_refuse and types not in self.listed:
                self.run.report.count("types refused only by us")
            else:
                self.add(arguments, ours, expected)

    def check_refused(self, arguments, expected):
        ours = self.run.servers.node.ask(self.first.type_query([arguments]))
        if ours.state in (expected.state, "0A000") or (ours.is_refusal() and not self.is_syntax):
            self.run.report.count("types refused by both")
        else:
            self.add(arguments, ours, expected)

    def add(self, arguments, ours, expected):
        self.run.report.add(self.subject, Difference(self.first, self.first.type_query([arguments]), ours, expected))


class ValueCheck:
    """Checks the values of one call in the current time zone. An input that differs in one form is left
    out of the later forms."""

    def __init__(self, run, signature, call, table):
        self.run = run
        self.subject = str(signature)
        self.call = call
        self.table = table
        self.is_ours = signature.origin == "ours"
        self.reference = run.servers.node if self.is_ours else run.servers.postgres
        self.differing = set()

    def __call__(self):
        inputs, failing = self.split_inputs()
        for form in self.forms():
            chosen = inputs[::THIN_STEP] if form in THIN_FORMS and not self.call.is_grouped else inputs
            if form in OPTIONAL_FORMS:
                chosen = [one for one in chosen if not self.expected(form, [one]).state]
            self.check(form, chosen)
            if form in ("literals", "columns"):
                for one in failing:
                    self.check(form, [one])

    def forms(self):
        _, kind, arguments, result, _ = self.call.signature
        if self.reference.zone != "UTC" and "timestamp with time zone" not in [*arguments, result]:
            return ["literals", "columns"]
        forms = ["literals", "columns", *BARRIERS, "view", "parameters"]
        if not self.is_ours and kind == "aggregate":
            forms.append("over")
        if not self.is_ours and not self.call.is_grouped and self.call.columns:
            forms += ["quoted", "untyped parameters"]
        return forms

    def split_inputs(self):
        """Returns the inputs that the reference answers, and some that it fails on."""
        by_state = collections.defaultdict(list)
        for batch in self.batches("literals", self.call.inputs()):
            has_failure = self.expected("literals", batch).state
            for one in batch:
                by_state[has_failure and self.expected("literals", [one]).state].append(one)
        answered = by_state.pop("", [])
        if not answered:
            self.run.report.count("calls that no sample fits")
            print(f"note: no sample fits {self.call.signature}: {self.expected('literals', self.call.inputs()[:1])}")
        failing = [inputs[:FAILURES_PER_STATE_MAX] for state, inputs in by_state.items() if not state.startswith("42")]
        return answered, sum(failing, [])

    def batches(self, form, inputs):
        """Returns lists of inputs that fit one statement, in which each constant meets each id."""
        if self.call.signature.kind == "rows" and self.call.has_result_per_column(form):
            return [[one] for one in inputs]
        ids = grouped(inputs, key=lambda one: one[0])
        same_ids = grouped(ids.values(), key=lambda batch: tuple(id for _, id in batch))
        return [sum(batches, []) for batches in same_ids.values()]

    def check(self, form, inputs):
        for batch in self.batches(form, [one for one in inputs if one not in self.differing]):
            if not self.run.report.is_full(self.subject):
                self.check_batch(form, batch)

    def check_batch(self, form, batch):
        """Halves a batch that differs, until a statement with one input shows the difference."""
        expected = self.expected(form, batch)
        if expected.state and len(batch) > 1:
            self.check_halves(form, batch)
            return
        statement = self.call.statement(form, batch, self.table)
        ours = self.run.servers.node.run(statement)
        if form in OPTIONAL_FORMS and ours.state in ("0A000", "42883"):
            self.run.report.count("values refused in an optional form", len(batch))
            return
        suspects = self.unequal(form, batch, ours, expected)
        self.run.report.count("values equal", len(batch) - len(suspects))
        if not suspects:
            return
        if len(suspects) < len(batch):
            self.check(form, suspects)
        elif len(batch) > 1:
            self.check_halves(form, batch)
        if self.differing.isdisjoint(suspects) and not self.run.report.is_full(self.subject):
            self.differing.update(suspects)
            rows = f" /* rows {self.call.describe(batch)} */" * (self.table in str(statement))
            zone = f" /* in {self.reference.zone} */" * (self.reference.zone != "UTC")
            self.run.report.add(self.subject, Difference(self.call.signature, f"{statement}{rows}{zone}", ours, expected))

    def check_halves(self, form, batch):
        self.check(form, batch[:len(batch) // 2])
        self.check(form, batch[len(batch) // 2:])

    def expected(self, form, batch):
        return self.reference.run(self.call.statement(self.reference_form(form), batch, self.table))

    def reference_form(self, form):
        if not self.is_ours:
            return form
        is_relation = self.call.signature.kind == "rows" and not self.call.has_result_per_column(form)
        return "columns" if is_relation else "literals"

    def unequal(self, form, batch, ours, expected):
        if ours.state or expected.state:
            return [] if ours.state == expected.state else batch
        found = self.cells(form, batch, ours)
        wanted = self.cells(self.reference_form(form), batch, expected)
        return [one for one in batch if not equal_cells(found[one], wanted[one])]

    def cells(self, form, batch, answer):
        """Returns the values of each input, with their types."""
        rows = [list(zip(row, answer.types)) for row in answer.rows]
        is_set = self.call.signature.kind == "rows"
        if self.call.has_result_per_column(form):
            return {one: sum(rows if is_set else [row[at:at + 1] for row in rows], []) for at, one in enumerate(batch)}
        constants = list(dict.fromkeys(constant for constant, _ in batch))
        found = collections.defaultdict(list)
        for row in sorted(rows, key=lambda row: [sort_key(*cell) for cell in row]):
            for at, constant in enumerate(constants):
                found[constant, int(row[0][0])] += row[2:] if is_set else [row[2 + at]]
        return found


class Run:
    def __init__(self, options):
        self.options = options
        self.servers = Servers(options.url)
        self.report = Report()
        self.table_numbers = itertools.count()
        volatile = self.servers.postgres.ask("SELECT proname FROM pg_proc WHERE provolatile = 'v'")
        self.volatile = {name for name, in volatile.rows}

    def includes(self, *key):
        """Returns whether a case is in this run. A new signature does not change the sample of the others."""
        return self.options.part != "sample" or zlib.crc32(repr(key).encode()) % SAMPLE_STEP == 0

    def listed_rows(self):
        answer = self.servers.node.ask("SHOW FUNCTIONS")
        assert answer.rows, answer
        return answer.rows

    def signatures(self):
        rows = [
            Signature(name, kind, tuple(arguments.split(", ") if arguments else ()), result, origin)
            for name, kind, arguments, result, origin in self.listed_rows()
        ]
        # PostgreSQL casts each type to and from text without a row in `pg_cast`.
        casts = {(row.arguments, row.result) for row in rows if row.kind == "cast"}
        for source, target in [pair for name in TYPES for pair in [("text", name), (name, "text")]]:
            if ((source,), target) not in casts:
                rows.append(Signature("explicit", "cast", (source,), target, "postgres"))
        for name in COMMON_EXPRESSIONS | COMMON_RELATIONS:
            rows.append(Signature(name, "common", ("text", "text"), "text", "postgres"))
        names = self.options.only.split(",")
        chosen = [row for row in dict.fromkeys(rows) if not self.options.only or {row.name, row.kind} & set(names)]
        assert chosen, f"SHOW FUNCTIONS lists none of {names}"
        known = [row for row in chosen if row.has_known_types()]
        self.report.count("signatures", len(known))
        self.report.count("signatures skipped for their types", len(chosen) - len(known))
        return known

    def has_fixed_values(self, row):
        if row.name in self.volatile or row.kind == "common" or (row.name, len(row.arguments)) == ("age", 1):
            return False
        return row.arguments or row.kind != "function" or row.name == "pi"

    def tasks(self):
        signatures = self.signatures()
        if self.options.part != "values":
            names = grouped(signatures, key=lambda row: (row.kind, row.result if row.kind == "cast" else row.name))
            yield from (TypeCheck(self, rows) for rows in names.values())
        if self.options.part != "types":
            calls = [
                (row, Call(instance, numeric))
                for row in signatures if self.has_fixed_values(row) and self.includes(row)
                for instance in row.instances()
                for numeric in ["numeric"] + [FIXED_SCALE] * ("numeric" in row.arguments)
            ]
            for group in grouped(calls, key=lambda pair: repr((pair[1].column_types, pair[1].rows))).values():
                yield lambda group=group: self.check_values(group)

    def check_values(self, calls):
        """Checks calls that have the same rows, with one table."""
        table = f"arguments_{self.servers.suffix}_{next(self.table_numbers)}"
        signature, call = calls[0]
        self.servers.set_zone("UTC")
        for sql in call.table_statements(table):
            expected = self.servers.postgres.ask(sql)
            ours = self.servers.node.ask(sql)
            if ours.state or expected.state:
                self.report.add(f"table for {signature}", Difference(signature, sql, ours, expected))
                calls = []
                break
        for signature, call in calls:
            has_zone = any(name.startswith(("timestamp", "date")) for name in [*call.types, call.signature.result])
            for zone in ["UTC"] + ["Europe/Berlin"] * has_zone:
                self.servers.set_zone(zone)
                ValueCheck(self, signature, call, table)()
        for server in (self.servers.postgres, self.servers.node):
            server.ask(f"DROP TABLE IF EXISTS {table}")


def equal_cells(found, expected):
    return len(found) == len(expected) and all(
        our_type == type_name and equal_values(ours, value, type_name)
        for (ours, our_type), (value, type_name) in zip(found, expected)
    )


def sort_key(value, type_name):
    """Returns a key that is the same for the spellings of one number or JSON value."""
    text = value or ""
    if type_name == "numeric" and "." in text:
        return text.rstrip("0").rstrip(".")
    return "".join(sorted(text.replace(" ", ""))) if type_name == "json" else text


def grouped(items, key):
    found = collections.defaultdict(list)
    for item in items:
        found[key(item)].append(item)
    return found


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("url")
    parser.add_argument("part", nargs="?", choices=["sample", "types", "values"])
    parser.add_argument("--only", default="", metavar="NAMES", help="names or kinds, separated by commas")
    start = time.monotonic()
    run = Run(parser.parse_args())
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(lambda task: task(), run.tasks()))
    run.report.print_totals(time.monotonic() - start)
    sys.exit(1 if run.report.differences else 0)


if __name__ == "__main__":
    main()
