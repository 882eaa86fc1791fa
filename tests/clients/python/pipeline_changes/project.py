"""A generated project: two captured tables, the topic `payments`, and steps in the order of their dependencies."""
import json
import re
from dataclasses import dataclass, field

from steps import ORDERS, TEMPLATES, DerivedTable, Shape

COLUMNS = ("id", "customer", "amount", "note", "version")
# The values that a field of a step can have.
CHOICES = {"minimum": (0, 20, 50), "factor": (1, 2, 100), "key": ("customer", "bucket"), "value": ("amount", "cents", "price"),
           "has_star": (False, True), "masks": (False, True), "commit_ms": (10, 20, 40)}


@dataclass
class Project:
    tables: list
    # A captured topic that the project declares, with three partitions and without options.
    declared_topic: str
    # Further columns of the table `orders`, and those of them that the source excludes.
    extra_columns: tuple = ("secret",)
    excluded: tuple = ()
    payment_columns: tuple = COLUMNS
    steps: list = field(default_factory=list)

    def declared(self):
        return [step for step in self.steps if step.is_declared]

    def find(self, label):
        return next((step for step in self.steps if step.label == label), None)

    def readers(self, step):
        return [other for other in self.declared() if other.source == step.label]

    def sources_for(self, step):
        """Returns the topics and the labels of earlier steps that a step could read."""
        earlier = self.steps[:self.steps.index(step)] if step in self.steps else self.steps
        labels = [other.label for other in earlier if other.gives == step.reads and other.is_declared and not other.is_sink]
        # Steps count twice, for longer chains.
        sources = [ORDERS, *labels, *labels] + (["payments"] if step.reads == "events" else [])
        return [source for source in sources if step.accepts(source)]

    def add_step(self, random, number):
        template = random.choice(TEMPLATES)
        name = re.sub(r"\B(?=[A-Z])", "_", template.__name__).lower() + f"_{number}"
        step = template(label=name, name=name, target=name, source=None, **{one: random.choice(CHOICES[one]) for one in template.fields})
        step.source = random.choice(self.sources_for(step))
        self.steps.append(step)
        return step

    def resolve(self):
        """Passes names and columns downstream, as an author does who edits all files that a change concerns."""
        captured = tuple(column for column in self.extra_columns if column not in self.excluded)
        shapes = {ORDERS: Shape(ORDERS, COLUMNS + captured), "payments": Shape("payments", self.payment_columns)}
        for step in self.steps:
            if step.is_declared:
                step.input = shapes[step.source]
                step.output = step.shape()
            shapes[step.label] = step.output

    def files(self):
        settings = {"url": "${var:database}", "password": "${env:MILLSTREAM_SECRET_DB}", "tables": ",".join(self.tables)}
        if self.excluded:
            settings["exclude_columns"] = ",".join(f"orders.{column}" for column in self.excluded)
        topics = {self.declared_topic: {"partitions": 3}} if self.declared_topic else {}
        files = {"sql/payments.sql": f"CREATE TABLE payments ({definitions(self.payment_columns)});\n"}
        for step in self.declared():
            declaration = step.declaration()
            if isinstance(declaration, str):
                files[f"sql/{step.label}.sql"] = declaration
            else:
                files[f"specs/{step.label}.json"] = json.dumps({step.kind: {step.name: declaration}})
            if isinstance(step, DerivedTable):
                topics[step.target] = {"configs": {"cleanup.policy": "compact"}}
        files["specs/shop.json"] = json.dumps({"connector": {"shop": {"type": "postgres-cdc", "settings": settings}}, "topic": topics})
        return files


def definitions(columns):
    return ", ".join(f"{column} {'text' if column == 'note' else 'bigint'}" for column in columns)
