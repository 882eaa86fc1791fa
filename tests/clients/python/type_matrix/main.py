"""The matrix of types. A path is a source, a step and a target, and a cell is one column or edge on a path.

By default the paths cover every pair of source, step and target. These variables change that:

    MILLSTREAM_SCALE=2    all paths
    MILLSTREAM_CELLS      patterns SOURCE/STEP/TARGET[/COLUMN] with commas between them, such as `postgres/*/mysql/time*`
    MILLSTREAM_BLESS=1    writes the types that the targets have chosen to `docs/reference/types.md`
"""
import collections
import fnmatch
import functools
import itertools
import json
import os
import pathlib
import re
import sys

sys.path.append(str(pathlib.Path(__file__).parents[1]))

import page
from columns import COLUMNS, limit_of, rows_of
from command_line import run
from servers import SERVERS
from sources import SOURCES, STEPS, add_step
from targets import TARGETS
from values import DOCUMENTS, is_same

PATTERNS = [(pattern.split("/") + ["*"] * 3)[:4] for pattern in os.environ.get("MILLSTREAM_CELLS", "*").split(",")]
HAS_ALL_PATHS = "MILLSTREAM_CELLS" in os.environ or int(os.environ.get("MILLSTREAM_SCALE", 1)) > 1
BLESSES = "MILLSTREAM_BLESS" in os.environ
WIDEST = {"smallint": "bigint", "integer": "bigint", "zip": "text", "enum": "text"}
SCALES = {"price": "2", "unsigned": "0"}
expected_types = {} if BLESSES else page.read()


def is_chosen(*parts):
    return any(all(map(fnmatch.fnmatch, parts, pattern)) for pattern in PATTERNS)


def paths():
    # A run with one of the large servers has only that target.
    targets = [name for name in ("search", "clickhouse") if name in SERVERS] or [name for name in TARGETS if TARGETS[name].server in SERVERS]
    for (i, source), (j, step), (k, target) in itertools.product(*map(enumerate, (SOURCES, STEPS, targets))):
        if is_chosen(source, step, target) and (HAS_ALL_PATHS or j == (k - i) % len(STEPS)):
            yield source, step, target


def columns_of(source):
    patterns = [*WIDEST.values(), "decimal38", *(pattern[3] for pattern in PATTERNS)]
    return [column for column in COLUMNS if source in column.declared and any(fnmatch.fnmatch(column.label, one) for one in patterns)]


def attempt(action, *arguments):
    """Returns the result or the error, so that one failure hides no other."""
    try:
        return action(*arguments)
    except Exception as error:
        return error


@functools.cache
def topic_of(source, step):
    columns = columns_of(source)
    if step == "none":
        return attempt(SOURCES[source], columns, rows_of(source, columns))
    topic = topic_of(source, "none")
    return topic if isinstance(topic, Exception) else attempt(add_step, step, source, topic, columns)


@functools.cache
def is_compacted(topic):
    return '"compact' in run(f"topic describe {topic} -o json")


def start(source, step, label):
    """Returns the target, or `None` if it has rightly refused the topic."""
    topic = topic_of(source, step)
    if isinstance(topic, Exception):
        raise topic
    target = TARGETS[label](label, source, step, topic, is_compacted(topic))
    if label == "iceberg" and target.is_compacted:
        refusal = attempt(target.start) or attempt(target.wait)
        assert "compacted" in str(refusal), f"a compacted topic gives {refusal}"
        return None
    target.start()
    return target


def read(target, columns):
    target.wait()
    rows = attempt(target.read, columns)
    assert not isinstance(rows, Exception), f"{rows} {target.refusals[:1]}"
    by_id = {int(row["id"]): row for row in rows}
    assert len(by_id) == len(rows), "rows are repeated"
    assert by_id.keys() >= set(range(6)), f"rows are missing: {target.refusals[:1]}"
    target.verify()
    return by_id


def check_message(messages, column, limit):
    assert any(column.name in str(message) and re.search(limit.text, str(message)) for message in messages), \
        f"{limit.effect}, but no message has the column and {limit.text!r}: {messages}"


def check_value(target, column, row, expected):
    found = target.value(column, row.get(column.name))
    assert is_same(column.kind, found, expected), f"{expected!r} became {found!r}"


