"""The templates of steps. Each has a declaration for Millstream and a query for PostgreSQL.

A query reads the relation `input`, which has the columns of the step's input, and each whole row as `document`.
"""
from dataclasses import dataclass, replace

ORDERS, CUSTOMERS = "shop.public.orders", "shop.public.customers"


@dataclass(frozen=True)
class Shape:
    """A topic with its columns. Readers group by the column `key`, and sum and filter the column `value`."""
    topic: str
    columns: tuple
    key: str = "customer"
    value: str = "amount"
    is_view: bool = False


@dataclass
class Step:
    # Identity that survives a rename.
    label: str
    name: str
    # Name of the output topic or table. A view's topic has the view's name instead.
    target: str
    # Label of a step, or a topic of the sources.
    source: str
    minimum: int = 0
    factor: int = 1
    key: str = "customer"
    value: str = "amount"
    start: str = "earliest"
    has_star: bool = False
    masks: bool = False
    commit_ms: int = 20
    # Cleared for a removed step whose topic still has readers.
    is_declared: bool = True
    # `Project.resolve` sets these two.
    input: Shape = None
    output: Shape = None

    # `reads` and `gives` are "events", which count once each, or "table", whose rows replace each other by key.
    reads = gives = "events"
    is_sink = False
    # Fields that have a meaning for this template.
    fields = ()

    @property
    def id(self):
        return f"{self.kind}/{self.name}"

    def accepts(self, source):
        return True

    def shape(self):
        return replace(self.input, topic=self.target, is_view=False)

    def query(self):
        return "SELECT document FROM input"


class Statement(Step):
    """Both systems run the text of `select`, with their own names for the relations."""

    def declaration(self):
        relation = f'"{self.input.topic}"'
        if self.reads == "table" and not self.input.is_view:
            relation = f"latest({relation})"
        elif not self.input.is_view and (self.kind == "view" or self.input.topic == ORDERS):
            relation = f'"{self.input.topic}$changes"'
        select = self.select(relation, f'latest("{CUSTOMERS}")')
        return f"CREATE {self.head()} AS\n  {select};\n"

    def query(self):
        columns = ", ".join(self.input.columns)
        select = self.select(f"(SELECT {columns} FROM input)", "customers")
        return f"SELECT to_jsonb(result) FROM ({select}) result"

    def condition(self):
        return f"WHERE i.{self.input.value} >= {self.minimum}"


class Stream(Statement):
    kind = "stream"
    fields = ("minimum", "factor", "value", "has_star", "commit_ms")

    def head(self):
        return f"STREAM {self.name} WITH (topic = '{self.target}', start = '{self.start}', commit_interval_ms = {self.commit_ms})"

    def columns(self):
        return "*" if self.has_star else f"i.id, i.customer, i.{self.input.value} * {self.factor} AS {self.value}, i.note, i.version"

    def select(self, relation, customers):
        return f"SELECT {self.columns()} FROM {relation} i {self.condition()}"

    def shape(self):
        return super().shape() if self.has_star else Shape(self.target, ("id", "customer", self.value, "note", "version"), value=self.value)


class JoinStream(Stream):
    """The column `joined` depends on timing, so the oracle knows only its lowest value."""
    fields = ("minimum", "factor", "value", "commit_ms")

    def accepts(self, source):
        return source == ORDERS

    def select(self, relation, customers):
        return f"SELECT {self.columns()}, c.version AS joined FROM {relation} i LEFT JOIN {customers} c ON c.id = i.customer {self.condition()}"


class View(Statement):
    kind = "view"
    gives = "table"
    fields = ("minimum", "factor", "key", "value", "commit_ms")

    def head(self):
        return f"MATERIALIZED VIEW {self.name} WITH (allow_history_loss = true, commit_interval_ms = {self.commit_ms})"

    def totals(self):
        return f"sum(i.{self.input.value} * {self.factor})::bigint AS {self.value}, count(*) AS n"

    def select(self, relation, customers):
        return f"SELECT i.{self.input.key} AS {self.key}, {self.totals()} FROM {relation} i {self.condition()} GROUP BY 1"

    def shape(self):
        return Shape(self.name, (self.key, self.value, "n"), self.key, self.value, is_view=True)


class EventTotals(View):
    pass


class TableTotals(View):
    reads = "table"


class JoinView(TableTotals):
    def select(self, relation, customers):
        join = f"JOIN {customers} c ON c.id = i.{self.input.key}"
        return f"SELECT c.region AS {self.key}, {self.totals()} FROM {relation} i {join} {self.condition()} GROUP BY 1"


class StarView(View):
    reads = "table"
    fields = ("minimum", "commit_ms")

    def select(self, relation, customers):
        return f"SELECT * FROM {relation} i {self.condition()}"

    def shape(self):
        return replace(self.input, topic=self.name, is_view=True)


class Function(Step):
    kind = "function"
    fields = ("masks", "commit_ms")

    def declaration(self):
        return {"source": "guest.wasm", "inputs": [self.input.topic], "outputs": [self.target], "from": self.start,
                "values": "decoded", "same_schema": True, "commit_interval_ms": self.commit_ms,
                "settings": {"mode": "mask" if self.masks else "keep", "field": "note"}} | self.reading()

    def reading(self):
        return {"changes": True} if self.reads == "events" and self.input.topic == ORDERS else {}

    def query(self):
        return """SELECT document || '{"note": "***"}' FROM input""" if self.masks else super().query()


class StatefulFunction(Function):
    """Drops a version that it has seen. The payments have none twice."""
    fields = ("commit_ms",)

    def accepts(self, source):
        return source == "payments"

    def declaration(self):
        return super().declaration() | {"settings": {"mode": "dedup"}, "state": {"key_by": "version"}}


class DerivedTable(Function):
    """Copies the captured orders to a compacted topic."""
    reads = gives = "table"
    fields = ("commit_ms",)

    def accepts(self, source):
        return source == ORDERS


class Rule(Step):
    kind = "rule"
    fields = ("minimum",)

    def receiver(self):
        return {"topic": self.target, "same_schema": True}

    def declaration(self):
        return {"input": {"topic": self.input.topic}, "from": self.start, "targets": [{"id": "only", **self.receiver()}],
                "pattern": {self.input.value: [{"numeric": [">=", self.minimum]}]}}

    def query(self):
        return f"SELECT document FROM input WHERE {self.input.value} >= {self.minimum}"


class Webhook(Rule):
    is_sink = True

    def receiver(self):
        return {"http": {"url": "${var:receiver}/" + self.target}}


class AppendSink(Step):
    kind = "connector"
    is_sink = True
    mode = "append"

    def declaration(self):
        return {"type": "postgres", "topics": [self.input.topic], "from": self.start,
                "settings": {"url": "${var:database}", "password": "${env:MILLSTREAM_SECRET_DB}", "table": self.target, "mode": self.mode}}


class UpsertSink(AppendSink):
    reads = gives = "table"
    mode = "upsert"

    def query(self):
        return f"SELECT to_jsonb(result) FROM (SELECT {', '.join(self.input.columns)} FROM input) result"


# A template that is listed twice is chosen twice as often.
TEMPLATES = [Stream, Stream, JoinStream, EventTotals, EventTotals, EventTotals, TableTotals, JoinView, StarView,
             Function, StatefulFunction, DerivedTable, Rule, Webhook, AppendSink, UpsertSink, UpsertSink]
