"""Decides what each step must have written. PostgreSQL computes the rows, and nothing here knows the planner.

Each check has two passes. The *ideal* pass computes the results that the author of a change expects: each version
counts once, and no view forgets an event. A result that differs needs a reported loss with its name. The *actual*
pass lets these losses happen, and then allows no difference. The next check continues from its state.
"""
import collections
import copy
import json

from steps import ORDERS, JoinStream, UpsertSink, Webhook


class State:
    def __init__(self):
        # The events that each topic or target has now, and the versions that it has ever had.
        self.kept = collections.defaultdict(list)
        self.versions = collections.defaultdict(set)
        # The events that each view has counted, and the input of each step at the last check, by their ids.
        self.counted = {}
        self.inputs = {}
        # The events since a step has last read a topic. If it returns to that input, it continues with them.
        self.unread = {}
        # The versions of the first snapshot, and the start of each step at the last check.
        self.initial = None
        self.starts = {}


class Oracle:
    def __init__(self, database):
        self.database = database
        self.state = State()
        self.excused = collections.Counter()

    def check(self, project, written, found, losses, was_killed):
        """`written` has the new events of the sources. `found` has the new events or all rows of each step."""
        ideal = self.compute(copy.deepcopy(self.state), project, written, found, set())
        actual = self.compute(self.state, project, written, found, losses)
        faults = []
        for step in project.declared():
            excuses = effects_on(step, losses) & ({"duplicates"} if step.gives == "events" else {"duplicates", "history"})
            may_repeat = was_killed and isinstance(step, Webhook)
            harm = difference(ideal[step.id], found[step.id], may_repeat)
            if harm and not excuses:
                faults.append(f"{step.id} differs, and no loss has named it: {harm}")
            elif rest := difference(actual[step.id], found[step.id], may_repeat):
                faults.append(f"{step.id} differs by more than its losses {sorted(excuses)}: {rest}")
            elif harm:
                self.excused.update(excuses)
            if isinstance(step, JoinStream):
                stale = [row for row in found[step.id] if (row.get("joined") or 0) < self.database.customer_version_at(row)]
                faults += [f"{step.id} has joined {len(stale)} orders with no customer or an outdated one: {stale[:3]}"] if stale else []
        assert not faults, "\n".join(faults)

    def compute(self, state, project, written, found, losses):
        """Advances `state`, and returns the new events or all rows of each step."""
        new = collections.defaultdict(list, written)
        if state.initial is None:
            state.initial = {event["version"] for event in written[ORDERS]}
        for topic, events in written.items():
            state.kept[topic] += events
        tables = {ORDERS: self.orders(project)}
        results = {}
        for step in project.declared():
            topic = step.output.topic
            effects = effects_on(step, losses)
            if step.reads == "table":
                rows = tables[topic] = self.database.run_step(step, tables[step.input.topic])
            elif step.gives == "table":
                state.counted[step.id] = counted_events(state, step, new, effects)
                rows = tables[topic] = self.database.run_step(step, state.counted[step.id])
            else:
                rows = new[topic] = self.new_events(state, step, new, effects, found[step.id])
                state.kept[topic] += rows
                state.versions[topic].update(row["version"] for row in rows)
            results[step.id] = rows
        state.inputs = {step.id: step.input for step in project.declared()}
        state.starts = {step.id: step.start for step in project.declared()}
        state.unread = {(id, topic): events + new[topic] for (id, topic), events in state.unread.items() if id in state.inputs}
        state.unread |= {(id, shape.topic): [] for id, shape in state.inputs.items()}
        return results

    def new_events(self, state, step, new, effects, found):
        topic = step.input.topic
        if continues(state, step):
            skipped = skipped_versions(state, step, found)
            return self.database.run_step(step, [event for event in new[topic] if event["version"] not in skipped])
        if step.start == "latest":
            return []
        events = state.kept[topic]
        if (step.id, topic) in state.unread:
            kept = {event["version"] for event in events}
            events = [event for event in state.unread[step.id, topic] + new[topic] if event["version"] in kept]
        replayed = self.database.run_step(step, events)
        known = state.versions[step.target]
        repeated = {row["version"] for row in found} if "duplicates" in effects else set()
        return [row for row in replayed if row["version"] not in known - repeated]

    def orders(self, project):
        return without(project.excluded, self.database.rows("orders"))


def continues(state, step):
    return step.id in state.inputs and state.inputs[step.id].topic == step.input.topic


def skipped_versions(state, step, found):
    """A rule that starts at new events skips the first snapshot, also when a step before it writes that again.

    If one apply changes the rule's start and creates that step, the rule can see the records with either start.
    """
    if isinstance(step, Webhook) and "latest" in (step.start, state.starts[step.id]):
        return state.initial - {row["version"] for row in found}
    return set()


def counted_events(state, view, new, effects):
    if "history" in effects or not continues(state, view):
        return list(state.kept[view.input.topic])
    former = state.inputs[view.id].value
    # The author of a rename expects the earlier values under the new name.
    return [event | {view.input.value: event.get(former)} for event in state.counted[view.id]] + new[view.input.topic]


def effects_on(step, losses):
    return {effect for harmed, effect in losses if harmed in (step.id, f"topic/{step.output.topic}")}


def required_losses(before, after):
    """Returns the losses that no comparison of rows can show, as pairs of the harmed object and the effect."""
    old = {step.id: step for step in before.declared()}
    new = {step.id: step for step in after.declared()}
    required = {(id, "deleted") for id, step in old.items() if step.kind == "view" and id not in new}
    for id in old.keys() & new.keys():
        has_same_input = old[id].input.topic == new[id].input.topic
        if isinstance(new[id], UpsertSink) and not has_same_input and old[id].target == new[id].target:
            required.add((id, "refill"))
        had_writer, has_writer = (any(one.output.topic == new[id].input.topic for one in side.values()) for side in (old, new))
        if has_same_input and had_writer and not has_writer:
            required.add((id, "no_input"))
    return required


def without(columns, rows):
    return [{column: value for column, value in row.items() if column not in columns} for row in rows]


def difference(expected, found, may_repeat):
    """Compares rows in any order, and describes how they differ. An absent column equals NULL."""
    def counts(rows):
        rows = without(("joined", "_key", "_op", "_timestamp"), rows)
        return collections.Counter(json.dumps({name: value for name, value in row.items() if value is not None}, sort_keys=True) for row in rows)

    sides = {"missing": counts(expected) - counts(found), "unexpected": counts(found) - counts(expected)}
    if may_repeat:
        sides["unexpected"] = collections.Counter(counts(found).keys() - counts(expected).keys())
    return "".join(f"\n  {rows.total()} {side}: {' '.join(sorted(rows)[:3])}" for side, rows in sides.items() if rows)