def check_queries(target, column):
    def same(query, found, expected):
        assert found == expected, f"{query} on {target.types[column.name]} gives the rows {found}, expected {expected}"

    ids = list(column.values)
    middle = ids[(len(ids) - 1) // 2]
    if column.kind in ("json", "struct"):
        same("a path", target.with_member(column, "y"), [2])
    if column.kind in (*DOCUMENTS, *target.opaque):
        return
    same("=", target.compared(column, "=", column.values[middle]), [middle])
    # The order of an enum's symbols does not travel.
    if column.kind == "enum":
        return
    same("ORDER BY", target.descending(column), ids[::-1])
    same(">", target.compared(column, ">", column.values[middle]), ids[middle:])
    # PostgreSQL has no `max` of these. The largest value is left out, because its text is often the largest too.
    if column.kind not in ("boolean", "uuid", "bytes"):
        found = target.maximum(column, ids[-2])
        assert is_same(column.kind, found, column.values[ids[-2]]), f"max is {found!r}"


def type_after_sql(target, column):
    """Returns the other type that a column may have after a stream or view. The page gives the reasons."""
    if column.label in WIDEST:
        return target.types[f"c_{WIDEST[column.label]}"]
    if target.source in ("postgres", "mysql") and column.label in SCALES:
        return target.types["c_decimal38"].replace("10", SCALES[column.label])
    if (target.source, target.label) == ("mysql", "mysql"):
        return {"bytes": "longblob", "text": "longtext", "timestamptz": "datetime(6)"}.get(column.label)
    if (target.source, column.label) == ("avro", "time") and target.label in ("sql", "iceberg", "parquet", "append-table"):
        return target.types["c_text"]
    return None


def check_column(target, column, rows):
    for id in range(6):
        check_value(target, column, rows[id], column.values.get(id))
    if limit := limit_of(target, column.label):
        check_message([attempt(check_queries, target, column)] if limit.effect == "unordered" else target.warnings, column, limit)
    elif target.has_queries:
        check_queries(target, column)
    found, key = target.types[column.name], (target.source, page.declared(column, target.source), target.label)
    if target.step in ("stream", "view") and found == type_after_sql(target, column):
        return
    expected = expected_types.setdefault(key, found)
    assert found == expected, f"the type is {found}, but {expected} with another step or in {page.PATH.name}"


def check_edge(target, column, edge, rows):
    limit = limit_of(target, f"{column.label}:{edge.name}")
    if limit and limit.effect == "refused":
        assert edge.id not in rows, f"expected a refusal, found {rows[edge.id].get(column.name)!r}"
        return check_message(target.refusals, column, limit)
    assert edge.id in rows, f"the row is missing: {[text for text in target.refusals if column.name in text][:1]}"
    if not limit:
        return check_value(target, column, rows[edge.id], edge.value)
    check_value(target, column, rows[edge.id], {"wrapped": {"value": edge.value}}[limit.effect])
    check_message(target.warnings, column, limit)


def cells(source, target):
    """Yields the name of each cell of a path, with its error or `None`. If the whole path fails, the name is `*`."""
    columns = columns_of(source)
    rows = target if isinstance(target, Exception) else attempt(read, target, columns)
    for column in columns:
        if isinstance(rows, Exception):
            yield from [("*", rows)] * (1 + len(column.edges(source)))
            continue
        yield column.label, attempt(check_column, target, column, rows)
        for edge in column.edges(source):
            yield f"{column.label}:{edge.name}", attempt(check_edge, target, column, edge, rows)


def main():
    counts = collections.Counter(cells=0, failed=0)
    failures = collections.defaultdict(dict)
    # The targets of one source work at the same time.
    for source, group in itertools.groupby(paths(), lambda path: path[0]):
        for path, target in [(path, attempt(start, *path)) for path in group]:
            for cell, error in cells(source, target) if target else ():
                counts.update(cells=1, failed=int(error is not None))
                if error is not None:
                    message = " ".join(str(error).replace("_".join(path), "NAME").split())
                    failures[cell, f"{message:.500}"]["/".join(path)] = None
    for (cell, message), failed in sorted(failures.items()):
        print(f"{cell}: {message}\n    {' '.join(failed)}", file=sys.stderr)
    text = page.render(page.read() | expected_types)
    if BLESSES:
        page.PATH.write_text(text)
    print(json.dumps(counts))
    assert counts["cells"], "MILLSTREAM_CELLS selects no cell"
    assert not failures, "cells have failed"
    assert text == page.PATH.read_text(), f"{page.PATH.name} is out of date: run this test with MILLSTREAM_BLESS=1"


main()
