"""The changes of which each round makes one. A change raises `Inapplicable` before it has any effect."""
import copy
import json

from node import eventually
from project import CHOICES
from steps import CUSTOMERS, ORDERS, Statement, UpsertSink, Webhook


class Inapplicable(Exception):
    pass


def pick(trial, candidates):
    candidates = list(candidates)
    if not candidates:
        raise Inapplicable
    return trial.random.choice(candidates)


def weighted(draft):
    """Lists a step more often the more readers it has, because a change harms those."""
    return [step for step in draft.declared() for _ in range(1 + 4 * len(draft.readers(step)))]


def edit(trial, fields, accepts=lambda step: True):
    """Returns a draft in which one field of a step has another value, and that step."""
    draft = trial.draft()
    step, field = pick(trial, ((step, field) for step in weighted(draft) for field in step.fields if field in fields and accepts(step)))
    setattr(step, field, pick(trial, (value for value in CHOICES[field] if value != getattr(step, field))))
    return draft, step


def from_the_start(steps):
    """A start at the end of a topic that the same apply fills would depend on timing."""
    for step in steps:
        step.start = "earliest"


def create(trial):
    trial.write_orders(40)
    trial.database.forget_replaced_orders()
    draft = trial.draft()
    for _ in range(trial.random.randint(3, 8)):
        step = draft.add_step(trial.random, next(trial.numbers))
        if isinstance(step, Webhook) and step.source == ORDERS:
            step.start = "latest"
    trial.deploy(draft, is_harmless=True)
    for topic in (ORDERS, CUSTOMERS):
        policy = trial.node.request(f"topics/{topic}")[0]["cleanup_policy"]
        assert policy == "compact", f"retention will delete the rows of {topic}, whose policy is {policy}"


def tune(trial):
    trial.deploy(edit(trial, ["commit_ms"])[0], keeps_meaning=True)


def reorder_tables(trial):
    draft = trial.draft()
    draft.tables.reverse()
    trial.deploy(draft, keeps_meaning=True)


def edit_clause(trial):
    draft, step = edit(trial, ["minimum", "factor", "masks"])
    trial.deploy(draft, is_harmless=step.gives == "events")


def change_columns(trial):
    trial.deploy(edit(trial, ["key", "has_star"])[0])


def rename_column(trial):
    draft, step = edit(trial, ["value"], lambda step: not step.has_star)
    trial.deploy(draft, keeps_meaning=step.kind == "view" and not draft.readers(step))


def rename_column_without_its_readers(trial):
    def has_sql_reader(step):
        return not step.has_star and any(isinstance(reader, Statement) for reader in trial.project.readers(step))

    draft, _ = edit(trial, ["value"], has_sql_reader)
    trial.save(draft.files())
    assert trial.node.attempt("diff").returncode, "diff accepts the removal of a column that a statement reads"
    trial.expect_refusal()


def rename_object(trial):
    draft = trial.draft()
    step = pick(trial, weighted(draft))
    step.name = f"{step.label}_as_{next(trial.numbers)}"
    if step.gives == "events":
        step.start = pick(trial, ["earliest", "earliest", "latest"])
    elif "minimum" in step.fields:
        step.minimum = pick(trial, CHOICES["minimum"])
    trial.deploy(draft)


def rename_object_and_output(trial):
    draft = trial.draft()
    step = pick(trial, weighted(draft))
    step.name = step.target = f"{step.label}_as_{next(trial.numbers)}"
    from_the_start([step, *draft.readers(step)])
    trial.deploy(draft)


def change_input(trial):
    draft = trial.draft()
    step, source = pick(trial, ((step, source) for step in draft.declared() for source in draft.sources_for(step) if source != step.source))
    step.source = source
    from_the_start([step])
    trial.deploy(draft)


def add_step(trial):
    draft = trial.draft()
    step = draft.add_step(trial.random, next(trial.numbers))
    if step.gives == "events":
        step.start = pick(trial, ["earliest", "latest"])
    trial.deploy(draft, is_harmless=True)


def remove_step(trial):
    draft = trial.draft()
    pick(trial, (step for step in weighted(draft) if step.gives == "events" or not draft.readers(step))).is_declared = False
    trial.deploy(draft)


def revert(trial):
    draft = trial.draft()
    earlier = pick(trial, [one for one in trial.earlier_projects if one.steps and one.steps != draft.steps][-2:])
    draft.steps = copy.deepcopy(earlier.steps)
    from_the_start(draft.steps)
    # A sink that returns stops at its old rows if its topic was created again meanwhile.
    in_use = {step.target for step in trial.project.declared()}
    for step in draft.declared():
        if isinstance(step, UpsertSink) and step.target not in in_use and step.source != ORDERS:
            trial.database.execute(f"DROP TABLE IF EXISTS {step.target}")
    trial.deploy(draft)


def add_database_column(trial):
    column = f"extra_{next(trial.numbers)}"
    with trial.writing():
        trial.database.execute(f"ALTER TABLE orders ADD COLUMN {column} bigint DEFAULT 5")
    trial.write_orders(5)
    trial.check()
    draft = trial.draft()
    draft.extra_columns += (column,)
    trial.deploy(draft, must_pass=True)


def add_topic_column(trial):
    draft = trial.draft()
    draft.payment_columns += (f"extra_{next(trial.numbers)}",)
    trial.deploy(draft, must_pass=True)


def exclude_column(trial):
    draft = trial.draft()
    draft.excluded += (pick(trial, (column for column in draft.extra_columns if column not in draft.excluded)),)
    trial.deploy(draft)


def take_snapshot(trial):
    with trial.writing():
        trial.node.run(f"connector snapshot shop {pick(trial, ['orders', 'customers'])} --yes")


def lose_slot(trial):
    trial.node.run("connector pause shop")
    eventually("the slot is dropped", trial.database.drop_slot)
    trial.write_orders(12)
    trial.database.forget_replaced_orders()
    trial.node.run("connector reset shop --to earliest --yes")
    trial.node.run("connector resume shop")
    trial.check()


def expire_records(trial):
    topic = pick(trial, (step.input.topic for step in trial.project.declared() if step.reads == "events" and step.source != ORDERS))
    trial.node.run(f"topic empty {topic} --yes")
    trial.oracle.state.kept[topic].clear()
    trial.seen[topic].clear()


def compact(trial):
    """The node compacts the topics that a source has created once a week."""
    # A compaction that a restart began can end after the jump of the clock. The newer records then wait another week.
    steps_s = iter([61] * 50 + [8 * 86_400])

    def is_compacted():
        trial.node.advance_clock(next(steps_s, 61))
        keys = [(topic, json.dumps(record["key"])) for topic in (ORDERS, CUSTOMERS) for record in trial.node.records(topic)]
        return len(keys) == len(set(keys))

    if trial.project.declared_topic:
        raise Inapplicable
    trial.node.advance_clock(8 * 86_400)
    eventually("the captured topics are compacted", is_compacted)
    trial.oracle.state.kept[ORDERS] = trial.oracle.orders(trial.project)


def kill_node(trial):
    trial.write()
    with trial.writing():
        trial.restart()


WEIGHTS = {tune: 2, reorder_tables: 1, edit_clause: 4, change_columns: 2, rename_column: 4, rename_column_without_its_readers: 1,
           rename_object: 4, rename_object_and_output: 1, change_input: 2, add_step: 2, remove_step: 2, revert: 3,
           add_database_column: 2, add_topic_column: 1, exclude_column: 1, take_snapshot: 1, lose_slot: 1,
           expire_records: 2, compact: 1, kill_node: 1}
